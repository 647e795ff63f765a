//! Explains a pod that has no node yet.

use super::explanation::{SchedulerView, counted, sentence};
use super::fit;
use orlop_apimachinery::duration::GoDuration;
use orlop_responses::explanation::{Explanation, PodState};
use orlop_scheduler::decisions::{
    AttemptFailure, Diagnosis, ExtensionPoint, Nomination, SchedulingState, Wait,
};
use orlop_types::core::v1::Pod;
use orlop_types::prelude::*;
use std::time::Duration;

/// Returns whether the pod still needs a node.
pub(super) fn is_pending(pod: &Pod) -> bool {
    pod.node_name().is_none() && !pod.is_being_deleted() && !pod.phase().is_finished()
}

pub(super) fn gates(pod: &Pod) -> Vec<&str> {
    pod.spec().scheduling_gates.iter().flatten().map(|gate| gate.name.as_str()).collect()
}

pub(super) fn scheduler_name(pod: &Pod) -> &str {
    pod.spec().scheduler_name.as_deref().unwrap_or_default()
}

pub(super) fn explain(pod: &Pod, view: &SchedulerView<'_>, explanation: &mut Explanation) {
    let gates = gates(pod);
    if !gates.is_empty() {
        explanation.conclude(PodState::Gated, sentence("The pod has scheduling gates", &gates.join(", ")));
        let hint = "The controller or user that added a gate must remove it from `spec.schedulingGates`.";
        return explanation.hints.push(hint.to_owned());
    }
    let Some(state) = &view.state else { return from_status(pod, view, explanation) };
    match state {
        SchedulingState::Unknown => {
            explanation.conclude(PodState::Queued, "The scheduler has not seen the pod yet.")
        }
        SchedulingState::Ignored => other_scheduler(pod, explanation),
        SchedulingState::Gated { message } => {
            explanation
                .conclude(PodState::Gated, sentence("A plugin keeps the pod out of the queue", message));
        }
        SchedulingState::Queued { diagnosis, nomination } => {
            queued(pod, view, diagnosis, nomination.as_ref(), explanation);
        }
        SchedulingState::Failing { plugin, message } => {
            let start = format!("The required plugin {plugin} fails for this pod");
            explanation.conclude(PodState::SchedulerError, sentence(&start, message));
            let hint = "An administrator can see the plugin's state with `orlop plugin list`.";
            explanation.hints.push(hint.to_owned());
        }
        SchedulingState::Waiting { node, waits } => {
            let plugins: Vec<&str> = waits.iter().map(|wait| wait.plugin.as_str()).collect();
            let summary = format!(
                "Node {node} is reserved, but the pod is not bound: it waits for {}.",
                plugins.join(" and ")
            );
            explanation.conclude(PodState::Waiting, summary);
            explanation.details.extend(waits.iter().map(describe_wait));
            explanation.node = Some(node.clone());
            explanation.waiting.clone_from(waits);
        }
        SchedulingState::Bound { node } => {
            explanation.conclude(PodState::Binding, format!("The pod is being bound to node {node}."));
            explanation.node = Some(node.clone());
        }
    }
}

fn describe_wait(wait: &Wait) -> String {
    let duration = |seconds| GoDuration::from(Duration::from_secs(seconds));
    let Wait { plugin, extension_point, message, .. } = wait;
    let held =
        format!("{plugin} has held the pod in {extension_point:?} for {}", duration(wait.waited_seconds));
    match (extension_point, wait.remaining_seconds.map(duration)) {
        (_, None) => format!("{held}, while its writes are in progress."),
        (ExtensionPoint::Permit, Some(left)) => {
            format!(
                "{} The pod returns to the queue if it is not allowed within {left}.",
                sentence(&held, message)
            )
        }
        (ExtensionPoint::PreBind, Some(left)) => {
            sentence(&format!("{held}. Unless it finishes within {left}, the attempt will fail"), message)
        }
    }
}

