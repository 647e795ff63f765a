//! Creates the PVCs of a StatefulSet's pods, and sets their owners according to the retention policy.

use crate::statefulset::model::{Claim, Pod, StatefulSet};
use orlop_sdk::controller::{Event, Meta, OwnerReference, Write};
use serde_json::{Value, json};

const DELETE: &str = "Delete";

/// Returns a PVC's name. The scheduler relies on this format to spread PVCs over zones.
pub(crate) fn claim_name(set: &StatefulSet, template: &Value, ordinal: i64) -> String {
    format!("{}-{}-{ordinal}", template["metadata"]["name"].as_str().unwrap_or_default(), set.metadata.name)
}

/// Returns whether PVCs are deleted on scale-down, and whether they are deleted with the set.
fn policy(set: &StatefulSet) -> (bool, bool) {
    let policy = set.spec.persistent_volume_claim_retention_policy.as_ref();
    policy.map_or((false, false), |p| (p.when_scaled == DELETE, p.when_deleted == DELETE))
}

/// Creates a PVC for a pod within the desired replicas.
pub(crate) fn create(set: &StatefulSet, owner: &OwnerReference, template: &Value, ordinal: i64) -> Write {
    let (name, of) = (claim_name(set, template, ordinal), &set.metadata.name);
    let mut body = template.clone();
    body["apiVersion"] = json!("v1");
    body["kind"] = json!("PersistentVolumeClaim");
    if let Some(fields) = body.as_object_mut() {
        fields.remove("status");
    }
    let metadata = &mut body["metadata"];
    metadata["name"] = json!(name);
    metadata["namespace"] = json!(set.metadata.namespace);
    for (key, value) in set.spec.selector["matchLabels"].as_object().into_iter().flatten() {
        metadata["labels"][key] = value.clone();
    }
    if policy(set).1 {
        metadata["ownerReferences"] = json!([owner]);
    }
    let made = format!("create Claim {name} Pod {of}-{ordinal} in StatefulSet {of} success");
    let failed =
        format!("create Claim {name} for Pod {of}-{ordinal} in StatefulSet {of} failed error: {{error}}");
    Write::create("v1", "persistentvolumeclaims", &set.metadata.namespace, body)
        .in_parallel()
        .ignoring("AlreadyExists")
        .then(Event::normal("SuccessfulCreate", made))
        .or_else(Event::warning("FailedCreate", failed))
}

fn names(reference: &OwnerReference, kind: &str, meta: &Meta) -> bool {
    reference.kind == kind && reference.name == meta.name
}

/// Whether a PVC is owned by an earlier pod of this name, and will be deleted with it.
pub(crate) fn is_stale(set: &StatefulSet, claim: &Claim, pod: &str) -> bool {
    let earlier = |r: &OwnerReference| r.kind == "Pod" && r.name == pod;
    policy(set).0 && claim.metadata.owner_references.iter().any(earlier)
}

/// Sets the owners that the retention policy requires. Returns `None` if they are already correct, or if this set must
/// not change them.
pub(crate) fn update_claim_owners(
    set: &StatefulSet,
    owner: &OwnerReference,
    claim: &Claim,
    pod: &Pod,
) -> Option<Write> {
    let (with_scaled, with_set) = policy(set);
    let references = &claim.metadata.owner_references;
    let of_set = |r: &&OwnerReference| names(r, "StatefulSet", &set.metadata);
    let of_pod = |r: &&OwnerReference| names(r, "Pod", &pod.metadata);
    let (by_set, by_pod) = (references.iter().find(of_set), references.iter().find(of_pod));
    // The PVC belongs to an earlier set or pod of this name, so leave it to the garbage collector.
    if by_set.is_some_and(|r| r.uid != set.metadata.uid) || by_pod.is_some_and(|r| r.uid != pod.metadata.uid)
    {
        return None;
    }
    let ordinal = crate::statefulset::identity::ordinal(&set.metadata.name, &pod.metadata.name)?;
    let scaled_down = !set.spec.ordinals().contains(&ordinal);
    let mut rest: Vec<OwnerReference> =
        references.iter().filter(|r| !of_set(r) && !of_pod(r)).cloned().collect();
    let foreign = (with_scaled || with_set) && rest.iter().any(|r| r.controller == Some(true));
    let to_pod = !foreign && with_scaled && scaled_down;
    let to_set = !foreign && with_set && !to_pod;
    let is = |reference: Option<&OwnerReference>, wanted: bool| match reference {
        Some(known) => wanted && known.controller == Some(true),
        None => !wanted,
    };
    if is(by_set, to_set) && is(by_pod, to_pod) {
        return None;
    }
    rest.extend(to_set.then(|| owner.clone()));
    rest.extend(to_pod.then(|| OwnerReference::controller_of("v1", "Pod", &pod.metadata)));
    let references = if rest.is_empty() { Value::Null } else { json!(rest) };
    let patch = json!({"metadata": {"ownerReferences": references}});
    let write = Write::patch("v1", "persistentvolumeclaims", &claim.metadata, patch);
    Some(write.at_revision(&claim.metadata).ignoring("NotFound"))
}
