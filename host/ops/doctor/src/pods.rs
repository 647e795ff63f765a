//! Finds problems in pods, with the help of their Events. Pure.

use crate::Report;
use crate::objects::{RECENT, STUCK, age};
use crate::views::{ContainerStatus, PodHealth, PodStatus, WarningEvent};
use jiff::Timestamp;
use orlop_device_report::{Kind, Problem};
use orlop_types::pods::PodPhase;
use orlop_types::prelude::*;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The reasons of the Events that explain why a pod does not start.
const SETUP_FAILURES: [&str; 5] = [
    "FailedMount",
    "FailedAttachVolume",
    "FailedPrepareDynamicResources",
    "FailedResourceClaimCreation",
    "FailedCreatePodSandBox",
];

/// The code, cause and remedy of a pod's problem.
type Diagnosis = (&'static str, String, &'static str);

pub(crate) fn is_setup_failure(event: &WarningEvent) -> bool {
    SETUP_FAILURES.contains(&event.reason.as_str())
}

/// Returns whether a warning about a pod in the phase Running is recent, and no container has started since.
fn is_unresolved(event: &WarningEvent, status: &PodStatus, now: Timestamp) -> bool {
    let starts =
        status.container_statuses.iter().filter_map(|it| it.state.running.as_ref()?.started_at.as_ref());
    let limit = starts.map(|start| age(start.0, now)).fold(RECENT, i64::min);
    event.age(now).is_some_and(|age| age < limit)
}

/// Returns a pod's problem. `warned` is its last Event in [`SETUP_FAILURES`].
fn pod(pod: &PodHealth, warned: Option<&WarningEvent>, now: Timestamp) -> Option<Diagnosis> {
    if crate::batch::is_retained(pod, now) {
        return None;
    }

    let status = &pod.status;
    let cause = || format!("{}: {}", status.reason, status.message);
    match status.reason.as_str() {
        "Evicted" => {
            return Some((
                "pod-evicted",
                cause(),
                "give it suitable requests and limits, or give its node more capacity; then delete it",
            ));
        }
        "" | "Terminated" | "NodeShutdown" | "DeadlineExceeded" => {}
        _ if status.phase == Some(PodPhase::Failed) => {
            return Some((
                "pod-refused",
                cause(),
                "it requires something that its node does not provide: change the pod, or the node's flags",
            ));
        }
        _ => {}
    }

    if pod.deletion_timestamp().is_some_and(|deadline| age(deadline, now) > STUCK) {
        return Some((
            "pod-stuck",
            "it was deleted but is still terminating".to_owned(),
            "its node is unreachable, or a finalizer blocks it",
        ));
    }

    // A pod in a batch queue is `Unschedulable` even while it has a reservation. Its QueuedJob shows whether it is blocked.
    if pod.spec.node_name.is_none() && pod.label(orlop_batch::JOB_LABEL).is_some() {
        return None;
    }
    let unscheduled = status.conditions.condition("PodScheduled").filter(|it| it.is_false());
    if let Some(unscheduled) = unscheduled.filter(|it| it.reason != "SchedulingGated") {
        return Some((
            "pod-unschedulable",
            unscheduled.message.to_owned(),
            "add or uncordon a node that suits the pod and its volumes, or reduce its requests; if a volume's node is \
             gone, run `orlop backup restore-volumes`; if a plugin is failing, fix that first",
        ));
    }

    let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses);
    if let Some(diagnosis) = containers.find_map(container) {
        return Some(diagnosis);
    }

    // A pod that has run keeps the phase Running, even if it cannot be set up again after a reboot.
    let is_stalled = match status.phase {
        Some(PodPhase::Pending) => unscheduled.is_none(),
        Some(PodPhase::Running) => warned.is_some_and(|event| is_unresolved(event, status, now)),
        _ => false,
    };
    if !is_stalled {
        return None;
    }

    let describe = |event: &WarningEvent| format!("{}: {}", event.reason, event.message);
    match warned {
        Some(event) if matches!(event.reason.as_str(), "FailedMount" | "FailedAttachVolume") => {
            Some(("pod-volume", describe(event), "create the volume's source, or start its server or driver"))
        }
        Some(event) if event.reason == "FailedPrepareDynamicResources" => {
            let (code, remedy) = Kind::DriverDown.advice();
            Some((code, describe(event), remedy))
        }
        Some(event) if event.reason == "FailedResourceClaimCreation" => Some((
            Kind::NoClaim.advice().0,
            describe(event),
            "fix its ResourceClaimTemplate, or the ResourceQuota or policy that rejects the claim",
        )),
        Some(event) if event.reason == "FailedCreatePodSandBox" => {
            Some(("pod-not-starting", describe(event), "run `orlop doctor` on its node"))
        }
        _ if pod.spec.node_name.is_none() && age(pod.creation_timestamp()?, now) > STUCK => {
            let cause = format!("no scheduler called {} has processed it", pod.spec.scheduler_name);
            Some((
                "pod-unschedulable",
                cause,
                "`kubectl get schedulerprofiles` lists the available schedulers",
            ))
        }
        _ => None,
    }
}

