//! Recognizes an update that only removes finalizers. [`super::baseline`] spares it an existing violation.

use super::chain::is_namespace;
use orlop_client::admission::AdmissionRequest;
use serde_json::{Value, json};

/// The API server changes these fields of the metadata in any update.
const SERVER_FIELDS: [&str; 3] = ["generation", "managedFields", "resourceVersion"];

/// `kubectl apply` and `kubectl replace` record the new finalizers in this annotation.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Whether an update removes finalizers, and changes nothing else.
pub(super) fn is_removal(request: &AdmissionRequest) -> bool {
    let Some((new, old)) = request.object.as_ref().zip(request.old_object.as_ref()) else { return false };

    // Most updates end here, without parsing the stored object.
    let remaining = finalizers(request, new);
    if !is_finalize(request) && remaining.len() >= old.meta().finalizers.len() {
        return false;
    }

    let stored = old.to_value();
    let before = finalizers(request, &stored);
    remaining.len() < before.len()
        && remaining.iter().all(|finalizer| before.contains(finalizer))
        && other_fields(request, new) == other_fields(request, &stored)
}

/// Whether the request is for `spec.finalizers` of a Namespace.
fn is_finalize(request: &AdmissionRequest) -> bool {
    is_namespace(request) && request.subresource == "finalize"
}

/// Returns the field that contains the finalizers which such a request changes.
fn section(request: &AdmissionRequest) -> &'static str {
    if is_finalize(request) { "spec" } else { "metadata" }
}

pub(super) fn finalizers<'v>(request: &AdmissionRequest, object: &'v Value) -> &'v [Value] {
    object[section(request)]["finalizers"].as_array().map_or(&[], Vec::as_slice)
}

/// Returns what a removal must leave unchanged.
fn other_fields(request: &AdmissionRequest, object: &Value) -> Value {
    let mut object = object.clone();
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        if let Some(Value::Object(annotations)) = metadata.get_mut("annotations") {
            annotations.remove(LAST_APPLIED);
        }
        metadata.retain(|name, value| !SERVER_FIELDS.contains(&name.as_str()) && *value != json!({}));
    }
    if let Some(Value::Object(section)) = object.get_mut(section(request)) {
        section.remove("finalizers");
    }

    // The subresource ignores the status, which kube-controller-manager omits. An empty spec can be omitted too.
    if is_finalize(request)
        && let Value::Object(fields) = &mut object
    {
        fields.retain(|name, value| name != "status" && *value != json!({}));
    }
    object
}

/// Returns the object with empty lists, apart from its metadata and finalizers.
pub(super) fn without_items(request: &AdmissionRequest, object: &Value) -> Value {
    fn clear(value: &mut Value) {
        match value {
            Value::Array(items) => items.clear(),
            Value::Object(fields) => fields.values_mut().for_each(clear),
            _ => {}
        }
    }

    let mut object = object.clone();
    for (name, value) in object.as_object_mut().into_iter().flatten() {
        if name != "metadata" && name != section(request) {
            clear(value);
        }
    }
    object
}
