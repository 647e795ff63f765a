//! The stable identity of a pod: name, hostname, labels and volumes.

use crate::statefulset::claims::claim_name;
use crate::statefulset::model::{Pod, StatefulSet};
use orlop_replicas::from_template;
use orlop_sdk::controller::OwnerReference;
use serde_json::{Map, Value, json};

/// The label that holds the name of the pod's revision.
pub(crate) const REVISION: &str = "controller-revision-hash";
const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";
const POD_INDEX: &str = "apps.kubernetes.io/pod-index";

/// The ordinal in the name of a pod of this set; `None` for other names.
pub(crate) fn ordinal(set: &str, pod: &str) -> Option<i64> {
    let digits = pod.strip_prefix(set)?.strip_prefix('-')?;
    let ordinal = digits.parse::<u32>().ok()?;
    (ordinal.to_string() == digits).then_some(ordinal.into())
}

fn volume_name(volume: &Value) -> &str {
    volume["name"].as_str().unwrap_or_default()
}

/// Returns the PVC volumes for an ordinal.
fn claimed(set: &StatefulSet, ordinal: i64) -> Vec<Value> {
    let templates = set.spec.volume_claim_templates.iter().flatten();
    let volume = |template: &Value| {
        json!({"name": template["metadata"]["name"],
            "persistentVolumeClaim": {"claimName": claim_name(set, template, ordinal)}})
    };
    templates.map(volume).collect()
}

/// Returns `volumes` plus the PVC volumes, which replace any with the same name.
fn with_claimed(set: &StatefulSet, ordinal: i64, volumes: &[Value]) -> Vec<Value> {
    let mut all = claimed(set, ordinal);
    let is_free = |v: &&Value| !all.iter().any(|claimed| volume_name(claimed) == volume_name(v));
    let rest: Vec<Value> = volumes.iter().filter(is_free).cloned().collect();
    all.extend(rest);
    all
}

/// A new pod.
pub(crate) fn pod(
    set: &StatefulSet,
    owner: &OwnerReference,
    template: &Value,
    revision: &str,
    ordinal: i64,
) -> Value {
    let name = format!("{}-{ordinal}", set.metadata.name);
    let mut pod = from_template(template, owner);
    pod["metadata"]["name"] = json!(name);
    let labels = &mut pod["metadata"]["labels"];
    labels[REVISION] = json!(revision);
    labels[POD_NAME] = json!(name);
    labels[POD_INDEX] = json!(ordinal.to_string());
    let spec = &mut pod["spec"];
    spec["hostname"] = json!(name);
    if !set.spec.service_name.is_empty() {
        spec["subdomain"] = json!(set.spec.service_name);
    }
    let volumes = spec.get("volumes").and_then(Value::as_array).cloned().unwrap_or_default();
    let volumes = with_claimed(set, ordinal, &volumes);
    if !volumes.is_empty() {
        spec["volumes"] = json!(volumes);
    }
    pod
}

/// Returns the patch that restores a pod's identity, or `None` if it is intact.
pub(crate) fn repair(set: &StatefulSet, pod: &Pod, ordinal: i64) -> Option<Value> {
    let wanted = [(POD_NAME, pod.metadata.name.clone()), (POD_INDEX, ordinal.to_string())];
    let labels: Map<String, Value> = wanted
        .into_iter()
        .filter(|(key, value)| pod.metadata.labels.get(*key) != Some(value))
        .map(|(key, value)| (key.to_owned(), json!(value)))
        .collect();
    let mut patch = json!({});
    if !labels.is_empty() {
        patch["metadata"]["labels"] = Value::Object(labels);
    }
    let volumes = pod.spec.volumes.as_deref().unwrap_or_default();
    let is_there = |claimed: &Value| {
        let claim = |v: &Value| v["persistentVolumeClaim"]["claimName"].clone();
        volumes.iter().any(|v| volume_name(v) == volume_name(claimed) && claim(v) == claim(claimed))
    };
    if !claimed(set, ordinal).iter().all(is_there) {
        patch["spec"]["volumes"] = json!(with_claimed(set, ordinal, volumes));
    }
    patch.as_object().is_some_and(|p| !p.is_empty()).then_some(patch)
}
