//! The `persistentvolumeclaim-protection-controller`, which keeps a deleted PVC while a pod uses it.
//!
//! Source of the behavior: `k8s.io/kubernetes/pkg/controller/volume/pvcprotection`.

use orlop_sdk::controller::{Controller, Item, Meta, Object, Plan, Write};
use orlop_sdk::serde_json::{Value, json};
use serde::Deserialize;

const FINALIZER: &str = "kubernetes.io/pvc-protection";
/// The delay in milliseconds that lets a pod which was bound just before the PVC's deletion reach the cache.
const SETTLED: i64 = 500;

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct PersistentVolumeClaimProtection;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodSpec {
    node_name: String,
    volumes: Vec<Volume>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Volume {
    name: String,
    persistent_volume_claim: Option<Source>,
    ephemeral: Option<Value>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Source {
    claim_name: String,
}

/// Whether a pod uses the PVC. Unscheduled pods do not count, because no node starts a pod whose PVC is being deleted.
fn uses(pod: &Object<PodSpec>, claim: &Meta) -> bool {
    // The node has finished with the pod, or it was force-deleted. Only finalizers keep it, possibly until the PVC is
    // gone.
    let is_over = pod.metadata.is_being_deleted() && pod.metadata.deletion_grace_period_seconds == Some(0);
    let is_owner = claim.is_controlled_by(&pod.metadata);
    !pod.spec.node_name.is_empty()
        && pod.spec.volumes.iter().any(|volume| {
            volume.persistent_volume_claim.as_ref().is_some_and(|source| source.claim_name == claim.name)
                || volume.ephemeral.is_some()
                    && is_owner
                    && !is_over
                    && claim.name == format!("{}-{}", pod.metadata.name, volume.name)
        })
}

impl Controller for PersistentVolumeClaimProtection {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, _now: i64) -> Plan {
        plan(item).unwrap_or_else(Plan::error)
    }
}

fn plan(item: &Item<'_>) -> Result<Plan, String> {
    let Some(Object::<Value> { metadata: claim, .. }) = item.object()? else { return Ok(Plan::default()) };
    let holds = match (claim.is_being_deleted(), claim.has_finalizer(FINALIZER)) {
        (false, false) => true,
        (true, true) if !item.input::<Object<PodSpec>>("pods")?.iter().any(|pod| uses(pod, &claim)) => {
            if item.memo["unused"] != true {
                let mut plan = Plan { memo: json!({"unused": true}), ..Plan::default() };
                plan.look_again(SETTLED);
                return Ok(plan);
            }
            false
        }
        _ => return Ok(Plan::default()),
    };
    Ok(Plan::write(Write::finalizer("v1", "persistentvolumeclaims", &claim, FINALIZER, holds)))
}

/// The manifest.
pub const MANIFEST: &str = include_str!("persistentvolumeclaim_protection/manifest.json");

#[cfg(test)]
mod tests;
