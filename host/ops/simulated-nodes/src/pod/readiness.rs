//! The conditions of a pod that its kubelet owns. All others are kept.
//!
//! Source of the reasons and messages: `pkg/kubelet/status/generate.go`.

use super::container::{Container, Role};
use super::status::is_terminal;
use crate::conditions::{self, Time, set_field};
use orlop_apimachinery::json::{items, text};
use serde_json::{Value, json};
use std::collections::HashMap;

pub(super) fn set_conditions(status: &mut Value, pod: &Value, containers: &[Container<'_>], now: Time) {
    let has_sandbox = status["podIP"].is_string() && !is_terminal(status);

    let incomplete =
        containers.iter().filter(|it| matches!(it.role, Role::Init | Role::Sidecar) && !it.has_started());
    let initialized = match text(&status["phase"]) {
        "Succeeded" => json!({"status": "True", "reason": "PodCompleted"}),
        _ => true_without(incomplete, "ContainersNotInitialized", "incomplete"),
    };

    let unready =
        containers.iter().filter(|it| matches!(it.role, Role::Main | Role::Sidecar) && !it.is_ready());
    let containers_ready = match text(&status["phase"]) {
        "Succeeded" => json!({"status": "False", "reason": "PodCompleted"}),
        "Failed" => json!({"status": "False", "reason": "PodFailed"}),
        _ => true_without(unready, "ContainersNotReady", "unready"),
    };
    let ready = if containers_ready["status"] == "True" { gates(pod) } else { containers_ready.clone() };

    for (kind, mut condition) in [
        ("PodReadyToStartContainers", json!({"status": if has_sandbox { "True" } else { "False" }})),
        ("Initialized", initialized),
        ("Ready", ready),
        ("ContainersReady", containers_ready),
        ("PodScheduled", json!({"status": "True"})),
    ] {
        condition["type"] = kind.into();
        condition["lastProbeTime"] = Value::Null;
        set_field(&mut condition, "observedGeneration", pod["metadata"]["generation"].clone());
        conditions::set(status, condition, now);
    }
}

/// Returns a condition that is true if there are no such containers, and otherwise names them.
fn true_without<'a>(
    containers: impl Iterator<Item = &'a Container<'a>>,
    reason: &str,
    adjective: &str,
) -> Value {
    let names: Vec<&str> = containers.map(Container::name).collect();
    if names.is_empty() {
        return json!({"status": "True"});
    }

    let message = format!("containers with {adjective} status: [{}]", names.join(" "));
    json!({"status": "False", "reason": reason, "message": message})
}

fn gates(pod: &Value) -> Value {
    let statuses: HashMap<&str, &str> =
        items(&pod["status"]["conditions"]).map(|it| (text(&it["type"]), text(&it["status"]))).collect();
    let error = |kind: &str| match statuses.get(kind) {
        Some(&"True") => None,
        Some(other) => {
            Some(format!("the status of pod readiness gate {kind:?} is not \"True\", but {other}"))
        }
        None => Some(format!("corresponding condition of pod readiness gate {kind:?} does not exist.")),
    };

    let gates = items(&pod["spec"]["readinessGates"]);
    let errors: Vec<String> = gates.filter_map(|gate| error(text(&gate["conditionType"]))).collect();
    if errors.is_empty() {
        return json!({"status": "True"});
    }
    json!({"status": "False", "reason": "ReadinessGatesNotReady", "message": errors.join(", ")})
}
