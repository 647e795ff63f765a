//! The `job-controller`, which runs the pods of a Job until enough of them have succeeded.
//!
//! Every pod has a finalizer, which stays until the Job's status lists the pod as terminated. No pod is lost or counted
//! twice, even if pods are deleted or this controller restarts: see [`tracking`].
//!
//! A key names a Job or one of its pods. For a pod, the controller removes the finalizer once no Job tracks it.
//!
//! Source of the behavior and messages: `k8s.io/kubernetes/pkg/controller/job`.

mod attempt;
mod backoff;
mod claims;
mod indexes;
mod model;
mod policies;
mod queue;
mod scaling;
mod sync;
mod timeouts;
mod tracking;

use orlop_sdk::controller::{Controller, Item, Plan};

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct Job;

impl Controller for Job {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        sync::plan(item, now).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("job/manifest.json");

#[cfg(test)]
mod tests;
