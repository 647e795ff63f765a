//! The `disruption-controller`, which computes how many disruptions each PodDisruptionBudget allows.
//!
//! Source of the behavior and messages: `k8s.io/kubernetes/pkg/controller/disruption`.

mod budget;
mod scale;

use orlop_sdk::controller::{Controller, Item, Plan};

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct Disruption;

impl Controller for Disruption {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        budget::reconcile(item, now).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("disruption/manifest.json");

#[cfg(test)]
mod tests;
