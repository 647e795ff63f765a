//! The `persistentvolume-protection-controller`, which keeps a deleted PV while it is bound to a PVC.
//!
//! Source of the behavior: `k8s.io/kubernetes/pkg/controller/volume/pvprotection`.

use orlop_sdk::controller::{Controller, Item, Object, Plan, Write};
use orlop_sdk::serde_json::Value;
use serde::Deserialize;

const FINALIZER: &str = "kubernetes.io/pv-protection";

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct PersistentVolumeProtection;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    phase: String,
}

impl Controller for PersistentVolumeProtection {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, _now: i64) -> Plan {
        let volume: Object<Value, Status> = match item.object() {
            Ok(Some(volume)) => volume,
            Ok(None) => return Plan::default(),
            Err(message) => return Plan::error(message),
        };
        let meta = &volume.metadata;
        let holds = match (meta.is_being_deleted(), meta.has_finalizer(FINALIZER)) {
            (false, false) => true,
            (true, true) if volume.status.phase != "Bound" => false,
            _ => return Plan::default(),
        };
        Plan::write(Write::finalizer("v1", "persistentvolumes", meta, FINALIZER, holds))
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("persistentvolume_protection/manifest.json");

#[cfg(test)]
mod tests;
