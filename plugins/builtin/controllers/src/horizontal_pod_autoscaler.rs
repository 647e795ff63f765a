//! The `horizontal-pod-autoscaler-controller`, which scales workloads based on metrics.
//!
//! Recent recommendations and scale events are kept in the key's memo, so a new leader starts from the current replica
//! count.
//!
//! Source of the behavior and messages: `k8s.io/kubernetes/pkg/controller/podautoscaler`.

mod calculator;
mod custom;
mod limits;
mod metrics;
mod model;
mod requests;
mod status;
mod sync;
mod usage;

use orlop_sdk::controller::{Controller, Item, Plan};

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct HorizontalPodAutoscaler;

impl Controller for HorizontalPodAutoscaler {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        sync::plan(item, now).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("horizontal_pod_autoscaler/manifest.json");

#[cfg(test)]
mod tests;
