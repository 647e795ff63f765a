//! Records what `orlop plugin apply` has set where kubectl does, so that the next `kubectl apply` removes what its file
//! lacks.
//!
//! kubectl computes removals from the keys alone, so the record has empty values: it holds no module and no secret.

use crate::Progress;
use crate::spec::new_object;
use serde_json::{Map, Value, json};

pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Adds to the record of `object` the fields that are `stated`, or that differ from `before`.
pub(crate) fn record(object: &mut Value, before: &Value, stated: &Value, progress: &dyn Progress) {
    let previous = match before["metadata"]["annotations"][LAST_APPLIED].as_str().map(serde_json::from_str) {
        Some(Ok(previous)) => previous,
        Some(Err(error)) => {
            progress.warning(&format!(
                "replacing the annotation {LAST_APPLIED}, which is not valid JSON: {error}"
            ));
            Value::Null
        }
        None => Value::Null,
    };

    let fields = |section: &str| {
        let mut fields = Map::new();
        for (key, value) in object.pointer(section).and_then(Value::as_object).into_iter().flatten() {
            let is_set = field(stated, section, key).is_some() || field(before, section, key) != Some(value);
            let recorded = if is_set { Some(value) } else { field(&previous, section, key) };
            fields.extend(recorded.map(|value| (key.clone(), emptied(value))));
        }
        Value::Object(fields)
    };

    let mut record = new_object(object["metadata"]["name"].as_str().unwrap_or_default());
    if previous["metadata"].is_object() {
        record["metadata"] = previous["metadata"].clone();
    }
    record["metadata"]["annotations"] = fields("/metadata/annotations");
    record["spec"] = fields("/spec");

    object["metadata"]["annotations"][LAST_APPLIED] = record.to_string().into();
}

fn field<'a>(object: &'a Value, section: &str, key: &str) -> Option<&'a Value> {
    object.pointer(section)?.get(key)
}

/// Returns a value with the same keys and types. kubectl replaces the lists of a Plugin as a whole.
fn emptied(value: &Value) -> Value {
    match value {
        Value::Object(fields) => fields.iter().map(|(key, value)| (key.clone(), emptied(value))).collect(),
        Value::Array(_) => json!([]),
        Value::String(_) => json!(""),
        Value::Number(_) => json!(0),
        Value::Bool(_) => json!(false),
        Value::Null => Value::Null,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_has_the_keys_of_all_applies_and_no_values() {
        let previous = json!({ "spec": { "limits": { "a": 1 }, "enabled": true } });
        let before = json!({
            "metadata": { "name": "door", "annotations": { LAST_APPLIED: previous.to_string(), "team": "a" } },
            "spec": { "limits": { "a": 1, "b": 2 }, "failurePolicy": "Ignore", "config": { "token": "secret" } },
        });
        let stated = json!({ "spec": { "config": { "token": "secret" } } });
        let mut object = before.clone();
        object["spec"]["namespaces"] = json!(["a"]);
        object["metadata"]["annotations"]["module"] = json!("large");

        record(&mut object, &before, &stated, &crate::progress::Silent);

        let text = object["metadata"]["annotations"][LAST_APPLIED].as_str().unwrap();
        let recorded: Value = serde_json::from_str(text).unwrap();
        assert_eq!(recorded["metadata"], json!({ "name": "door", "annotations": { "module": "" } }));
        assert_eq!(
            recorded["spec"],
            json!({ "limits": { "a": 0 }, "config": { "token": "" }, "namespaces": [] })
        );
    }
}
