//! The conditions of a pod that its kubelet owns. All others are kept.
//!
//! Source of the reasons and messages: `pkg/kubelet/status/generate.go`.

use super::container::{Container, Role};
use super::view::{KubeletStatus, PodView};
use crate::time::{self, Time};
use orlop_types::ConditionStatus::{self, False, True};
use orlop_types::core::v1::PodCondition;
use orlop_types::pods::PodPhase;
use std::collections::HashMap;

pub(super) fn set_conditions(
    status: &mut KubeletStatus,
    pod: &PodView,
    containers: &[Container<'_>],
    now: Time,
) {
    let has_sandbox = status.pod_ip.is_some() && !status.phase.is_finished();

    let incomplete =
        containers.iter().filter(|it| matches!(it.role, Role::Init | Role::Sidecar) && !it.has_started());
    let initialized = match status.phase {
        PodPhase::Succeeded => condition(&True, Some("PodCompleted")),
        _ => true_without(incomplete, "ContainersNotInitialized", "incomplete"),
    };

    let unready =
        containers.iter().filter(|it| matches!(it.role, Role::Main | Role::Sidecar) && !it.is_ready());
    let containers_ready = match status.phase {
        PodPhase::Succeeded => condition(&False, Some("PodCompleted")),
        PodPhase::Failed => condition(&False, Some("PodFailed")),
        _ => true_without(unready, "ContainersNotReady", "unready"),
    };
    let ready = if containers_ready.status == True.as_str() { gates(pod) } else { containers_ready.clone() };

    for (kind, condition) in [
        ("PodReadyToStartContainers", condition(if has_sandbox { &True } else { &False }, None)),
        ("Initialized", initialized),
        ("Ready", ready),
        ("ContainersReady", containers_ready),
        ("PodScheduled", condition(&True, None)),
    ] {
        let observed_generation = pod.metadata.generation;
        set(
            &mut status.conditions,
            PodCondition { type_: kind.to_owned(), observed_generation, ..condition },
            now,
        );
    }
}

fn condition(status: &ConditionStatus, reason: Option<&str>) -> PodCondition {
    PodCondition {
        status: status.as_str().to_owned(),
        reason: reason.map(str::to_owned),
        ..PodCondition::default()
    }
}

/// Adds or replaces a condition. It keeps its position, and its transition time unless its status changes.
pub(super) fn set(conditions: &mut Vec<PodCondition>, mut new: PodCondition, now: Time) {
    let old = conditions.iter_mut().find(|old| old.type_ == new.type_);
    let unchanged = old.as_ref().filter(|old| old.status == new.status);
    let since = unchanged.and_then(|old| time::from_field(&old.last_transition_time));
    new.last_transition_time = Some(time::to_field(since.unwrap_or(now)));

    match old {
        Some(old) => *old = new,
        None => conditions.push(new),
    }
}

/// Returns a condition that is true if there are no such containers, and otherwise names them.
fn true_without<'a>(
    containers: impl Iterator<Item = &'a Container<'a>>,
    reason: &str,
    adjective: &str,
) -> PodCondition {
    let names: Vec<&str> = containers.map(Container::name).collect();
    if names.is_empty() {
        return condition(&True, None);
    }

    let message = format!("containers with {adjective} status: [{}]", names.join(" "));
    PodCondition { message: Some(message), ..condition(&False, Some(reason)) }
}

fn gates(pod: &PodView) -> PodCondition {
    let statuses: HashMap<&str, &str> =
        pod.status.conditions.iter().map(|it| (&*it.type_, &*it.status)).collect();
    let error = |kind: &str| match statuses.get(kind) {
        Some(&"True") => None,
        Some(other) => {
            Some(format!("the status of pod readiness gate {kind:?} is not \"True\", but {other}"))
        }
        None => Some(format!("corresponding condition of pod readiness gate {kind:?} does not exist.")),
    };

    let gates = pod.spec.readiness_gates.iter();
    let errors: Vec<String> = gates.filter_map(|gate| error(&gate.condition_type)).collect();
    if errors.is_empty() {
        return condition(&True, None);
    }
    PodCondition { message: Some(errors.join(", ")), ..condition(&False, Some("ReadinessGatesNotReady")) }
}