fn other_scheduler(pod: &Pod, explanation: &mut Explanation) {
    let name = scheduler_name(pod);
    let summary =
        format!("The pod uses the scheduler {name:?}, which is not one of Orlop's scheduler profiles.");
    explanation.conclude(PodState::OtherScheduler, summary);
    match pod.condition("PodScheduled").map_or("", |it| it.message) {
        "" => explanation.details.push("No scheduler has reported on the pod.".to_owned()),
        message => explanation.details.push(sentence("The last report on the pod", message)),
    }
    explanation.hints.push(
        "Check that this scheduler is running, or create the pod again with another `spec.schedulerName`."
            .to_owned(),
    );
}

fn queued(
    pod: &Pod,
    view: &SchedulerView<'_>,
    diagnosis: &Diagnosis,
    nomination: Option<&Nomination>,
    explanation: &mut Explanation,
) {
    explanation.fit = Some(fit::from_diagnosis(diagnosis, view.sees_nodes));
    explanation.node = nomination.map(|nomination| nomination.node.clone());
    let scheduled = pod.condition("PodScheduled");
    if diagnosis.feasible > 0 {
        let fits = format!("The pod fits on {} of {}", diagnosis.feasible, counted(diagnosis.nodes, "node"));
        let undone = view.recorded.last().filter(|decision| decision.node.is_some());
        let error = scheduled.filter(|it| it.reason == "SchedulerError").map(|it| it.message);
        let failure = match &diagnosis.last_failure {
            Some(AttemptFailure::Rejected { message }) => Some(message.as_str()),
            _ => undone.and_then(|decision| decision.message.as_deref()).or(error),
        };
        match failure {
            Some(message) => {
                let start = format!("{fits}, but its last attempt failed");
                explanation.conclude(PodState::Retrying, sentence(&start, message));
            }
            None => explanation
                .conclude(PodState::Queued, format!("{fits}, and waits for its turn in the queue.")),
        }
    } else if let Some(Nomination { node, terminating: victims @ 1.. }) = nomination {
        let victims = counted(*victims, "lower-priority pod");
        let summary =
            format!("Node {node} is nominated for the pod, which waits for {victims} to terminate there.");
        explanation.conclude(PodState::Nominated, summary);
    } else {
        fit::explain(pod, diagnosis, explanation);
        if let Some(Nomination { node, .. }) = nomination {
            explanation
                .details
                .push(format!("Node {node} is nominated for the pod, but does not fit it now."));
        }
        if diagnosis.resolvable > 0 {
            explanation.details.extend(diagnosis.last_failure.as_ref().and_then(failed_preemption));
        }
    }
}

fn failed_preemption(failure: &AttemptFailure) -> Option<String> {
    match failure {
        AttemptFailure::Rejected { .. } => None,
        AttemptFailure::NoVictims => Some("Preemption found no pods of lower priority to evict.".to_owned()),
        AttemptFailure::PreemptionFailed { message } => {
            Some(sentence("Preemption did not free a node", message))
        }
    }
}

/// Explains a pod without the scheduler's help.
fn from_status(pod: &Pod, view: &SchedulerView<'_>, explanation: &mut Explanation) {
    let scheduled = pod.condition("PodScheduled");
    let message = scheduled.map_or("", |it| it.message);
    let nominated = pod.status().nominated_node_name.as_deref().unwrap_or_default();

    match scheduled.map_or("", |it| it.reason) {
        _ if !nominated.is_empty() => {
            let summary = format!("Node {nominated} is nominated for the pod, which is not bound yet.");
            explanation.conclude(PodState::Nominated, summary);
            explanation.node = Some(nominated.to_owned());
        }
        "Unschedulable" => {
            explanation.conclude(PodState::Unschedulable, sentence("The last attempt failed", message))
        }
        "SchedulerError" => {
            explanation.conclude(PodState::SchedulerError, sentence("The last attempt failed", message))
        }
        _ => {
            let summary = format!("The scheduler {:?} has not reported on the pod.", scheduler_name(pod));
            explanation.conclude(PodState::Unknown, summary);
        }
    }
    let cause = view.missing.unwrap_or(
        "This is based only on the pod's status, because Orlop's scheduler could not be queried. It is busy or not \
         running, or a master has its dashboard disabled or runs another version.",
    );
    explanation.details.push(cause.to_owned());
}
