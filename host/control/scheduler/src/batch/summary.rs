//! What a job has done so far. It outlives the job's pods and Jobs, and becomes the status of the finished job.

use super::ended::EndedPod;
use super::resources::Resources;
use super::status::{MAX_NODES, timestamp};
use super::workload::Workload;
use orlop_apimachinery::protocol::planner::{Amounts, HOUR, Time};
use orlop_batch::{Hours, JobStatus, Outcome, Quantities};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

type Workloads = BTreeMap<Arc<str>, Workload>;

/// Returns the outcome of a job whose parts have these.
fn worst(outcomes: impl IntoIterator<Item = Option<Outcome>>) -> Option<Outcome> {
    outcomes.into_iter().flatten().max_by_key(|outcome| match outcome {
        Outcome::Succeeded => 0,
        Outcome::Cancelled => 1,
        Outcome::Failed => 2,
        Outcome::TimedOut => 3,
    })
}

/// The exit of a container that failed. The greatest is reported.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Exit {
    /// Whether the pod failed by itself. One that was stopped from outside must not hide the cause of a failure.
    pub(super) is_own: bool,
    pub(super) time: Time,
    pub(super) code: i32,
}

#[derive(Clone, Copy, Default)]
struct PodCounts {
    succeeded: u32,
    failed: u32,
}

/// See the module.
#[derive(Default)]
pub(super) struct Summary {
    pub(super) submitted: Option<Time>,
    started: Option<Time>,
    pub(super) time_limit: Option<Time>,
    nodes: BTreeSet<String>,
    bound_pods: usize,
    /// The requests of the bound pods, and the most that they have been.
    allocated: Amounts,
    peak: Amounts,
    /// The requests that were last published.
    pub(super) requests: Quantities,
    hours: Hours,
    /// The restart count of its Job. The exits of earlier attempts are not reported.
    restart_count: u32,
    exit: Option<Exit>,
    /// The ended pods that this leader has seen.
    seen: PodCounts,
    /// The highest counts that its Jobs or an earlier leader have reported.
    reported: PodCounts,
    /// The outcome of the ended pods, which counts only in a job without Jobs.
    of_pods: Option<Outcome>,
    of_deleted_workloads: Option<Outcome>,
}

impl Summary {
    pub(super) fn restore(status: &JobStatus) -> Self {
        Self {
            submitted: status.submit_time.map(|time| time.as_millisecond()),
            started: status.start_time.map(|time| time.as_millisecond()),
            time_limit: status.time_limit.map(super::millis),
            nodes: status.nodes.iter().filter(|_| status.start_time.is_some()).cloned().collect(),
            requests: status.requests.clone(),
            hours: status.hours.iter().filter_map(|(name, it)| Some((name.clone(), it.as_f64()?))).collect(),
            exit: status.exit_code.map(|code| Exit { is_own: true, time: 0, code }),
            reported: PodCounts {
                succeeded: status.succeeded_pods.unwrap_or(0),
                failed: status.failed_pods.unwrap_or(0),
            },
            ..Self::default()
        }
    }

    pub(super) fn submit(&mut self, time: Time) {
        self.submitted = Some(self.submitted.map_or(time, |known| known.min(time)));
    }

    pub(super) fn workload_added(&mut self, created: Time) {
        self.submit(created);
        // A JobSet restarts by replacing its Jobs.
        self.of_deleted_workloads = None;
    }

    pub(super) fn workload_removed(&mut self, outcome: Outcome) {
        self.of_deleted_workloads = worst([self.of_deleted_workloads, Some(outcome)]);
    }

    pub(super) fn count_workloads(&mut self, workloads: &Workloads) {
        let sum = |count: fn(&Workload) -> u32| workloads.values().map(count).fold(0, u32::saturating_add);
        self.reported.succeeded = self.reported.succeeded.max(sum(|it| it.succeeded));
        self.reported.failed = self.reported.failed.max(sum(|it| it.failed));
    }

    /// Forgets how the pods of earlier attempts have ended.
    pub(super) fn begin_attempt(&mut self, restart_count: u32) {
        if restart_count > self.restart_count {
            self.restart_count = restart_count;
            self.exit = None;
            self.seen = PodCounts::default();
        }
    }

