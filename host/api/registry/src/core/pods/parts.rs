//! Subresources that write one part of a pod's spec.

use crate::copy_field;
use crate::json::keep_all_but_status;
use serde_json::{Map, Value, json};

/// Resets `new` to `old`, except for the fields that `take` copies from the submitted spec.
pub(super) fn take_part(new: &mut Value, old: &Value, take: impl FnOnce(&mut Map<String, Value>, &Value)) {
    let sent = new.get("spec").cloned().unwrap_or_default();
    keep_all_but_status(new, old);
    copy_field(new, old, "status");
    if let Some(spec) = new.get_mut("spec").and_then(Value::as_object_mut) {
        take(spec, &sent);
    }
    if new.get("spec") != old.get("spec") {
        let generation =
            old.pointer("/metadata/generation").and_then(Value::as_i64).unwrap_or(0).saturating_add(1);
        new["metadata"]["generation"] = json!(generation);
    }
}
