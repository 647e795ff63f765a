//! The `persistentvolume-expander-controller`, which reports that a PVC is waiting for its driver to expand it.
//!
//! Drivers expand volumes themselves. Kubernetes has no in-tree volume types left for this controller to expand.
//!
//! Source of the behavior and messages: `k8s.io/kubernetes/pkg/controller/volume/expand`.

use orlop_sdk::controller::{Controller, Event, Item, Plan, Write};
use orlop_storage::Claim;

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct PersistentVolumeExpander;

impl Controller for PersistentVolumeExpander {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, _now: i64) -> Plan {
        plan(item).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("persistentvolume_expander/manifest.json");

fn plan(item: &Item<'_>) -> Result<Plan, String> {
    if !item.object::<Claim>()?.is_some_and(|claim| claim.grows()) {
        return Ok(Plan::default());
    }
    let event = Event::normal("ExternalExpanding", "waiting for an external controller to expand this PVC");
    Ok(Plan::write(Write::event(event)))
}
