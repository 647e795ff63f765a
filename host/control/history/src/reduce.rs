//! The fields of pods and nodes that are recorded. Everything else is left out.

use orlop_batch::SUBMISSION_ANNOTATION;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use std::collections::BTreeMap;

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

/// Declares a struct that keeps the listed fields of a JSON object, without parsing their values.
macro_rules! kept {
    ($name:ident { $($field:ident),* $(; $($list:ident),*)? }) => {
        #[derive(Default, Deserialize, Serialize)]
        #[serde(rename_all = "camelCase", default)]
        struct $name<'a> {
            $(#[serde(borrow, skip_serializing_if = "Option::is_none")] $field: Option<&'a RawValue>,)*
            $($(#[serde(borrow, skip_serializing_if = "Vec::is_empty")] $list: Vec<Container<'a>>,)*)?
        }
    };
}

kept!(Container { name, image, ports, resources, restart_policy });
kept!(Spec {
    affinity, host_network, node_selector, overhead, preemption_policy, priority, priority_class_name, resources,
    runtime_class_name, scheduler_name, tolerations, topology_spread_constraints;
    containers, init_containers
});

#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
struct Metadata<'a> {
    #[serde(borrow)]
    namespace: Option<&'a RawValue>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    labels: Option<&'a RawValue>,
    #[serde(borrow, skip_serializing_if = "BTreeMap::is_empty")]
    annotations: BTreeMap<String, &'a RawValue>,
    #[serde(borrow, skip_serializing_if = "Option::is_none")]
    owner_references: Option<&'a RawValue>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Template<'a> {
    #[serde(borrow)]
    metadata: Metadata<'a>,
    #[serde(borrow)]
    spec: Spec<'a>,
}

/// Returns the recorded fields that a pod has in common with its siblings.
pub(crate) fn pod_template(pod: &[u8]) -> Option<Box<RawValue>> {
    let mut template: Template<'_> = serde_json::from_slice(pod).ok()?;
    template.metadata.annotations.retain(|key, value| {
        key == SUBMISSION_ANNOTATION || is_switch_or_count(value.get().trim_matches('"'))
    });
    serde_json::value::to_raw_value(&template).ok()
}

/// Annotations can hold anything, including a copy of the whole pod. These values are what plugins read from them most,
/// and are too short for a credential.
fn is_switch_or_count(value: &str) -> bool {
    matches!(value, "true" | "false") || (value.len() <= 4 && value.parse::<u16>().is_ok())
}

/// Returns the recorded fields of a node, without its name.
#[must_use]
pub fn node(node: &Value) -> Value {
    let taint =
        |taint: &Value| json!({ "key": taint["key"], "value": taint["value"], "effect": taint["effect"] });
    let taints: Vec<Value> = orlop_apimachinery::json::items(&node["spec"]["taints"]).map(taint).collect();
    json!({
        "metadata": { "labels": node["metadata"]["labels"] },
        "spec": { "taints": taints, "unschedulable": node["spec"]["unschedulable"] == true },
        "status": {
            "allocatable": node["status"]["allocatable"],
            "declaredFeatures": node["status"]["declaredFeatures"],
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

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