    /// Forgets the previous run, if it is over.
    pub(super) fn restart_if_idle(&mut self) {
        if self.bound_pods == 0 && !self.peak.is_zero() {
            self.started = None;
            self.nodes.clear();
            self.of_pods = None;
        }
    }

    pub(super) fn pod_bound(&mut self, requests: &Amounts, node: &str, time: Time) {
        self.allocate(requests);
        self.ran_on(node, time);
    }

    pub(super) fn allocate(&mut self, requests: &Amounts) {
        self.bound_pods += 1;
        self.allocated += requests;
        self.peak.raise_to(&self.allocated);
    }

    pub(super) fn ran_on(&mut self, node: &str, since: Time) {
        self.started = Some(self.started.map_or(since, |known| known.min(since)));
        if self.nodes.len() < MAX_NODES && !node.is_empty() {
            self.nodes.insert(node.to_owned());
        }
    }

    /// Charges a pod that has left its node.
    pub(super) fn pod_left(&mut self, requests: &Amounts, duration: Time, resources: &Resources) {
        self.bound_pods = self.bound_pods.saturating_sub(1);
        self.allocated -= requests;
        add_hours(&mut self.hours, requests, duration, resources);
    }

    /// Accounts for pods that ended under an earlier leader, which may or may not have stored their hours.
    pub(super) fn raise_hours(&mut self, hours: Hours) {
        for (name, hours) in hours {
            let known = self.hours.entry(name).or_default();
            *known = known.max(hours);
        }
    }

    pub(super) fn pod_ended(&mut self, pod: &EndedPod) {
        if pod.requests_requeue || pod.restart_count.is_some_and(|count| count < self.restart_count) {
            return;
        }

        self.add_outcome(pod.outcome);
        self.exit = self.exit.max(pod.exit);
        match pod.outcome {
            Outcome::Succeeded => self.seen.succeeded += 1,
            Outcome::Failed | Outcome::TimedOut => self.seen.failed += 1,
            Outcome::Cancelled => {}
        }
    }

    pub(super) fn add_outcome(&mut self, outcome: Outcome) {
        self.of_pods = worst([self.of_pods, Some(outcome)]);
    }

    /// Returns the outcome of a job that is over. `was_stopped` means that the queue took its last nodes.
    pub(super) fn outcome(&self, workloads: &Workloads, was_stopped: bool) -> Outcome {
        let of_workloads = worst(workloads.values().map(|it| it.outcome).chain([self.of_deleted_workloads]));
        let of_pods = worst([self.of_pods, was_stopped.then_some(Outcome::Failed)]);
        of_workloads.or(of_pods).unwrap_or(Outcome::Cancelled)
    }

    /// Fills in the fields about pods that have ended.
    pub(super) fn describe_ended(&self, status: &mut JobStatus) {
        let shown = |count: u32| (count > 0 || status.outcome.is_some()).then_some(count);
        status.succeeded_pods = shown(self.seen.succeeded.max(self.reported.succeeded));
        status.failed_pods = shown(self.seen.failed.max(self.reported.failed));

        let is_success = status.outcome == Some(Outcome::Succeeded);
        status.exit_code = if is_success { Some(0) } else { self.exit.map(|exit| exit.code) };
        let rounded = |hours: f64| (hours * 1e6).round() / 1e6;
        status.hours = self.hours.iter().map(|(name, it)| (name.clone(), rounded(*it).into())).collect();
    }

    /// Fills in the fields about the last run, once that is over.
    pub(super) fn describe_run(&self, status: &mut JobStatus, resources: &Resources) {
        status.start_time = self.started.and_then(timestamp);
        status.time_limit = self.time_limit.map(super::span);
        status.nodes = self.nodes.iter().cloned().collect();
        status.requests =
            if self.peak.is_zero() { self.requests.clone() } else { resources.quantities(&self.peak) };
    }
}

pub(super) fn add_hours(hours: &mut Hours, requests: &Amounts, duration: Time, resources: &Resources) {
    let elapsed = duration.max(0) as f64 / HOUR as f64;
    let by_resource: Vec<f64> = requests.0.iter().map(|amount| *amount as f64 * elapsed).collect();

    for (name, added) in resources.hours(&by_resource) {
        *hours.entry(name).or_default() += added;
    }
}
