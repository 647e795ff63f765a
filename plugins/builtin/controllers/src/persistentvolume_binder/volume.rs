//! Computes the next step for a PV.

use crate::persistentvolume_binder::matching::is_same_mode;
use crate::persistentvolume_binder::{BOUND_BY_CONTROLLER, patch};
use orlop_sdk::controller::{Event, Write};
use orlop_sdk::serde_json::json;
use orlop_storage::{Claim, PROVISIONED_BY, VOLUMES, Volume};

/// Reconciles a PV. `claim` is the PVC that currently has the name in its `claimRef`.
pub(crate) fn sync(volume: &Volume, claim: Option<Claim>) -> Vec<Write> {
    let meta = &volume.metadata;
    let is_taken = volume.spec.claim_ref.as_ref().is_some_and(|to| !to.uid.is_empty());
    let is_made = meta.annotation(PROVISIONED_BY).is_some();
    let write = match claim.filter(|claim| volume.is_for(&claim.metadata)) {
        _ if !is_taken => phase(volume, "Available", None),
        None => release(volume),
        Some(claim) if claim.spec.volume_name.is_empty() => return other_mode(volume, &claim),
        Some(claim) if claim.spec.volume_name == meta.name => phase(volume, "Bound", None),
        // The PVC is bound to another PV.
        Some(_) if is_made && volume.spec.persistent_volume_reclaim_policy == "Delete" => release(volume),
        Some(_) if meta.annotation(BOUND_BY_CONTROLLER).is_some() => {
            let free =
                json!({"metadata": {"annotations": {BOUND_BY_CONTROLLER: null}}, "spec": {"claimRef": null}});
            Some(patch(VOLUMES, meta, free))
        }
        Some(_) => Some(patch(VOLUMES, meta, json!({"spec": {"claimRef": {"uid": null}}}))),
    };
    write.into_iter().collect()
}

/// Sets a PV's phase, unless it already has it.
pub(crate) fn phase(volume: &Volume, phase: &str, message: Option<&str>) -> Option<Write> {
    let body = json!({"status": {"phase": phase, "message": message}});
    (volume.status.phase != phase).then(|| patch(VOLUMES, &volume.metadata, body).subresource("status"))
}

/// Releases a PV. Only its provisioner deletes the data. If it has none, the PV's status reports that.
fn release(volume: &Volume) -> Option<Write> {
    let meta = &volume.metadata;
    if !matches!(volume.status.phase.as_str(), "Released" | "Failed") {
        return phase(volume, "Released", None);
    }
    let has_deleter = meta.annotation(PROVISIONED_BY).is_some_and(|who| !who.starts_with("kubernetes.io/"));
    let (reason, why) = match volume.spec.persistent_volume_reclaim_policy.as_str() {
        "Delete" if !has_deleter => (
            "VolumeFailedDelete",
            "this volume was not dynamically provisioned, so no provisioner will delete it",
        ),
        "Recycle" => ("VolumeFailedRecycle", "the reclaim policy Recycle is not supported"),
        _ => return None,
    };
    let message = format!("{why}: remove its data, then delete it or its spec.claimRef");
    let event = Event::warning(reason, &message).about("v1", "PersistentVolume", meta);
    phase(volume, "Failed", Some(&message)).map(|write| write.then(event))
}

fn other_mode(volume: &Volume, claim: &Claim) -> Vec<Write> {
    if is_same_mode(volume, claim) {
        return Vec::new();
    }
    let (volume, claim) = (&volume.metadata, &claim.metadata);
    let tell = |what: String, kind, about| {
        let message = format!("Cannot bind PersistentVolume {what} due to incompatible volumeMode.");
        Write::event(Event::warning("VolumeMismatch", message).about("v1", kind, about))
    };
    vec![
        tell(format!("to requested PersistentVolumeClaim {:?}", claim.name), "PersistentVolume", volume),
        tell(format!("{:?} to requested PersistentVolumeClaim", volume.name), "PersistentVolumeClaim", claim),
    ]
}
