//! The `volumeattributesclass-protection-controller`, which keeps a deleted VolumeAttributesClass while a PV or PVC
//! references it.
//!
//! Source of the behavior: `k8s.io/kubernetes/pkg/controller/volume/vacprotection`.

use orlop_sdk::controller::{Controller, Item, Object, Plan, Write};

const FINALIZER: &str = "kubernetes.io/vac-protection";

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct VolumeAttributesClassProtection;

impl Controller for VolumeAttributesClassProtection {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, _now: i64) -> Plan {
        plan(item).unwrap_or_else(Plan::error)
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("volumeattributesclass_protection/manifest.json");

fn plan(item: &Item<'_>) -> Result<Plan, String> {
    let Some(Object::<(), ()> { metadata: class, .. }) = item.object()? else { return Ok(Plan::default()) };
    let is_unused =
        || ["volumes", "wanted", "current", "target"].iter().all(|input| item.metas(input).is_empty());
    let holds = match (class.is_being_deleted(), class.has_finalizer(FINALIZER)) {
        (false, false) => true,
        (true, true) if is_unused() => false,
        _ => return Ok(Plan::default()),
    };
    Ok(Plan::write(Write::finalizer(
        "storage.k8s.io/v1",
        "volumeattributesclasses",
        &class,
        FINALIZER,
        holds,
    )))
}
