//! The `daemonset-controller`, which runs one pod of a DaemonSet on each eligible node.
//!
//! The scheduler binds the pods. Each pod selects its node through node affinity on the node name.
//!
//! Source of the behavior and messages: `k8s.io/kubernetes/pkg/controller/daemon`.

mod backoff;
mod daemon;
mod manage;
mod model;
mod placement;
mod revisions;
mod rollout;
mod status;

use orlop_sdk::controller::{Controller, Item, Plan};

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct DaemonSet;

impl Controller for DaemonSet {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        daemon::reconcile(item, now).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("daemonset/manifest.json");

#[cfg(test)]
mod tests;
