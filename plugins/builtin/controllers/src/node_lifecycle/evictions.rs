//! Rate-limits the `NoExecute` taint, which evicts the pods of unhealthy nodes.
//!
//! If many nodes fail at once, the cause is more likely the network, and their pods are still running. So nodes are
//! tainted one at a time in each zone. If most of a zone is unhealthy, tainting slows down in a large zone and stops in
//! a small one. If all nodes in all zones are unhealthy, no node is tainted.
//!
//! All nodes share one key. Only taint changes trigger it, and those are rare: the `NoSchedule` taints identify the
//! unhealthy nodes.

use crate::node_lifecycle::NodeLifecycle;
use crate::node_lifecycle::taints::{NOT_READY, Taint, UNREACHABLE};
use orlop_sdk::controller::{Item, Meta, Plan, Write, now_text};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The name of the key, which no node can have.
pub(crate) const KEY: &str = "NoExecute";

#[derive(Default, Deserialize)]
#[serde(default)]
struct Node {
    metadata: Metadata,
    spec: Spec,
}

/// Slimmer than [`Meta`], because there are thousands.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Metadata {
    name: String,
    uid: String,
    resource_version: String,
    labels: Option<Labels>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Labels {
    #[serde(rename = "topology.kubernetes.io/region")]
    region: String,
    #[serde(rename = "topology.kubernetes.io/zone")]
    zone: String,
    #[serde(rename = "node.kubernetes.io/exclude-disruption")]
    excluded: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    taints: Option<Vec<Taint>>,
}

impl Node {
    fn taint(&self, effect: &str) -> Option<&Taint> {
        let is_lost = |t: &&Taint| t.effect == effect && (t.key == NOT_READY || t.key == UNREACHABLE);
        self.spec.taints.iter().flatten().find(is_lost)
    }

    fn zone(&self) -> String {
        self.metadata.labels.as_ref().map_or_else(String::new, |l| format!("{}/{}", l.region, l.zone))
    }

    fn is_excluded(&self) -> bool {
        self.metadata.labels.as_ref().is_some_and(|l| l.excluded.is_some())
    }

    fn with_taints(&self, taints: &[Taint]) -> Write {
        let body = json!({"spec": {"taints": if taints.is_empty() { Value::Null } else { json!(taints) }}});
        let meta = Meta {
            name: self.metadata.name.clone(),
            uid: self.metadata.uid.clone(),
            resource_version: self.metadata.resource_version.clone(),
            ..Meta::default()
        };
        let write = Write::patch("v1", "nodes", &meta, body).at_revision(&meta);
        write.ignoring("NotFound").in_parallel()
    }
}

#[derive(Default)]
struct Zone<'n> {
    ready: usize,
    lost: usize,
    /// The unhealthy nodes that lack the `NoExecute` taint, each with its `NoSchedule` taint.
    waiting: Vec<(&'n Node, &'n Taint)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Normal,
    PartialDisruption,
    FullDisruption,
}

impl Zone<'_> {
    fn state(&self, threshold: f64) -> State {
        match (self.ready, self.lost) {
            (0, 1..) => State::FullDisruption,
            (ready, lost) if lost > 2 && lost as f64 / (ready + lost) as f64 >= threshold => {
                State::PartialDisruption
            }
            _ => State::Normal,
        }
    }
}

/// The state kept between passes.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Memo {
    /// Whether all zones were fully unhealthy.
    disrupted: bool,
    last: BTreeMap<String, Last>,
}

/// The most recent taint added in a zone.
#[derive(Clone, Serialize, Deserialize)]
struct Last {
    at: i64,
    node: String,
}

pub(crate) fn reconcile(plugin: &NodeLifecycle, item: &Item<'_>, now: i64) -> Result<Plan, String> {
    let nodes: Vec<Node> = item.input("nodes")?;
    let memo: Option<Memo> = serde_json::from_value(item.memo.clone()).unwrap_or_default();
    let memo = memo.unwrap_or_default();
    let mut zones: BTreeMap<String, Zone<'_>> = BTreeMap::new();
    for node in &nodes {
        let lost = node.taint("NoSchedule");
        let zone = zones.entry(node.zone()).or_default();
        if !node.is_excluded() {
            *if lost.is_some() { &mut zone.lost } else { &mut zone.ready } += 1;
        }
        // A taint without a time is the one that the API server puts on a node that has not reported yet.
        if let Some(lost) = lost.filter(|t| t.time_added.is_some() && node.taint("NoExecute").is_none()) {
            zone.waiting.push((node, lost));
        }
    }
    let mut counted = zones.values().filter(|zone| zone.ready + zone.lost > 0).peekable();
    let disrupted = counted.peek().is_some()
        && counted.all(|zone| zone.state(plugin.unhealthy_zone_threshold) == State::FullDisruption);
    let mut plan = Plan::default();
    let mut last = BTreeMap::new();
    if disrupted {
        // It is probably the control plane that is partitioned.
        plan.writes.extend(nodes.iter().filter(|n| n.taint("NoExecute").is_some()).map(|node| {
            let stays = |t: &&Taint| t.effect != "NoExecute" || t.key != NOT_READY && t.key != UNREACHABLE;
            let taints = node.spec.taints.iter().flatten();
            node.with_taints(&taints.filter(stays).cloned().collect::<Vec<_>>())
        }));
        plan.memo = json!(Memo { disrupted, last });
        return Ok(plan);
    }
    for (name, mut zone) in zones {
        let rate = match zone.state(plugin.unhealthy_zone_threshold) {
            State::Normal | State::FullDisruption => plugin.node_eviction_rate,
            State::PartialDisruption if zone.ready + zone.lost > plugin.large_cluster_size_threshold => {
                plugin.secondary_node_eviction_rate
            }
            State::PartialDisruption => 0.0,
        };
        // A taint whose write failed does not count toward the rate.
        let is_waiting = |last: &&Last| zone.waiting.iter().any(|(node, _)| node.metadata.name == last.node);
        let mut before = memo.last.get(&name).filter(|last| !is_waiting(last)).cloned();
        if memo.disrupted && !zone.waiting.is_empty() {
            // The other nodes may be about to recover too.
            before = Some(Last { at: now, node: String::new() });
        }
        zone.waiting.sort_by_key(|(node, lost)| (&lost.time_added, &node.metadata.name));
        let Some(pause) = pause(rate) else {
            last.extend(before.map(|before| (name, before)));
            continue;
        };
        let mut waiting = zone.waiting.iter();
        if before.as_ref().is_none_or(|before| before.at + pause <= now) {
            before = waiting.next().map(|(node, lost)| {
                let taint = Taint {
                    key: lost.key.clone(),
                    effect: "NoExecute".into(),
                    time_added: Some(now_text(now)),
                    ..Taint::default()
                };
                let taints = node.spec.taints.iter().flatten().cloned().chain([taint]);
                plan.writes.push(node.with_taints(&taints.collect::<Vec<_>>()));
                Last { at: now, node: node.metadata.name.clone() }
            });
        }
        if let Some(before) = before {
            if waiting.next().is_some() {
                plan.look_again(before.at + pause - now);
            }
            last.insert(name, before);
        }
    }
    if !last.is_empty() {
        plan.memo = json!(Memo { disrupted, last });
    }
    Ok(plan)
}

/// Returns the milliseconds between two taints, or `None` if the rate is zero.
fn pause(rate: f64) -> Option<i64> {
    // Cap the interval at a century, which is effectively forever but does not overflow.
    (rate > 0.0).then(|| ((1000.0 / rate) as i64).min(3_155_760_000_000))
}

#[cfg(test)]
mod tests;
