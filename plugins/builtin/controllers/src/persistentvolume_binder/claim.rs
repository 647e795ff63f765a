//! Computes the next step for a PVC.

use crate::persistentvolume_binder::matching::{best, mismatch};
use crate::persistentvolume_binder::{BOUND_BY_CONTROLLER, patch, volume};
use orlop_sdk::controller::{Event, Item, Write};
use orlop_sdk::serde_json::{Value, json};
use orlop_storage::{CLAIMS, Claim, Class, Pod, SELECTED_NODE, STORAGE_PROVISIONER, VOLUMES, Volume};
use std::cmp::Reverse;

/// The annotation that marks a PVC as having been bound. It never gets another volume.
const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// The annotation of a PV whose file system has not been expanded yet.
const PRE_RESIZE_CAPACITY: &str = "volume.alpha.kubernetes.io/pre-resize-capacity";

pub(crate) fn sync(claim: &Claim, item: &Item<'_>) -> Result<Option<Write>, String> {
    let was_bound = claim.metadata.annotation(BIND_COMPLETED).is_some();
    let name = &claim.spec.volume_name;
    let warn = |reason, message: String| Some(Write::event(Event::warning(reason, message)));
    Ok(match (item.first::<Volume>("named")?, was_bound) {
        (None, false) if claim.status.phase != "Pending" => Some(without_volume(claim, "Pending")),
        (None, false) if name.is_empty() => return search(claim, item),
        (None, false) => None,
        (None, true) => {
            let what = if name.is_empty() { "reference to" } else { "its" };
            lost(
                claim,
                "ClaimLost",
                &format!("Bound claim has lost {what} PersistentVolume. Data on the volume is lost!"),
            )
        }
        (Some(volume), _) if volume.is_for(&claim.metadata) => bind(claim, &volume),
        (Some(volume), true) if volume.spec.claim_ref.is_none() => bind(claim, &volume),
        (Some(volume), false) if volume.spec.claim_ref.is_none() => match mismatch(&volume, claim) {
            Some(why) => warn("VolumeMismatch", format!("Cannot bind to requested volume {name:?}: {why}")),
            None => bind(claim, &volume),
        },
        (Some(_), false) => {
            warn("FailedBinding", format!("volume {name:?} already bound to a different claim."))
        }
        (Some(_), true) => lost(
            claim,
            "ClaimMisbound",
            "Two claims are bound to the same volume, this one is bound incorrectly",
        ),
    })
}

fn status(claim: &Claim, status: Value) -> Write {
    patch(CLAIMS, &claim.metadata, json!({"status": status})).subresource("status")
}

fn without_volume(claim: &Claim, phase: &str) -> Write {
    status(
        claim,
        json!({"phase": phase, "accessModes": null, "capacity": null, "currentVolumeAttributesClassName": null}),
    )
}

fn lost(claim: &Claim, reason: &str, message: &str) -> Option<Write> {
    (claim.status.phase != "Lost")
        .then(|| without_volume(claim, "Lost").then(Event::warning(reason, message)))
}

/// Returns the next write that is needed to bind the PVC and the PV.
fn bind(claim: &Claim, volume: &Volume) -> Option<Write> {
    if volume.spec.claim_ref.as_ref().is_none_or(|to| to.uid != claim.metadata.uid) {
        let mut body = json!({"spec": {"claimRef": claim.reference()}});
        if volume.spec.claim_ref.is_none() {
            body["metadata"] = json!({"annotations": {BOUND_BY_CONTROLLER: "yes"}});
        }
        return Some(patch(VOLUMES, &volume.metadata, body));
    }
    if let Some(write) = volume::phase(volume, "Bound", None) {
        return Some(write);
    }
    if claim.metadata.annotation(BIND_COMPLETED).is_none() {
        let mut annotations = json!({BIND_COMPLETED: "yes"});
        if claim.spec.volume_name.is_empty() {
            annotations[BOUND_BY_CONTROLLER] = "yes".into();
        }
        let body =
            json!({"metadata": {"annotations": annotations}, "spec": {"volumeName": volume.metadata.name}});
        return Some(patch(CLAIMS, &claim.metadata, body));
    }
    let mut bound = json!({"phase": "Bound", "accessModes": volume.spec.access_modes});
    if claim.status.phase == "Bound" {
        // Later changes of size and attributes are reported by the controller that makes them.
        return (claim.status.access_modes != volume.spec.access_modes).then(|| status(claim, bound));
    }
    let before = volume.metadata.annotation(PRE_RESIZE_CAPACITY).and_then(|size| size.parse().ok());
    bound["capacity"] = json!({"storage": before.unwrap_or(volume.spec.capacity.storage)});
    if !volume.spec.volume_attributes_class_name.is_empty() {
        bound["currentVolumeAttributesClassName"] = volume.spec.volume_attributes_class_name.as_str().into();
    }
    Some(status(claim, bound))
}

