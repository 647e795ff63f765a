//! Takes the fields of an adopted child from its former managers. Pure.
//!
//! A forced apply takes only the fields whose values it changes. It shares the others, and could never remove them.

use orlop_apimachinery::json::{list, text};
use orlop_retention::managed_fields;
use serde_json::Value;

/// Returns `managedFields` in which `manager` shares no field.
pub(super) fn take(object: &Value, manager: &str) -> Vec<Value> {
    let own = managed_fields(object, manager);
    let mut entries = list(&object["metadata"]["managedFields"]).to_vec();
    entries.retain_mut(|entry| {
        let is_former = entry["manager"] != manager && text(&entry["subresource"]).is_empty();
        !is_former || entry.get_mut("fieldsV1").is_none_or(|fields| subtract(fields, own))
    });
    entries
}

/// Removes one node of `fieldsV1` from another, and returns whether any field remains.
fn subtract(fields: &mut Value, taken: &Value) -> bool {
    let Some(members) = fields.as_object_mut() else { return true };
    members.retain(|member, fields| {
        member != "." && taken.get(member).is_none_or(|taken| subtract(fields, taken))
    });
    !members.is_empty()
}
