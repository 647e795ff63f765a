//! Records what `orlop plugin apply` has set where kubectl does, so that the next `kubectl apply` removes what its file
//! lacks.
//!
//! kubectl computes removals from the keys alone, so the record has empty values: it holds no module and no secret.

use crate::Progress;
use crate::draft::Draft;
use orlop_types::prelude::*;
use orlop_types::resources::PLUGINS;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The parts of the annotation that are kept.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Record {
    metadata: Option<RecordMetadata>,
    spec: Value,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct RecordMetadata {
    annotations: Value,
    #[serde(flatten)]
    other: Map<String, Value>,
}

/// Adds to the record of `draft` the fields that are `stated`, or that differ from `before`.
pub(crate) fn record(draft: &mut Draft, before: &Draft, stated: &Draft, progress: &dyn Progress) {
    let previous = match before.annotation(LAST_APPLIED).map(serde_json::from_str) {
        Some(Ok(previous)) => previous,
        Some(Err(error)) => {
            progress.warning(&format!(
                "replacing the annotation {LAST_APPLIED}, which is not valid JSON: {error}"
            ));
            Record::default()
        }
        None => Record::default(),
    };

    let fields = |section: fn(&Draft) -> Value, recorded: &Value| {
        let [now, before, stated] = [&*draft, before, stated].map(section);
        let mut fields = Map::new();
        for (key, value) in now.as_object().into_iter().flatten() {
            let is_set = stated.get(key).is_some() || before.get(key) != Some(value);
            let recorded = if is_set { Some(value) } else { recorded.get(key) };
            fields.extend(recorded.map(|value| (key.clone(), emptied(value))));
        }
        Value::Object(fields)
    };

    let mut metadata = previous.metadata.unwrap_or_else(|| RecordMetadata {
        other: Map::from_iter([("name".to_owned(), draft.name().into())]),
        ..RecordMetadata::default()
    });
    metadata.annotations = fields(|draft| json!(draft.metadata.annotations), &metadata.annotations);
    let spec = fields(|draft| draft.spec.to_value(), &previous.spec);

    let record =
        json!({ "apiVersion": PLUGINS.api_version(), "kind": "Plugin", "metadata": metadata, "spec": spec });
    draft.annotate(LAST_APPLIED, &record.to_string());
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

        let [mut object, before, stated] =
            [object, before, stated].map(|it| Draft::from_manifest(&it).unwrap());

        record(&mut object, &before, &stated, &crate::progress::Silent);

        let text = object.annotation(LAST_APPLIED).unwrap();
        let recorded: Value = serde_json::from_str(text).unwrap();
        assert_eq!(recorded["metadata"], json!({ "name": "door", "annotations": { "module": "" } }));
        assert_eq!(
            recorded["spec"],
            json!({ "limits": { "a": 0 }, "config": { "token": "" }, "namespaces": [] })
        );
    }
}
