//! Decides whether applying a child would change nothing. Pure. In case of doubt, the child is applied.

use crate::foreign_fields::ForeignField;
use crate::header::Metadata;
use orlop_apimachinery::Object;
use orlop_apimachinery::patch::merge_patch;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

/// The annotation with the [`shape`] of the applied object. It changes when a plan drops a field.
pub(crate) const SHAPE: &str = "orlop.dev/applied-fields";
/// The value of [`SHAPE`] on an adopted object. The first apply replaces it in the same write.
pub(super) const UNAPPLIED: &str = "none";

/// Returns a digest of an object's field names. It does not depend on the values, which may be secret.
pub(crate) fn shape(object: &Value) -> String {
    fn without_values(value: &Value) -> Value {
        match value {
            Value::Object(map) => {
                map.iter().map(|(key, value)| (key.as_str(), without_values(value))).collect()
            }
            Value::Array(items) => items.iter().map(without_values).collect(),
            scalar => scalar.is_null().into(),
        }
    }
    format!("{:.16}", hex::encode(Sha256::digest(without_values(object).to_string())))
}

/// Returns an object without its status and the API server's bookkeeping.
fn content(object: &Object) -> Value {
    let mut content = object.to_unmanaged_value();
    merge_patch(
        &mut content,
        &json!({ "status": null, "metadata": { "resourceVersion": null, "managedFields": null } }),
    );
    content
}

/// Whether two versions of an object differ at most in their status.
pub(crate) fn is_same(a: &Object, b: &Object) -> bool {
    a.meta().resource_version == b.meta().resource_version || content(a) == content(b)
}

/// Whether a handler has returned an object as it has read it.
pub(crate) fn is_copy(desired: &Value, live: &Object) -> bool {
    Metadata::of(desired).uid.get() == Some(live.uid())
        && Object::from_value(desired).is_ok_and(|desired| content(&desired) == content(live))
}

/// Whether two versions of an object agree in all fields that `desired` sets.
pub(crate) fn is_same_for(desired: &Value, a: &Object, b: &Object) -> bool {
    fn agree(desired: &Value, a: &Value, b: &Value) -> bool {
        match desired {
            Value::Object(fields) => fields.iter().all(|(key, value)| agree(value, &a[key], &b[key])),
            _ => a == b,
        }
    }

    let is_one_object = a.uid() == b.uid() && a.is_being_deleted() == b.is_being_deleted();
    is_one_object
        && (a.meta().resource_version == b.meta().resource_version
            || agree(desired, &content(a), &content(b)))
}

/// Identifies an apply and its result, for values that the API server normalizes.
pub(crate) fn fingerprint(desired: &Value, live: &Object, foreign: &[ForeignField]) -> [u8; 32] {
    Sha256::digest(format!("{desired}{}{}", content(live), json!(foreign))).into()
}

/// Whether `live` has all desired values, and their field manager, whose `fieldsV1` is `owned`, still owns them.
pub(crate) fn is_applied(desired: &Value, live: &Value, owned: &Value) -> bool {
    let mut desired = desired.clone();
    let identity =
        json!({ "apiVersion": null, "kind": null, "metadata": { "name": null, "namespace": null } });
    merge_patch(&mut desired, &identity);
    has_fields(&desired, live, owned)
}

fn has_fields(desired: &Value, live: &Value, owned: &Value) -> bool {
    let Some(members) = owned.as_object() else { return desired.is_null() && live.is_null() };
    match (desired, live) {
        // The value is atomic, so even an addition is drift.
        _ if members.is_empty() => desired == live,
        (Value::Object(desired), Value::Object(_)) => {
            desired.iter().all(|(key, value)| has_fields(value, &live[key], &owned[format!("f:{key}")]))
        }
        (Value::Array(desired), Value::Array(live)) if desired == live => true,
        (Value::Array(desired), Value::Array(live)) if desired.len() == live.len() => {
            has_items(desired, live, members).unwrap_or(false)
        }
        _ => false,
    }
}

/// Compares a list whose items are owned as `k:{"name":"web"}`.
fn has_items(desired: &[Value], live: &[Value], owned: &Map<String, Value>) -> Option<bool> {
    let example = owned.keys().find_map(|member| member.strip_prefix("k:"))?;
    let key_fields: Map<String, Value> = serde_json::from_str(example).ok()?;

    Some(desired.iter().zip(live).all(|(desired, live)| {
        let key: Value = key_fields.keys().map(|field| (field.as_str(), live[field].clone())).collect();
        owned.get(&format!("k:{key}")).is_some_and(|owned| has_fields(desired, live, owned))
    }))
}
