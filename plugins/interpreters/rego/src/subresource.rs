//! The objects that a webhook receives for `scale` and `binding`. A plugin receives the change to the parent instead.

use crate::json::{items, object, text};
use regorus::Value;

/// Converts a built-in workload.
pub(crate) fn scale(workload: &Value) -> Value {
    let replicas = |part: &str| workload[part]["replicas"].as_u64().unwrap_or(0);
    let desired = Some(replicas("spec")).filter(|count| *count > 0).map_or(Value::Undefined, Value::from);

    object(&[
        ("apiVersion", "autoscaling/v1".into()),
        ("kind", "Scale".into()),
        (
            "metadata",
            metadata(workload, &["name", "namespace", "uid", "resourceVersion", "creationTimestamp"]),
        ),
        ("spec", object(&[("replicas", desired)])),
        (
            "status",
            object(&[("replicas", replicas("status").into()), ("selector", selector(workload).into())]),
        ),
    ])
}

pub(crate) fn binding(pod: &Value) -> Value {
    object(&[
        ("apiVersion", "v1".into()),
        ("kind", "Binding".into()),
        ("metadata", metadata(pod, &["name", "namespace", "uid"])),
        ("target", object(&[("kind", "Node".into()), ("name", pod["spec"]["nodeName"].clone())])),
    ])
}

fn metadata(parent: &Value, fields: &[&str]) -> Value {
    object(&fields.iter().map(|name| (*name, parent["metadata"][*name].clone())).collect::<Vec<_>>())
}

/// In the syntax of `kubectl -l`.
fn selector(workload: &Value) -> String {
    let selector = &workload["spec"]["selector"];
    let labels =
        if text(&workload["kind"]) == "ReplicationController" { selector } else { &selector["matchLabels"] };
    let labels = labels.as_object().into_iter().flat_map(|labels| labels.iter_sorted());
    let mut terms: Vec<_> = labels.map(|(key, value)| format!("{}={}", text(key), text(value))).collect();

    for expression in items(&selector["matchExpressions"]).into_iter().flatten() {
        let key = text(&expression["key"]);
        let values: Vec<_> = items(&expression["values"]).into_iter().flatten().map(text).collect();
        terms.push(match text(&expression["operator"]) {
            "Exists" => key.to_owned(),
            "DoesNotExist" => format!("!{key}"),
            operator => format!("{key} {} ({})", operator.to_ascii_lowercase(), values.join(",")),
        });
    }
    terms.join(",")
}
