//! Controller references: adopts orphans, and releases objects that no longer match the selector.

use crate::Pod;
use orlop_sdk::controller::{Item, Meta, OwnerReference, Write};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Makes `owner` the controller of an orphan.
pub fn adopt(owner: &OwnerReference, api_version: &str, resource: &str, dependent: &Meta) -> Write {
    let mut references = dependent.owner_references.clone();
    references.push(owner.clone());
    Write::patch(api_version, resource, dependent, json!({"metadata": {"ownerReferences": references}}))
        .at_revision(dependent)
}

/// Removes `owner` from an object's owners. A missing object is not a failure.
pub fn release(owner: &OwnerReference, api_version: &str, resource: &str, dependent: &Meta) -> Write {
    let rest: Vec<&OwnerReference> =
        dependent.owner_references.iter().filter(|r| r.uid != owner.uid).collect();
    let references = if rest.is_empty() { Value::Null } else { json!(rest) };
    Write::patch(api_version, resource, dependent, json!({"metadata": {"ownerReferences": references}}))
        .at_revision(dependent)
        .ignoring("NotFound")
}

/// Returns the pods of `owner` from the inputs `pods` and `orphans`, and the writes that adopt or release them.
///
/// # Errors
/// Fails if a pod cannot be parsed.
pub fn claim_pods<S: Default + DeserializeOwned>(
    item: &Item<'_>,
    owner: &OwnerReference,
    is_mine: impl Fn(&Meta) -> bool,
) -> Result<(Vec<Pod<S>>, Vec<Write>), String> {
    let (mut mine, mut writes) = (Vec::new(), Vec::new());
    for pod in item.input::<Pod<S>>("pods")? {
        if is_mine(&pod.metadata) {
            mine.push(pod);
        } else if !pod.metadata.is_being_deleted() {
            writes.push(release(owner, "v1", "pods", &pod.metadata));
        }
    }
    for pod in item.input::<Pod<S>>("orphans")? {
        if !pod.metadata.is_being_deleted() && is_mine(&pod.metadata) {
            writes.push(adopt(owner, "v1", "pods", &pod.metadata));
            mine.push(pod);
        }
    }
    Ok((mine, writes))
}
