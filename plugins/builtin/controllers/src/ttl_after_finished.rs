//! The `ttl-after-finished-controller`, which deletes finished Jobs and their pods after their TTL.
//!
//! Source of the behavior: `k8s.io/kubernetes/pkg/controller/ttlafterfinished`.

use orlop_sdk::controller::{Condition, Controller, Item, Object, Plan, Write, parse_time};
use serde::Deserialize;

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct TtlAfterFinished;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    ttl_seconds_after_finished: Option<i64>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    conditions: Vec<Condition>,
}

impl Controller for TtlAfterFinished {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        let job: Object<Spec, Status> = match item.object() {
            Ok(Some(job)) => job,
            Ok(None) => return Plan::default(),
            Err(message) => return Plan::error(message),
        };
        let is_end = |c: &&Condition| c.status == "True" && matches!(c.kind.as_str(), "Complete" | "Failed");
        let end = job.status.conditions.iter().find(is_end);
        let (Some(end), Some(ttl)) = (end, job.spec.ttl_seconds_after_finished) else {
            return Plan::default();
        };
        if job.metadata.is_being_deleted() {
            return Plan::default();
        }
        let Some(end) = end.last_transition_time.as_deref().and_then(parse_time) else {
            let (namespace, name) = (&job.metadata.namespace, &job.metadata.name);
            return Plan::error(format!("unable to find the time when the Job {namespace}/{name} finished"));
        };
        let left = end + ttl * 1000 - now;
        if left > 0 {
            let mut plan = Plan::default();
            plan.look_again(left);
            return plan;
        }
        // Delete only the observed version, because the TTL may have been extended since.
        let delete = Write::delete("batch/v1", "jobs", &job.metadata).at_revision(&job.metadata);
        Plan::write(Write { propagation: "Foreground", ..delete })
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("ttl_after_finished/manifest.json");

#[cfg(test)]
mod tests;
