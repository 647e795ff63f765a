//! Pods that have a node but whose containers do not start.
//!
//! After the queue's `startTimeout`, their group is evicted and the job pauses. A slow image pull looks like one that
//! hangs, so it gets twice the time in each attempt. After several attempts, the job is held.

use super::bound::Members;
use super::groups::Groups;
use super::jobs::Job;
use super::queues::Block;
use super::{parse_time, span};
use orlop_apimachinery::Object;
use orlop_apimachinery::json::{items, text};
use orlop_apimachinery::protocol::planner::Time;
use orlop_batch::{JobPhase, reason};
use serde_json::Value;
use std::sync::Arc;

const MAX_DOUBLINGS: u32 = 6;

/// Why a bound pod does not run.
#[derive(PartialEq, Eq)]
pub(super) struct NotStarted {
    /// When it was bound, or its last init container succeeded, plus the last run of a container that must restart.
    since: Time,
    /// Whether its node reports an error.
    has_error: bool,
    message: String,
}

impl NotStarted {
    pub(super) fn of(pod: &Object, bound: Time) -> Option<Self> {
        pod.written("status.phase").filter(|phase| phase == "\"Pending\"")?;
        let status = pod.value_at("status");
        let containers =
            || items(&status["initContainerStatuses"]).chain(items(&status["containerStatuses"]));
        let in_state = |state| containers().filter(move |it| it["state"].get::<&str>(state).is_some());

        let is_failing = |container: &&Value| {
            !matches!(
                text(&container["state"]["waiting"]["reason"]),
                "" | "ContainerCreating" | "PodInitializing"
            )
        };
        let failing = containers().find(is_failing);
        if failing.is_none() && is_initializing(pod, &status) {
            return None;
        }

        let name = pod.name();
        let probed = in_state("running").find(|it| it["started"] == false);
        let mut message = match failing.or(probed).or(in_state("waiting").next()) {
            Some(container) if container["state"]["running"].is_object() => {
                format!(
                    "The container {} of the pod {name:?} has not passed its startup probe.",
                    container["name"]
                )
            }
            Some(container) => {
                let waiting = &container["state"]["waiting"];
                let cause = format!("{}: {}", text(&waiting["reason"]), text(&waiting["message"]));
                let cause = cause.trim_end_matches([':', ' ', '.']);
                format!("The container {} of the pod {name:?} has not started: {cause}.", container["name"])
            }
            None => format!("The pod {name:?} has not started: its node has not reported any container."),
        };
        super::pass::clip(&mut message);

        let succeeded = containers().map(|it| &it["state"]["terminated"]).filter(|it| it["exitCode"] == 0);
        let since = succeeded.filter_map(|it| parse_time(text(&it["finishedAt"]))).fold(bound, Time::max);

        // One failure after a long run is not a timeout. Only the last run is excused, so a crash loop still is one.
        let excused = containers().filter_map(interrupted_run_time).fold(0, Time::max);
        Some(Self { since: since + excused, has_error: failing.is_some(), message })
    }

    /// Returns when the pod must have started, after its job has had some timeouts.
    pub(super) fn deadline(&self, timeout: Time, earlier_timeouts: u32) -> Time {
        let doublings = if self.has_error { 0 } else { earlier_timeouts };
        self.since + (timeout << doublings.min(MAX_DOUBLINGS))
    }

    /// Returns the message of the eviction.
    pub(super) fn timeout_message(&self, now: Time) -> Arc<str> {
        format!("The job gave up its nodes after {}. {}", span(now - self.since), self.message).into()
    }
}

/// Whether an init container runs. A sidecar does not count, because it also runs while the pod is stuck.
fn is_initializing(pod: &Object, status: &Value) -> bool {
    let specs = pod.value_at("spec.initContainers");
    let is_sidecar =
        |name: &Value| items(&specs).any(|it| it["name"] == *name && it["restartPolicy"] == "Always");

    items(&status["initContainerStatuses"])
        .any(|it| it["state"]["running"].is_object() && !is_sidecar(&it["name"]))
}

/// Returns how long a container last ran, unless it has succeeded.
fn interrupted_run_time(container: &Value) -> Option<Time> {
    let run = match container["state"].get("terminated") {
        Some(run) if run["exitCode"] == 0 => return None,
        Some(run) => run,
        None => &container["lastState"]["terminated"],
    };

    // A container that could not be started can have 1970 as its start.
    let started = parse_time(text(&run["startedAt"])).filter(|time| *time > 0)?;
    Some(parse_time(text(&run["finishedAt"]))? - started)
}

/// Returns which container of a job has not started, preferring one with an error.
pub(super) fn not_started(job: &Job, groups: &Groups, members: &Members) -> Option<Block> {
    let running =
        job.grouping.groups().iter().filter_map(|id| groups.get(*id)).filter(|group| group.is_running());
    let pods = running.flat_map(|group| group.members.values()).filter_map(|uid| members.get(uid));
    let first = pods.filter_map(|member| member.not_started.as_ref()).min_by_key(|it| !it.has_error)?;
    Some(Block {
        phase: JobPhase::Running,
        reason: reason::CONTAINERS_NOT_STARTED,
        message: first.message.clone(),
    })
}
