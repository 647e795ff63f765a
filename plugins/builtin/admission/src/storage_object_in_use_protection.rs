//! StorageObjectInUseProtection: adds the protection finalizers to new PVs and PVCs.
//!
//! Source of the behavior: `plugin/pkg/admission/storage/storageobjectinuseprotection`.

use orlop_sdk::admission::{AdmissionPlugin, Patch, Request, Response};
use serde_json::{Value, json};

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct StorageObjectInUseProtection;

fn protect(object: &Value, finalizer: &str) -> Patch {
    let mut patch = Patch::new();
    let known = object.pointer("/metadata/finalizers").and_then(Value::as_array);
    let mut finalizers = known.cloned().unwrap_or_default();
    if !finalizers.iter().any(|known| known == finalizer) {
        finalizers.push(json!(finalizer));
        patch.set(object, &["metadata", "finalizers"], finalizers.into());
    }
    patch
}

impl AdmissionPlugin for StorageObjectInUseProtection {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn mutate(&self, request: &Request) -> Response {
        Response::patch(match request.resource.as_str() {
            "persistentvolumes" => protect(&request.object, "kubernetes.io/pv-protection"),
            "persistentvolumeclaims" => protect(&request.object, "kubernetes.io/pvc-protection"),
            "volumeattributesclasses" => protect(&request.object, "kubernetes.io/vac-protection"),
            _ => Patch::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_finalizer_is_added_to_existing_ones() {
        let given = |object: Value| -> Value {
            serde_json::from_slice(&protect(&object, "a/b").into_bytes()).unwrap_or_default()
        };
        let set = |value: Value| json!([{"op": "add", "path": "/metadata/finalizers", "value": value}]);
        assert_eq!(given(json!({"metadata": {"name": "v"}})), set(json!(["a/b"])));
        assert_eq!(given(json!({"metadata": {"finalizers": ["c/d"]}})), set(json!(["c/d", "a/b"])));
        assert_eq!(given(json!({"metadata": {"finalizers": ["a/b"]}})), Value::Null);
    }
}
