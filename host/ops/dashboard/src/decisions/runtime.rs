//! Explains a pod that no longer needs a scheduler, from its status.

use super::explanation::{counted, sentence};
use orlop_responses::explanation::{Explanation, PodState};
use orlop_types::core::v1::{Container, ContainerStateTerminated, ContainerStatus, Pod};
use orlop_types::pods::{PodPhase, is_sidecar};
use orlop_types::prelude::*;

pub(super) fn explain(pod: &Pod, explanation: &mut Explanation) {
    let on_node = explanation.node.as_ref().map(|node| format!(" on node {node}")).unwrap_or_default();
    let phase = pod.phase();
    let status = pod.status();
    let status_message = status.message.as_deref().unwrap_or_default();
    let is_deleted = pod.is_being_deleted();

    // Containers are expected to be killed at the end of a pod's life.
    let problems = if is_deleted || phase == PodPhase::Succeeded {
        Vec::new()
    } else {
        container_problems(pod, explanation)
    };
    let mut problems = problems.into_iter();

    if is_deleted {
        terminating(pod, &on_node, explanation);
    } else if phase == PodPhase::Succeeded {
        explanation.conclude(PodState::Succeeded, format!("The pod has completed{on_node}."));
    } else if phase == PodPhase::Failed {
        let summary = match status.reason.as_deref().unwrap_or_default() {
            "" => followed_by(format!("The pod has failed{on_node}."), problems.next()),
            reason => sentence(&format!("The pod has failed{on_node} ({reason})"), status_message),
        };
        explanation.conclude(PodState::Failed, summary);
    } else if phase == PodPhase::Running && pod.is_ready() {
        explanation.conclude(PodState::Running, format!("The pod is running and ready{on_node}."));
    } else if phase == PodPhase::Running && status.container_statuses.iter().flatten().any(is_running) {
        let summary = format!("The pod is running{on_node}, but is not ready.");
        let cause =
            problems.next().unwrap_or_else(|| match pod.condition("Ready").map_or("", |it| it.message) {
                "" => "Its containers were last reported as ready, so its node may have stopped responding."
                    .to_owned(),
                message => sentence("Its Ready condition reports", message),
            });
        explanation.conclude(PodState::NotReady, format!("{summary} {cause}"));
    } else {
        let summary = format!("The pod is placed{on_node}, but is not running.");
        let cause = problems.next().unwrap_or_else(|| match status_message {
            "" => "The node has not reported on its containers yet.".to_owned(),
            message => sentence("The node reports", message),
        });
        explanation.conclude(PodState::NotRunning, format!("{summary} {cause}"));
    }
    explanation.details.extend(problems);

    for (kind, start) in
        [("DisruptionTarget", "The pod is disrupted"), ("PodResizePending", "Its resize is pending")]
    {
        if let Some(found) = pod.condition(kind).filter(|it| it.is_true() && it.message != status_message) {
            let start = format!("{start} ({})", found.reason);
            explanation.details.push(sentence(&start, found.message));
        }
    }
}

fn followed_by(first: String, second: Option<String>) -> String {
    std::iter::once(first).chain(second).collect::<Vec<_>>().join(" ")
}

fn is_running(container: &ContainerStatus) -> bool {
    container.state.as_ref().is_some_and(|state| state.running.is_some())
}

fn terminating(pod: &Pod, on_node: &str, explanation: &mut Explanation) {
    explanation.conclude(PodState::Terminating, format!("The pod is being deleted{on_node}."));
    if let Some(deadline) = pod.deletion_timestamp()
        && pod.metadata.deletion_grace_period_seconds > Some(0)
    {
        explanation.details.push(format!(
            "Its containers must stop by {deadline}, and its node must then confirm that they have stopped."
        ));
    }

    let finalizers = pod.finalizers();
    if !finalizers.is_empty() {
        explanation
            .details
            .push(sentence("It remains until these finalizers are removed", &finalizers.join(", ")));
    }
}

/// Describes the containers that have or had a problem, causes before their consequences. Adds hints for them.
fn container_problems(pod: &Pod, explanation: &mut Explanation) -> Vec<String> {
    let init = pod.status().init_container_statuses.iter().flatten().map(|status| ("Init container", status));
    let regular = pod.status().container_statuses.iter().flatten().map(|status| ("Container", status));

    let mut problems = Vec::new();
    for (kind, status) in init.chain(regular) {
        let name = &status.name;
        let waiting = status.state.as_ref().and_then(|state| state.waiting.as_ref());
        let ended = status.state.as_ref().and_then(|state| state.terminated.as_ref());
        let last = status.last_state.as_ref().and_then(|state| state.terminated.as_ref());

        let mut problem = if let Some(waiting) = waiting {
            let reason = waiting.reason.as_deref().unwrap_or_default();
            if reason == "PodInitializing" && !problems.is_empty() {
                continue;
            }
            let start = format!("{kind} {name} is waiting{}", in_parentheses(reason));
            sentence(&start, waiting.message.as_deref().unwrap_or_default())
        } else if let Some(failed) = ended.filter(|run| run.exit_code != 0) {
            sentence(
                &format!("{kind} {name} {}", exit(failed)),
                failed.message.as_deref().unwrap_or_default(),
            )
        } else if is_running(status) && !status.ready {
            let keeps_running = |spec: &Container| spec.name == *name && is_sidecar(spec);
            if kind == "Container" || pod.spec().init_containers.iter().flatten().any(keeps_running) {
                let probe = if status.started == Some(false) { "startup" } else { "readiness" };
                format!("{kind} {name} has not passed its {probe} probe.")
            } else {
                format!("{kind} {name} has not finished.")
            }
        } else if let Some(ended) = ended
            && kind == "Container"
            && pod.spec().restart_policy.as_deref() == Some("Always")
        {
            format!("{kind} {name} {}.", exit(ended))
        } else if is_running(status) && last.is_some() && pod.is_ready() {
            format!("{kind} {name} was restarted.")
        } else {
            continue;
        };
        if let Some(last) = last {
            let restarts = counted(status.restart_count, "restart");
            problem.push_str(&format!(" Its previous run {}, and it has had {restarts}.", exit(last)));
        }

        if ended.into_iter().chain(last).any(|run| run.reason.as_deref() == Some("OOMKilled")) {
            explanation.hints.push(format!("Container {name} ran out of memory; raise its memory limit."));
        } else if ended.is_some() || last.is_some() || is_running(status) {
            let Explanation { namespace, pod, hints, .. } = &mut *explanation;
            let previous = if is_running(status) && last.is_some() { " --previous" } else { "" };
            hints.push(format!("Read the log with `kubectl logs -n {namespace} {pod} -c {name}{previous}`."));
        }
        problems.push(problem);
    }
    problems
}

fn exit(run: &ContainerStateTerminated) -> String {
    format!("exited with code {}{}", run.exit_code, in_parentheses(run.reason.as_deref().unwrap_or_default()))
}

fn in_parentheses(reason: &str) -> String {
    if reason.is_empty() { String::new() } else { format!(" ({reason})") }
}
