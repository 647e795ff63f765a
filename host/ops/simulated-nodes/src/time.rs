//! Reads and writes the conditions and times in a status.

use jiff::Timestamp;
use orlop_apimachinery::json::{items, text};
use serde_json::{Value, json};

/// Seconds since the Unix epoch.
pub(crate) type Time = i64;

pub(crate) fn format_time(time: Time) -> Value {
    Timestamp::from_second(time).unwrap_or(Timestamp::MAX).to_string().into()
}

pub(crate) fn parse_time(field: &Value) -> Option<Time> {
    field.as_str()?.parse().ok().map(Timestamp::as_second)
}

/// Returns the condition of a type, or null.
pub(crate) fn find<'a>(status: &'a Value, kind: &str) -> &'a Value {
    items(&status["conditions"]).find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
}

/// Adds or replaces a condition. It keeps its position, and its transition time unless its status changes.
pub(crate) fn set(status: &mut Value, mut condition: Value, now: Time) {
    let old = find(status, text(&condition["type"]));
    let since = parse_time(&old["lastTransitionTime"]).filter(|_| old["status"] == condition["status"]);
    condition["lastTransitionTime"] = format_time(since.unwrap_or(now));

    let Some(conditions) = status["conditions"].as_array_mut() else {
        status["conditions"] = json!([condition]);
        return;
    };
    match conditions.iter_mut().find(|old| old["type"] == condition["type"]) {
        Some(old) => *old = condition,
        None => conditions.push(condition),
    }
}

/// Sets a field, or removes it if the value is null, as the API server would store it.
pub(crate) fn set_field(object: &mut Value, key: &str, value: Value) {
    if !value.is_null() {
        object[key] = value;
    } else if let Some(fields) = object.as_object_mut() {
        fields.remove(key);
    }
}
