//! Explains a pod that no longer needs a scheduler, from its status.

use super::explanation::{condition, counted, sentence};
use orlop_apimachinery::json::pointer::{flag, items, number, text};
use orlop_responses::explanation::{Explanation, PodState};
use serde_json::Value;

pub(super) fn explain(pod: &Value, explanation: &mut Explanation) {
    let on_node = explanation.node.as_ref().map(|node| format!(" on node {node}")).unwrap_or_default();
    let (phase, ready) = (text(pod, "/status/phase"), condition(pod, "Ready"));
    let is_deleted = !text(pod, "/metadata/deletionTimestamp").is_empty();
    // Containers are expected to be killed at the end of a pod's life.
    let problems =
        if is_deleted || phase == "Succeeded" { Vec::new() } else { container_problems(pod, explanation) };
    let mut problems = problems.into_iter();
    if is_deleted {
        terminating(pod, &on_node, explanation);
    } else if phase == "Succeeded" {
        explanation.conclude(PodState::Succeeded, format!("The pod has completed{on_node}."));
    } else if phase == "Failed" {
        let summary = match text(pod, "/status/reason") {
            "" => followed_by(format!("The pod has failed{on_node}."), problems.next()),
            reason => {
                sentence(&format!("The pod has failed{on_node} ({reason})"), text(pod, "/status/message"))
            }
        };
        explanation.conclude(PodState::Failed, summary);
    } else if phase == "Running" && ready["status"] == "True" {
        explanation.conclude(PodState::Running, format!("The pod is running and ready{on_node}."));
    } else if phase == "Running" && items(pod, "/status/containerStatuses").any(is_running) {
        let summary = format!("The pod is running{on_node}, but is not ready.");
        let cause = problems.next().unwrap_or_else(|| match text(ready, "/message") {
            "" => "Its containers were last reported as ready, so its node may have stopped responding."
                .to_owned(),
            message => sentence("Its Ready condition reports", message),
        });
        explanation.conclude(PodState::NotReady, format!("{summary} {cause}"));
    } else {
        let summary = format!("The pod is placed{on_node}, but is not running.");
        let cause = problems.next().unwrap_or_else(|| match text(pod, "/status/message") {
            "" => "The node has not reported on its containers yet.".to_owned(),
            message => sentence("The node reports", message),
        });
        explanation.conclude(PodState::NotRunning, format!("{summary} {cause}"));
    }
    explanation.details.extend(problems);
    for (kind, start) in
        [("DisruptionTarget", "The pod is disrupted"), ("PodResizePending", "Its resize is pending")]
    {
        let found = condition(pod, kind);
        if found["status"] == "True" && found["message"] != pod["status"]["message"] {
            let start = format!("{start} ({})", text(found, "/reason"));
            explanation.details.push(sentence(&start, text(found, "/message")));
        }
    }
}

fn followed_by(first: String, second: Option<String>) -> String {
    std::iter::once(first).chain(second).collect::<Vec<_>>().join(" ")
}

fn is_running(container: &Value) -> bool {
    container["state"]["running"].is_object()
}

fn terminating(pod: &Value, on_node: &str, explanation: &mut Explanation) {
    explanation.conclude(PodState::Terminating, format!("The pod is being deleted{on_node}."));
    if number(pod, "/metadata/deletionGracePeriodSeconds") > 0 {
        let deadline = text(pod, "/metadata/deletionTimestamp");
        explanation.details.push(format!(
            "Its containers must stop by {deadline}, and its node must then confirm that they have stopped."
        ));
    }
    let finalizers: Vec<&str> = items(pod, "/metadata/finalizers").filter_map(Value::as_str).collect();
    if !finalizers.is_empty() {
        explanation
            .details
            .push(sentence("It remains until these finalizers are removed", &finalizers.join(", ")));
    }
}

/// Describes the containers that have or had a problem, causes before their consequences. Adds hints for them.
fn container_problems(pod: &Value, explanation: &mut Explanation) -> Vec<String> {
    let init = items(pod, "/status/initContainerStatuses").map(|status| ("Init container", status));
    let regular = items(pod, "/status/containerStatuses").map(|status| ("Container", status));
    let mut problems = Vec::new();
    for (kind, status) in init.chain(regular) {
        let (name, state, last) =
            (text(status, "/name"), &status["state"], &status["lastState"]["terminated"]);
        let reason = text(state, "/waiting/reason");
        let mut problem = if state["waiting"].is_object() {
            if reason == "PodInitializing" && !problems.is_empty() {
                continue;
            }
            let start = format!("{kind} {name} is waiting{}", in_parentheses(reason));
            sentence(&start, text(state, "/waiting/message"))
        } else if number(state, "/terminated/exitCode") != 0 {
            sentence(
                &format!("{kind} {name} {}", exit(&state["terminated"])),
                text(state, "/terminated/message"),
            )
        } else if is_running(status) && !flag(status, "/ready") {
            let is_sidecar = |spec: &Value| spec["name"] == name && spec["restartPolicy"] == "Always";
            if kind == "Container" || items(pod, "/spec/initContainers").any(is_sidecar) {
                let probe = if status["started"] == false { "startup" } else { "readiness" };
                format!("{kind} {name} has not passed its {probe} probe.")
            } else {
                format!("{kind} {name} has not finished.")
            }
        } else if kind == "Container"
            && state["terminated"].is_object()
            && pod["spec"]["restartPolicy"] == "Always"
        {
            format!("{kind} {name} {}.", exit(&state["terminated"]))
        } else if is_running(status) && last.is_object() && condition(pod, "Ready")["status"] == "True" {
            format!("{kind} {name} was restarted.")
        } else {
            continue;
        };
        if last.is_object() {
            let restarts = counted(number(status, "/restartCount"), "restart");
            problem.push_str(&format!(" Its previous run {}, and it has had {restarts}.", exit(last)));
        }
        if [&state["terminated"], last].into_iter().any(|run| run["reason"] == "OOMKilled") {
            explanation.hints.push(format!("Container {name} ran out of memory; raise its memory limit."));
        } else if state["terminated"].is_object() || last.is_object() || is_running(status) {
            let Explanation { namespace, pod, hints, .. } = &mut *explanation;
            let previous = if is_running(status) && last.is_object() { " --previous" } else { "" };
            hints.push(format!("Read the log with `kubectl logs -n {namespace} {pod} -c {name}{previous}`."));
        }
        problems.push(problem);
    }
    problems
}

fn exit(terminated: &Value) -> String {
    format!(
        "exited with code {}{}",
        number(terminated, "/exitCode"),
        in_parentheses(text(terminated, "/reason"))
    )
}

fn in_parentheses(reason: &str) -> String {
    if reason.is_empty() { String::new() } else { format!(" ({reason})") }
}
