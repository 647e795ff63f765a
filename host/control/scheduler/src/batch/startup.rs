//! Pods that have a node but whose containers do not start.
//!
//! After the queue's `startTimeout`, their group is evicted and the job pauses. A slow image pull looks like one that
//! hangs, so it gets twice the time in each attempt. After several attempts, the job is held.

use super::bound::Members;
use super::groups::Groups;
use super::jobs::Job;
use super::queues::Block;
use super::span;
use crate::pod::life::{ContainerStatus, PodLife, Waiting};
use orlop_apimachinery::Object;
use orlop_apimachinery::protocol::planner::Time;
use orlop_batch::{JobPhase, reason};
use serde_json::json;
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
        // Most updates are of running pods, which need not be parsed.
        pod.written("status.phase").filter(|phase| phase == "\"Pending\"")?;
        let life = PodLife::of(pod)?;
        let containers = || life.status.init_container_statuses.iter().chain(&life.status.container_statuses);

        let is_error = |waiting: &Waiting| {
            !matches!(waiting.reason.as_str(), "" | "ContainerCreating" | "PodInitializing")
        };
        let failing = containers().find(|it| it.state.waiting.as_ref().is_some_and(is_error));
        if failing.is_none() && is_initializing(&life) {
            return None;
        }

        let name = pod.name();
        let probed = containers().find(|it| it.state.running.is_some() && it.started == Some(false));
        let waiting = containers().find(|it| it.state.waiting.is_some());
        let mut message = match failing.or(probed).or(waiting).map(|it| (json!(it.name), &it.state)) {
            Some((container, state)) if state.running.is_some() => {
                format!("The container {container} of the pod {name:?} has not passed its startup probe.")
            }
            Some((container, state)) => {
                let cause = state.waiting.as_ref().map(|it| format!("{}: {}", it.reason, it.message));
                let cause = cause.as_deref().unwrap_or_default().trim_end_matches([':', ' ', '.']);
                format!("The container {container} of the pod {name:?} has not started: {cause}.")
            }
            None => format!("The pod {name:?} has not started: its node has not reported any container."),
        };
        super::pass::clip(&mut message);

        let succeeded = life.status.terminated().filter(|exit| exit.exit_code == Some(0));
        let since = succeeded.filter_map(|exit| exit.finished_at.parse()).fold(bound, Time::max);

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
fn is_initializing(pod: &PodLife) -> bool {
    let is_sidecar = |name: &str| {
        pod.spec
            .init_containers
            .iter()
            .any(|it| it.name == name && it.restart_policy.as_deref() == Some("Always"))
    };
    pod.status.init_container_statuses.iter().any(|it| it.state.running.is_some() && !is_sidecar(&it.name))
}

/// Returns how long a container last ran, unless it has succeeded.
fn interrupted_run_time(container: &ContainerStatus) -> Option<Time> {
    let run = match &container.state.terminated {
        Some(run) if run.exit_code == Some(0) => return None,
        Some(run) => run,
        None => container.last_state.terminated.as_ref()?,
    };

    // A container that could not be started can have 1970 as its start.
    let started = run.started_at.parse().filter(|time| *time > 0)?;
    Some(run.finished_at.parse()? - started)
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
