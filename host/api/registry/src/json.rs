//! Helpers for reading and editing JSON objects.

use serde_json::{Map, Value, json};

pub use orlop_apimachinery::json::path::at;
pub(crate) use orlop_apimachinery::json::path::{list as items, number, text};

/// Sets `key` of `new` to what it is in `old`, or removes it.
pub fn copy_field(new: &mut Value, old: &Value, key: &str) {
    let Value::Object(map) = new else { return };
    match old.get(key) {
        Some(value) => {
            map.insert(key.to_owned(), value.clone());
        }
        None => {
            map.remove(key);
        }
    }
}

/// Resets all fields except `status` and `metadata` to their values in `old`.
pub fn keep_only_status(new: &mut Value, old: &Value) {
    let (Value::Object(new), Value::Object(old)) = (new, old) else { return };
    new.retain(|key, _| matches!(key.as_str(), "status" | "metadata") || old.contains_key(key));
    for (key, value) in old {
        if !matches!(key.as_str(), "status" | "metadata") && new.get(key) != Some(value) {
            new.insert(key.clone(), value.clone());
        }
    }
}

/// Resets all fields except `status` to their values in `old`, for types whose `/status` may not change metadata.
/// Source: `ResetObjectMetaForStatus`.
pub fn keep_all_but_status(new: &mut Value, old: &Value) {
    keep_only_status(new, old);
    let Some(metadata) = new.get_mut("metadata") else { return };
    for key in ["labels", "annotations", "finalizers", "ownerReferences"] {
        copy_field(metadata, old.get("metadata").unwrap_or(&Value::Null), key);
    }
}

/// Returns the value at a dotted path such as `spec.replicas`.
#[must_use]
pub fn at_dotted<'a>(value: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(value, |v, key| v.get(key))
}

/// Sets the value at a dotted path such as `spec.replicas`. Intermediate values are replaced with objects if necessary.
pub fn set_dotted(object: &mut Value, path: &str, value: Value) {
    let mut here = object;
    for key in path.split('.') {
        if !here.is_object() {
            *here = Value::Object(Map::new());
        }
        let Value::Object(map) = here else { return };
        here = map.entry(key).or_insert(Value::Null);
    }
    *here = value;
}

/// Adds a condition to the status, or replaces the one of the same type in place.
pub fn set_condition(object: &mut Value, condition: Value) {
    let Some(map) = object.as_object_mut() else { return };
    let status = map.entry("status").or_insert_with(|| json!({}));
    let Some(status) = status.as_object_mut() else { return };
    let Value::Array(list) = status.entry("conditions").or_insert_with(|| json!([])) else { return };
    let kind = condition.get("type").cloned();
    match list.iter_mut().find(|c| c.get("type") == kind.as_ref()) {
        Some(slot) => *slot = condition,
        None => list.push(condition),
    }
}

/// Sets `key` if it is missing or null.
pub(crate) fn set_default(map: &mut Map<String, Value>, key: &str, value: impl Into<Value>) {
    if map.get(key).is_none_or(Value::is_null) {
        map.insert(key.to_owned(), value.into());
    }
}

/// Sets a string if it is missing or empty, which Go's non-pointer strings do not distinguish.
pub(crate) fn set_text(map: &mut Map<String, Value>, key: &str, value: &str) {
    if map.get(key).is_none_or(|v| v.is_null() || v == "") {
        map.insert(key.to_owned(), value.into());
    }
}

/// Returns the object at `key`, creating it if it is missing or null. Returns `None` for another type, which validation
/// then reports.
pub(crate) fn object<'a>(map: &'a mut Map<String, Value>, key: &str) -> Option<&'a mut Map<String, Value>> {
    set_default(map, key, Map::new());
    map.get_mut(key)?.as_object_mut()
}

/// The objects in the list at `key`.
pub(crate) fn objects<'a>(
    map: &'a mut Map<String, Value>,
    key: &str,
) -> impl Iterator<Item = &'a mut Map<String, Value>> {
    map.get_mut(key).and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}

/// `<none>` for an empty list, as kubectl prints it.
pub(crate) fn or_none(text: String) -> String {
    if text.is_empty() { "<none>".to_owned() } else { text }
}

/// Synchronizes a singular field with its dual-stack list. The singular field wins, because old clients know only that.
/// `key` names the field that holds each item's value, or is `None` if the items are strings.
pub(crate) fn sync_with_list(object: &mut Value, one: &str, list: &str, key: Option<&str>) {
    let first = items(object, &[list]).first().map_or("", |first| text(first, key.as_slice()));
    match text(object, &[one]) {
        same if same == first => {}
        "" => object[one] = first.into(),
        other => object[list] = key.map_or_else(|| json!([other]), |key| json!([{key: other}])),
    }
}
