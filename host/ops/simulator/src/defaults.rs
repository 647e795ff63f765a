//! Gives the pods and nodes of every input format what the API server requires, and its defaults.

use crate::pod_template::{Container, PodTemplate};
use orlop_admission::schema;
use orlop_apimachinery::UserInfo;
use orlop_apimachinery::patch::merge_patch;
use orlop_apimachinery::resources::{is_extended, is_hugepages};
use orlop_apimachinery::schema::DecodeError;
use orlop_history::node::NodeState;
use orlop_registry::Context;
use serde::Deserialize;
use serde_json::{Value, json};

/// The image of a container whose input names none.
const IMAGE: &str = "registry.example/simulated:1";

/// A field of a pod has the wrong type. The user must change the input.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidPod {
    #[error(transparent)]
    Schema(#[from] DecodeError),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// Completes a pod that has yet to be scheduled. It needs no name.
pub(crate) fn complete_pod(mut pod: Value) -> Result<Value, InvalidPod> {
    normalize("pods", &mut pod)?;

    let mut template = PodTemplate::deserialize(&pod)?;
    let spec = &mut template.spec;
    spec.init_containers.iter_mut().chain(&mut spec.containers).flatten().for_each(complete_container);
    // Admission gives every pod a priority.
    spec.priority.get_or_insert(0);
    let mut pod = json!(template);
    apply_defaults("pods", &mut pod);

    // The spec of a recorded pod has been through its creation already, so only the status is taken.
    let mut created = pod.clone();
    prepare_pod_for_create(&mut created);
    if let (Value::Object(pod), Value::Object(mut created)) = (&mut pod, created) {
        pod.extend(created.remove_entry("status"));
    }
    Ok(pod)
}

fn complete_container(container: &mut Container) {
    if container.image.as_deref().is_none_or(str::is_empty) {
        container.image = Some(IMAGE.to_owned());
    }

    // These resources cannot be overcommitted, so a request needs an equal limit.
    let Some(resources) = &mut container.resources else { return };
    for (name, amount) in resources.requests.iter().flatten() {
        if is_extended(name) || is_hugepages(name) {
            resources.limits.get_or_insert_default().entry(name.clone()).or_insert_with(|| amount.clone());
        }
    }
}

/// Changes a pod as its creation does, which merges `matchLabelKeys` into the selectors.
pub(crate) fn prepare_pod_for_create(pod: &mut Value) {
    let Some(row) = orlop_registry::find("", "v1", "pods") else { return };
    let cx = Context { now: jiff::Timestamp::UNIX_EPOCH, user: &UserInfo::default(), random: 0 };
    row.strategy.prepare_for_create(&cx, pod);
}

/// Returns a node with this name. Its capacity is unknown, so all of it is allocatable.
pub(crate) fn complete_node(name: &str, state: &NodeState) -> Result<Value, DecodeError> {
    let mut node = json!(state);
    merge_patch(
        &mut node,
        &json!({"metadata": {"name": name}, "status": {"capacity": state.status.allocatable}}),
    );

    normalize("nodes", &mut node)?;
    apply_defaults("nodes", &mut node);
    Ok(node)
}

/// Checks the types of an object's fields, and gives its quantities their canonical form.
fn normalize(resource: &str, object: &mut Value) -> Result<(), DecodeError> {
    let Some(row) = orlop_registry::find("", "v1", resource) else { return Ok(()) };
    schema::normalize(&row.gvk().into(), object)?;

    merge_patch(object, &json!({"apiVersion": "v1", "kind": &*row.kind}));
    Ok(())
}

fn apply_defaults(resource: &str, object: &mut Value) {
    if let Some(row) = orlop_registry::find("", "v1", resource) {
        schema::canonicalize(row, object);
    }
}
