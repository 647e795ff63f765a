//! The `resourcequota-controller`, which activates the limits of ResourceQuotas and triggers the recalculation of their
//! usage.
//!
//! The limits in a quota's status are the ones that are enforced. The API server updates `used` with every write, and
//! recalculates it whenever a status is written. This plugin writes the status as soon as the limits change, again
//! shortly afterwards to include in-flight requests, and then periodically, because some usage ends without a write.
//!
//! Source of the behavior: `k8s.io/kubernetes/pkg/controller/resourcequota`.

use orlop_sdk::controller::{Controller, Item, Meta, Plan, Write};
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// The delay before the second recalculation after a change of limits, in milliseconds.
const RECOUNT_DELAY: i64 = 10_000;
/// Upstream's `--resource-quota-sync-period`.
const PERIOD: i64 = 300_000;

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct ResourceQuotas;

#[derive(Default, Deserialize)]
#[serde(default)]
struct ResourceQuota {
    metadata: Meta,
    spec: Limits,
    status: Limits,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Limits {
    hard: Map<String, Value>,
}

impl Controller for ResourceQuotas {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        let quota = match item.object::<ResourceQuota>() {
            Ok(Some(quota)) if !quota.metadata.is_being_deleted() => quota,
            Ok(_) => return Plan::default(),
            Err(message) => return Plan::error(message),
        };
        let is_settled = quota.spec.hard == quota.status.hard;
        // The time of the next recalculation.
        let next = item.memo.as_i64().filter(|next| is_settled && *next > now);
        let mut plan = Plan::default();
        if next.is_none() {
            let mut hard = quota.spec.hard;
            for name in quota.status.hard.into_iter().map(|(name, _)| name) {
                hard.entry(name).or_insert(Value::Null);
            }
            let status = json!({"status": {"hard": hard}});
            let write = Write::patch("v1", "resourcequotas", &quota.metadata, status).subresource("status");
            plan = Plan::write(write.ignoring("NotFound"));
        }
        let next = next.unwrap_or(now + if is_settled { PERIOD } else { RECOUNT_DELAY });
        plan.memo = next.into();
        plan.look_again(next - now);
        plan
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("resourcequota/manifest.json");

#[cfg(test)]
mod tests;
