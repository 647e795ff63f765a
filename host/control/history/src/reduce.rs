//! The fields of pods that are recorded. Everything else is left out.

use orlop_apimachinery::raw::{self, JsonText};
use orlop_batch::SUBMISSION_ANNOTATION;
use std::borrow::Cow;

/// The paths of a pod that are recorded in full, in the form that plugin manifests use.
pub const POD_FIELDS: [&str; 27] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "metadata.labels",
    "metadata.ownerReferences",
    "spec.affinity",
    "spec.containers[].image",
    "spec.containers[].name",
    "spec.containers[].ports",
    "spec.containers[].resources",
    "spec.initContainers[].image",
    "spec.initContainers[].name",
    "spec.initContainers[].ports",
    "spec.initContainers[].resources",
    "spec.initContainers[].restartPolicy",
    "spec.hostNetwork",
    "spec.nodeName",
    "spec.nodeSelector",
    "spec.overhead",
    "spec.preemptionPolicy",
    "spec.priority",
    "spec.priorityClassName",
    "spec.resources",
    "spec.runtimeClassName",
    "spec.schedulerName",
    "spec.tolerations",
    "spec.topologySpreadConstraints",
];

/// Returns the recorded fields that a pod, in canonical JSON, has in common with its siblings.
pub(crate) fn pod_template(pod: &[u8]) -> Option<JsonText<'static>> {
    let template = reduce(pod, |key, value| match key {
        "metadata" => Some(reduce(value, metadata_field)),
        "spec" => Some(reduce(value, spec_field)),
        _ => None,
    });
    Some(JsonText(String::from_utf8(template.into_owned()).ok()?.into()))
}

/// The recorded JSON of a field, or `None` if it is omitted.
type Recorded<'t> = Option<Cow<'t, [u8]>>;

/// Copies the recorded fields of an object without parsing their values.
fn reduce<'t>(object: &'t [u8], field: impl Fn(&str, &'t [u8]) -> Recorded<'t>) -> Cow<'t, [u8]> {
    let mut reduced = vec![b'{'];
    for (key, value) in raw::members(object).filter(|(_, value)| *value != b"null") {
        let Some(value) = str::from_utf8(key).ok().and_then(|key| field(key, value)) else { continue };
        let separator: &[u8] = if reduced.len() == 1 { b"\"" } else { b",\"" };
        for part in [separator, key, b"\":", &value] {
            reduced.extend_from_slice(part);
        }
    }
    reduced.push(b'}');
    reduced.into()
}

fn metadata_field<'t>(key: &str, value: &'t [u8]) -> Recorded<'t> {
    match key {
        "labels" | "namespace" | "ownerReferences" => Some(value.into()),
        "annotations" => Some(reduce(value, annotation)).filter(|recorded| **recorded != *b"{}"),
        _ => None,
    }
}

fn annotation<'t>(key: &str, value: &'t [u8]) -> Recorded<'t> {
    (key == SUBMISSION_ANNOTATION || is_switch_or_count(raw::string(value)?)).then_some(value.into())
}

fn spec_field<'t>(key: &str, value: &'t [u8]) -> Recorded<'t> {
    match key {
        "containers" | "initContainers" => {
            let container_field = |key: &str, value| listed_field("spec.initContainers[].", key, value);
            let containers: Vec<_> = raw::items(value).map(|item| reduce(item, container_field)).collect();
            (!containers.is_empty()).then(|| [b"[", containers.join(&b',').as_slice(), b"]"].concat().into())
        }
        // The pod's own record has its node.
        "nodeName" => None,
        _ => listed_field("spec.", key, value),
    }
}

fn listed_field<'t>(parent: &str, key: &str, value: &'t [u8]) -> Recorded<'t> {
    POD_FIELDS.iter().any(|path| path.strip_suffix(key) == Some(parent)).then_some(value.into())
}

/// Annotations can hold anything, including a copy of the whole pod. These values are what plugins read from them most,
/// and are too short for a credential.
fn is_switch_or_count(value: &str) -> bool {
    matches!(value, "true" | "false") || (value.len() <= 4 && value.parse::<u16>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn a_template_has_no_commands_environment_volumes_or_texts_of_annotations() {
        let container = json!({
            "name": "main", "image": "trainer:1", "resources": { "requests": { "cpu": "2" } },
            "command": ["run", "--password=hunter2"], "args": ["hunter2"], "env": [{ "name": "A", "value": "hunter2" }],
            "envFrom": [{ "secretRef": { "name": "hunter2" } }],
        });
        let pod = json!({
            "metadata": { "name": "p", "namespace": "lab", "labels": { "app": "a" }, "annotations": { "a": "hunter2", "pin": "123456", "size": "3", SUBMISSION_ANNOTATION: "{}" } },
            "spec": {
                "containers": [container], "initContainers": [container], "ephemeralContainers": [container],
                "volumes": [{ "secret": { "secretName": "hunter2" } }], "imagePullSecrets": [{ "name": "hunter2" }],
                "nodeSelector": { "disk": "ssd" }, "priority": 7, "nodeName": "n",
            },
            "status": { "message": "hunter2" },
        });
        let kept =
            json!({ "name": "main", "image": "trainer:1", "resources": { "requests": { "cpu": "2" } } });
        let template: Value =
            serde_json::from_str(pod_template(pod.to_string().as_bytes()).unwrap().get()).unwrap();
        let expected = json!({
            "metadata": { "namespace": "lab", "labels": { "app": "a" }, "annotations": { "size": "3", SUBMISSION_ANNOTATION: "{}" } },
            "spec": { "containers": [kept], "initContainers": [kept], "nodeSelector": { "disk": "ssd" }, "priority": 7 },
        });
        assert_eq!(template, expected);
    }
}
