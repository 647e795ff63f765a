//! The `persistentvolume-binder-controller`, which binds PVCs to PVs and releases PVs whose PVC is gone.
//!
//! A namespaced key is a PVC, and any other key is a PV. A binding consists of a reference in each direction. The PV's
//! reference is written first, at the observed `resourceVersion`, so two PVCs never get the same PV. The rest follows
//! one write at a time.
//!
//! Source of the behavior and messages: `k8s.io/kubernetes/pkg/controller/volume/persistentvolume`.

mod claim;
mod matching;
mod volume;

use orlop_sdk::controller::{Controller, Item, Meta, Plan, Write};
use orlop_sdk::serde_json::Value;

/// The annotation of a PVC or PV whose counterpart was chosen by this controller rather than a user.
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct PersistentVolumeBinder;

impl Controller for PersistentVolumeBinder {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, _now: i64) -> Plan {
        plan(item).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("persistentvolume_binder/manifest.json");

fn plan(item: &Item<'_>) -> Result<Plan, String> {
    let write = match (item.object()?, item.first("volume")?) {
        (Some(claim), _) => claim::sync(&claim, item)?,
        (None, Some(volume)) => return Ok(Plan::writes(volume::sync(&volume, item.first("claim")?))),
        (None, None) => None,
    };
    let mut plan = Plan::writes(write.into_iter().collect());
    if plan.writes.iter().any(|write| write.op == "event") {
        // Events expire, so a pending PVC repeats its event.
        plan.look_again(15_000);
    }
    Ok(plan)
}

fn patch(resource: &str, meta: &Meta, body: Value) -> Write {
    Write::patch("v1", resource, meta, body).at_revision(meta).ignoring("NotFound")
}
