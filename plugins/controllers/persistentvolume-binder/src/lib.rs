//! Binds PersistentVolumeClaims to volumes, and releases volumes whose claims are gone: the
//! `persistentvolume-binder-controller`.
//!
//! A key with a namespace is a claim, one without a volume. A binding is two pointers. That of the volume is written first, and
//! only at the revision that was seen, so that two claims never get one volume; all else follows from it, one write at a time.
//!
//! Source of the behaviour and the words: `k8s.io/kubernetes/pkg/controller/volume/persistentvolume`.

mod claim;
mod matching;
mod volume;

use orlop_sdk::controller::{Controller, Item, Meta, Plan, Write};
use orlop_sdk::serde_json::Value;

/// Annotation of claims and volumes: no user chose the other one.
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

orlop_sdk::export_controller!(PersistentVolumeBinder);

fn plan(item: &Item<'_>) -> Result<Plan, String> {
    let write = match (item.object()?, item.first("volume")?) {
        (Some(claim), _) => claim::sync(&claim, item)?,
        (None, Some(volume)) => return Ok(Plan::writes(volume::sync(&volume, item.first("claim")?))),
        (None, None) => None,
    };
    let mut plan = Plan::writes(write.into_iter().collect());
    if plan.writes.iter().any(|write| write.op == "event") {
        // Events expire, and a claim that waits goes on saying why.
        plan.look_again(15_000);
    }
    Ok(plan)
}

fn patch(resource: &str, meta: &Meta, body: Value) -> Write {
    Write::patch("v1", resource, meta, body).at_revision(meta).ignoring("NotFound")
}
