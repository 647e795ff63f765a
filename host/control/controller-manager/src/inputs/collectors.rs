//! Inputs across all resources, for the garbage collector and the namespace controller.

use crate::cache::{Caches, IndexKind};
use crate::collectable::{collectable, is_deletable};
use crate::paths;
use orlop_apimachinery::{Object, Status};
use orlop_client::ApiError;
use serde_json::{Value, json};

/// Returns `metadata` without the potentially large fields that collectors do not read.
fn metadata(object: &Object) -> Value {
    let mut metadata = paths::field(object, "metadata").unwrap_or_else(|| json!({}));
    if let Some(fields) = metadata.as_object_mut() {
        fields.remove("managedFields");
        fields.remove("annotations");
    }
    metadata
}

pub(super) async fn content(caches: &Caches, namespace: &str) -> Result<Vec<Value>, ApiError> {
    let mut found = Vec::new();
    for resource in caches.served().all().iter().filter(|it| it.namespaced && is_deletable(it)) {
        let list = match caches.live(&resource.gvr, namespace).list().await {
            Ok(list) => list,
            // A resource that is no longer served has no objects.
            Err(error) if error.is_not_found() => continue,
            Err(error) => return Err(error),
        };
        if !list.is_empty() {
            let items: Vec<Value> = list.iter().map(|o| json!({"metadata": metadata(o)})).collect();
            found.push(json!({
                "apiVersion": resource.gvr.api_version(),
                "resource": resource.gvr.resource,
                "kind": resource.gvk.kind,
                "items": items,
            }));
        }
    }
    Ok(found)
}

/// Whether a NotFound error is about the named object rather than about its type.
fn is_about(error: &ApiError, name: &str) -> bool {
    let named = |s: &Status| s.details.as_ref().is_some_and(|d| d.name == name);
    error.is_not_found() && matches!(error, ApiError::Status(status) if named(status))
}

/// Returns each owner reference with its object, from the cache or otherwise from the API.
pub(super) async fn owners(caches: &Caches, object: &Object) -> Result<Vec<Value>, ApiError> {
    let mut found = Vec::new();
    for owner in &object.meta().owner_references {
        let reference = json!({
            "apiVersion": owner.api_version, "kind": owner.kind, "name": owner.name, "uid": owner.uid,
            "controller": owner.controller, "blockOwnerDeletion": owner.block_owner_deletion,
        });
        let unknown = || {
            let elsewhere = caches.is_elsewhere(owner, object.namespace());
            let state = if caches.is_gone(owner) && !elsewhere { "Absent" } else { "Unknown" };
            json!({"reference": reference, "state": state, "elsewhere": elsewhere})
        };
        let Some((gvr, namespace)) = caches.locate(owner, object.namespace()) else {
            found.push(unknown());
            continue;
        };
        let cached = caches.cached_owner(owner, object.namespace());
        let owner_object = match cached {
            Some(cached) => Some(cached),
            None => match caches.live(&gvr, &namespace).get(&owner.name).await {
                Ok(live) => (live.uid() == owner.uid.as_ref()).then_some(live),
                Err(error) if is_about(&error, &owner.name) => None,
                // The type was removed meanwhile, so it is unknown whether the object exists.
                Err(error) if error.is_not_found() => {
                    found.push(unknown());
                    continue;
                }
                Err(error) => return Err(error),
            },
        };
        found.push(match owner_object {
            Some(o) => json!({"reference": reference, "state": "Present", "metadata": metadata(&o)}),
            None => {
                let elsewhere = caches.is_elsewhere(owner, object.namespace());
                json!({"reference": reference, "state": "Absent", "elsewhere": elsewhere})
            }
        });
    }
    Ok(found)
}

/// The objects that name one as an owner.
pub(super) fn dependents(caches: &Caches, object: &Object) -> Vec<Value> {
    let mut found = Vec::new();
    for resource in collectable(&caches.served()) {
        let Some(shared) = caches.existing(&resource.gvr) else { continue };
        for dependent in shared.by_index(&IndexKind::Owners, object.uid()) {
            found.push(json!({
                "apiVersion": resource.gvr.api_version(),
                "resource": resource.gvr.resource,
                "metadata": metadata(&dependent),
            }));
        }
    }
    found
}