/// Handles a PVC without a volume: binds an existing PV, requests provisioning, or reports what it is waiting for.
fn search(claim: &Claim, item: &Item<'_>) -> Result<Option<Write>, String> {
    let classes: Vec<Class> = item.input("classes")?;
    let name = claim.class().unwrap_or_default();
    let class = classes.iter().find(|class| class.metadata.name == name);
    let is_delayed = class.is_some_and(|class| class.volume_binding_mode == "WaitForFirstConsumer");
    let kept = item.input::<Volume>("kept")?.into_iter();
    let kept = kept.filter(|v| v.is_for(&claim.metadata) && mismatch(v, claim).is_none());
    // Complete a binding that has already started.
    let found = match kept.min_by_key(|v| v.spec.claim_ref.as_ref().is_some_and(|to| to.uid.is_empty())) {
        None if !is_delayed => best(item.input("available")?, claim)?,
        kept => kept,
    };
    if let Some(volume) = found {
        return Ok(bind(claim, &volume));
    }
    if let (None, Some(default)) = (claim.class(), default_class(&classes)) {
        return Ok(Some(patch(CLAIMS, &claim.metadata, json!({"spec": {"storageClassName": default}}))));
    }
    let event = match class.map(|class| class.provisioner.as_str()) {
        _ if is_delayed && claim.metadata.annotation(SELECTED_NODE).is_none() => {
            consumers(&item.input("pods")?)
        }
        None if name.is_empty() => Event::normal(
            "FailedBinding",
            "no persistent volumes available for this claim and no storage class is set",
        ),
        None => {
            Event::warning("ProvisioningFailed", format!("storageclass.storage.k8s.io {name:?} not found"))
        }
        Some(who) if who.starts_with("kubernetes.io/") => {
            Event::warning("ProvisioningFailed", format!("no volume plugin matched name: {who}"))
        }
        Some(who) if claim.metadata.annotation(STORAGE_PROVISIONER) != Some(who) => {
            let annotations =
                json!({STORAGE_PROVISIONER: who, "volume.beta.kubernetes.io/storage-provisioner": who});
            return Ok(Some(patch(
                CLAIMS,
                &claim.metadata,
                json!({"metadata": {"annotations": annotations}}),
            )));
        }
        Some(who) => Event::normal(
            "ExternalProvisioning",
            format!(
                "Waiting for a volume to be created either by the external provisioner '{who}' or manually by the system \
                 administrator. If volume creation is delayed, please verify that the provisioner is running and correctly \
                 registered."
            ),
        ),
    };
    Ok(Some(Write::event(event)))
}

/// Returns the newest class that is marked as the default.
fn default_class(classes: &[Class]) -> Option<&str> {
    let defaults = classes.iter().filter(|class| class.is_default()).map(|class| &class.metadata);
    defaults.map(|class| (Reverse(class.created()), class.name.as_str())).min().map(|(_, name)| name)
}

fn consumers(pods: &[Pod]) -> Event {
    let waiting = pods.iter().filter(|pod| pod.spec.node_name.is_empty() && !pod.is_terminated());
    match waiting.map(|pod| pod.metadata.name.as_str()).collect::<Vec<_>>().as_slice() {
        [] => {
            Event::normal("WaitForFirstConsumer", "waiting for first consumer to be created before binding")
        }
        [pod] => Event::normal("WaitForPodScheduled", format!("waiting for pod {pod} to be scheduled")),
        pods => Event::normal(
            "WaitForPodScheduled",
            format!("waiting for pods {} to be scheduled", pods.join(",")),
        ),
    }
}
