//! Takes the fields of an adopted child from its former managers. Pure.
//!
//! A forced apply takes only the fields whose values it changes. It shares the others, and could never remove them.

use crate::desired::lists::{ManagedEntry, fields_of_manager};
use serde_json::Value;

/// Returns `managedFields` in which `manager` shares no field.
pub(super) fn take(mut entries: Vec<ManagedEntry>, manager: &str) -> Vec<ManagedEntry> {
    let own = fields_of_manager(&entries, manager);
    entries.retain_mut(|entry| {
        let is_former = entry.manager != manager && entry.subresource.is_empty();
        !is_former || subtract(&mut entry.fields, &own)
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
