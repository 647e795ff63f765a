//! Takes the fields of an adopted child from its former managers. Pure.
//!
//! A forced apply takes only the fields whose values it changes. It shares the others, and could never remove them.

use super::super::ownership::OWNER;
use orlop_apimachinery::json::{list, text};
use serde_json::{Map, Value, json};

/// Returns `managedFields` in which no manager except `own` has a field that `desired` sets.
pub(super) fn release(entries: &[Value], desired: &Value, own: &str) -> Vec<Value> {
    // The first apply assigns the fields of an untracked object to a manager of their own, which protects them.
    if entries.is_empty() {
        return Vec::new();
    }

    // The host applies a Secret's `stringData` as `data`.
    let mut desired = desired.clone();
    if desired["kind"] == "Secret"
        && let Some(strings) = desired["stringData"].as_object().cloned()
    {
        orlop_apimachinery::patch::merge_patch(&mut desired, &json!({ "data": strings }));
    }

    let mut entries = entries.to_vec();
    entries.retain_mut(|entry| {
        let is_former = entry["manager"] != own && text(&entry["subresource"]).is_empty();
        !is_former || entry.get_mut("fieldsV1").is_none_or(|owned| retain_unset(owned, &desired))
    });

    // The API server ignores an empty list.
    if entries.is_empty() {
        entries.push(json!({
            "manager": own, "operation": "Apply", "apiVersion": desired["apiVersion"], "fieldsType": "FieldsV1",
            "fieldsV1": { "f:metadata": { "f:annotations": { format!("f:{OWNER}"): {} } } },
        }));
    }
    entries
}

/// Removes what `desired` sets from a node of `fieldsV1`, and returns whether any field remains.
fn retain_unset(owned: &mut Value, desired: &Value) -> bool {
    let Some(members) = owned.as_object_mut() else { return true };
    members.retain(|member, owned| select(desired, member).is_none_or(|value| retain_unset(owned, value)));
    !members.is_empty()
}

/// Returns the part of a value that a member of `fieldsV1` stands for.
fn select<'v>(value: &'v Value, member: &str) -> Option<&'v Value> {
    match member.split_once(':') {
        None if member == "." => Some(value),
        Some(("f", name)) => value.get(name).filter(|field| !field.is_null()),
        Some(("v", item)) => {
            let item: Value = serde_json::from_str(item).ok()?;
            list(value).iter().find(|it| **it == item)
        }
        Some(("k", key)) => {
            // A part of the key may be left to its default, such as a port's protocol.
            let key: Map<String, Value> = serde_json::from_str(key).ok()?;
            list(value)
                .iter()
                .find(|item| key.iter().all(|(name, it)| item.get(name).is_none_or(|set| set == it)))
        }
        _ => None,
    }
}
