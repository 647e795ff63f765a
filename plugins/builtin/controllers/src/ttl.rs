//! The `ttl-controller`, which tells nodes how long to cache Secrets and ConfigMaps, based on the size of the cluster.
//!
//! All nodes share one key, because the TTL depends on their number.
//!
//! Source of the behavior: `k8s.io/kubernetes/pkg/controller/ttl`.

use orlop_sdk::controller::{Controller, Item, Plan, Write};
use orlop_sdk::serde_json::json;

const ANNOTATION: &str = "node.alpha.kubernetes.io/ttl";

/// The minimum and maximum node count of each step, and its TTL in seconds. Steps overlap, so that adding and removing
/// one node does not update all others each time.
const STEPS: [(usize, usize, u32); 6] = [
    (0, 100, 0),
    (90, 500, 15),
    (450, 1_000, 30),
    (900, 2_000, 60),
    (1_800, 10_000, 300),
    (9_000, usize::MAX, 600),
];

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct Ttl;

/// Returns the step for a node count, given the previous step.
fn step(before: usize, nodes: usize) -> usize {
    let fits = |(least, most, _): &(usize, usize, u32)| (*least..=*most).contains(&nodes);
    if STEPS.get(before).is_some_and(fits) {
        return before;
    }
    // Choose the matching step that is closest to the previous one.
    let is_above = STEPS.get(before).is_none_or(|(least, ..)| nodes < *least);
    let found = if is_above { STEPS.iter().rposition(fits) } else { STEPS.iter().position(fits) };
    found.unwrap_or_default()
}

impl Controller for Ttl {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, _now: i64) -> Plan {
        let nodes = item.metas("nodes");
        let before = item.memo["step"].as_u64().and_then(|step| usize::try_from(step).ok());
        let step = step(before.unwrap_or_default(), nodes.len());
        let seconds = STEPS.get(step).map_or(0, |(.., seconds)| *seconds);
        let has = |value: &String| value.parse() == Ok(seconds);
        let lacking = nodes.iter().filter(|node| !node.annotations.get(ANNOTATION).is_some_and(has));
        let body = json!({"metadata": {"annotations": {ANNOTATION: seconds.to_string()}}});
        let writes = lacking.map(|node| {
            let patch = Write::patch("v1", "nodes", node, body.clone());
            patch.ignoring("NotFound").ignoring("Conflict").in_parallel()
        });
        Plan { memo: json!({"step": step}), ..Plan::writes(writes.collect()) }
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("ttl/manifest.json");

#[cfg(test)]
mod tests;