/// Returns why a container keeps waiting.
fn container(status: &ContainerStatus) -> Option<Diagnosis> {
    let waiting = status.state.waiting.as_ref()?;
    let reason = waiting.reason.as_deref()?;
    let last_exit = status.last_state.terminated.as_ref().and_then(|run| run.reason.as_deref());

    let (code, remedy) = match reason {
        "ErrImagePull" | "ImagePullBackOff" | "ErrImageNeverPull" | "InvalidImageName" => (
            "pod-image",
            "check the image name, the credentials and the connection to its registry, or load it with `orlop image import`",
        ),
        "CrashLoopBackOff" if last_exit == Some("OOMKilled") => {
            ("pod-crashing", "it is killed for running out of memory: raise its limit")
        }
        "CrashLoopBackOff" => ("pod-crashing", "`kubectl logs --previous` shows its last output"),
        "CreateContainerConfigError" | "CreateContainerError" | "RunContainerError" => {
            ("pod-not-starting", "create the objects that it refers to, or fix its command")
        }
        _ => return None,
    };
    Some((code, format!("{reason}: {}", waiting.message.as_deref().unwrap_or_default()), remedy))
}

/// Groups pods with the same problem into one finding. These are warnings, because a pod can fail in a healthy cluster.
pub(crate) struct Pods<'e> {
    /// The last Event in [`SETUP_FAILURES`], by pod UID.
    warned: BTreeMap<&'e str, &'e WarningEvent>,
    now: Timestamp,
    /// By code and remedy: the first pod, its cause, and the number of pods.
    problems: BTreeMap<(&'static str, &'static str), (String, String, usize)>,
}

impl<'e> Pods<'e> {
    pub(crate) fn new(events: &'e [WarningEvent], now: Timestamp) -> Self {
        let mut failures: Vec<_> = events.iter().filter(|event| is_setup_failure(event)).collect();
        failures.sort_by_cached_key(|event| Reverse(event.age(now)));

        let warned = failures
            .into_iter()
            .map(|event| (event.involved_object.uid.as_deref().unwrap_or_default(), event))
            .collect();
        Self { warned, now, problems: BTreeMap::new() }
    }

    /// A problem with the pod's devices is the likely cause of any other, so it is reported instead.
    pub(crate) fn observe(&mut self, one: &PodHealth, of_devices: Option<&Problem>) {
        let of_devices = of_devices.map(|it| (it.code, it.cause.clone(), it.remedy));
        let warned = self.warned.get(one.uid()).copied();
        if let Some((code, cause, remedy)) = of_devices.or_else(|| pod(one, warned, self.now)) {
            let name = format!("{}/{}", one.namespace(), one.name());
            self.problems.entry((code, remedy)).or_insert((name, cause, 0)).2 += 1;
        }
    }

    pub(crate) fn add_findings(self, report: &mut Report) {
        for ((code, remedy), (first, cause, count)) in self.problems {
            let more = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
            report.warning(code, &format!("pod {first}{more}"), &cause, remedy);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::decoded;
    use serde_json::json;

    #[test]
    fn pods_with_the_same_problem_are_one_finding() {
        let pod = |name: &str, status| json!({"metadata": {"namespace": "n", "name": name}, "spec": {"nodeName": "a"}, "status": status});
        let waiting = |reason: &str| json!({"phase": "Pending", "containerStatuses": [{"state": {"waiting": {"reason": reason}}}]});
        let all = [
            pod("a", waiting("ImagePullBackOff")),
            pod("b", waiting("ErrImagePull")),
            pod("c", waiting("ContainerCreating")),
            pod("d", json!({"phase": "Failed", "reason": "Evicted"})),
            pod("e", json!({"phase": "Failed"})),
        ];
        let mut report = Report::default();
        let mut pods = Pods::new(&[], Timestamp::now());
        all.into_iter().for_each(|pod| pods.observe(&decoded(pod), None));
        pods.add_findings(&mut report);
        let found: Vec<_> = report.findings.iter().map(|it| format!("{} {}", it.code, it.subject)).collect();
        assert_eq!(found, ["pod-evicted pod n/d", "pod-image pod n/a and 1 more"]);
    }

    #[test]
    fn a_running_pod_is_reported_while_its_volume_fails() {
        let now = "2030-01-01T01:00:00Z".parse().unwrap();
        let time = |minute: u8| format!("2030-01-01T00:{minute:02}:00Z");
        let event = |reason: &str, minute| json!({"reason": reason, "involvedObject": {"uid": "u"}, "lastTimestamp": time(minute)});
        let running = |minute| json!({"running": {"startedAt": time(minute)}});
        let waiting = json!({"waiting": {"reason": "ContainerCreating"}});

        for (state, failed_at, is_reported) in [
            (waiting.clone(), 58, true),
            (waiting, 10, false),
            (running(10), 58, true),
            (running(59), 58, false),
        ] {
            let events =
                [event("FailedMount", failed_at), event("FailedCreatePodSandBox", 1), event("Unhealthy", 59)]
                    .map(decoded);
            let status = json!({"phase": "Running", "containerStatuses": [{"state": state}]});
            let mut pods = Pods::new(&events, now);
            pods.observe(
                &decoded(json!({"metadata": {"uid": "u"}, "spec": {"nodeName": "a"}, "status": status})),
                None,
            );

            let mut report = Report::default();
            pods.add_findings(&mut report);
            assert_eq!(report.has("pod-volume"), is_reported, "{state} {failed_at}");
        }
    }

    #[test]
    fn waiting_in_a_batch_queue_is_not_a_problem() {
        let unscheduled = |reason| json!([{"type": "PodScheduled", "status": "False", "reason": reason}]);
        for conditions in [unscheduled("Queued"), unscheduled("Unschedulable"), json!([])] {
            let mut waiting = json!({
                "metadata": {"creationTimestamp": "2020-01-01T00:00:00Z"},
                "status": {"phase": "Pending", "conditions": conditions},
            });
            assert!(pod(&decoded(waiting.clone()), None, Timestamp::now()).is_some());
            waiting["metadata"]["labels"] = json!({orlop_batch::JOB_LABEL: "train"});
            assert_eq!(pod(&decoded(waiting.clone()), None, Timestamp::now()), None);
        }
    }
}
