//! Says whom a PersistentVolumeClaim that asks for more room waits for: the `persistentvolume-expander-controller`.
//!
//! Volumes are enlarged by their drivers. No kind that is built into Kubernetes is left for this controller to enlarge.
//!
//! Source of the behaviour and the words: `k8s.io/kubernetes/pkg/controller/volume/expand`.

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

orlop_sdk::export_controller!(PersistentVolumeExpander);

fn plan(item: &Item<'_>) -> Result<Plan, String> {
    if !item.object::<Claim>()?.is_some_and(|claim| claim.grows()) {
        return Ok(Plan::default());
    }
    let event = Event::normal("ExternalExpanding", "waiting for an external controller to expand this PVC");
    Ok(Plan::write(Write::event(event)))
}
