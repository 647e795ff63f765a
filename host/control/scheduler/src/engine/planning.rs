//! The batch queue's part of the engine: its inputs, its timers, and when a planner makes a pass.
//!
//! A queued pod never enters the scheduling queue. It gets a node only through a plan.

mod commit;
mod members;
mod pass;
mod placement;
mod reserved;
mod what_if;

use super::{Engine, State};
use crate::action::{Action, Termination};
use crate::batch::{BatchKind, Publication};
use crate::framework::EventSet;
use crate::planner::{PassRecord, Planner, Role};
use orlop_apimachinery::Object;
use orlop_batch::{JobPhase, JobStatus, Span, reason};
use orlop_devices::{Selector, Selectors};
use orlop_sdk::planner::{self, Time};
use std::sync::Arc;
use std::time::{Duration, Instant};

const NO_PLANNER: &str = "No planner plugin is active. `orlop plugin list` shows the plugins.";

/// A planner and its failures.
struct Installed {
    planner: Box<dyn Planner>,
    failures: u32,
    retry_at: Time,
    wake_at: Option<Time>,
}

/// See the module.
#[derive(Default)]
pub(super) struct Planning {
    /// The active planner and the shadow.
    planners: [Option<Installed>; 2],
    /// An instant and its calendar time.
    clock: Option<(Instant, Time)>,
    /// Whether stored queues and usage have yet to arrive. Queued pods are left alone until then.
    is_loading: bool,
    /// The position of the cluster's events at the last pass.
    mark: u64,
    /// Counts the changes that can make room for a group that could not fit.
    revision: u64,
    needs_pass: bool,
    /// No pass begins before this.
    not_before: Time,
    /// How long the host may work on one pass. It is set only where real time matters.
    budget: Option<Duration>,
    /// The number of passes so far.
    passes: u64,
    report_interval: Option<Duration>,
    next_report: Time,
    /// Whether there was a pass since the last one with a report.
    needs_report: bool,
    /// When the first expected start time that was published passes.
    stale_at: Option<Time>,
    /// The last pass, if passes are kept.
    last_pass: Option<PassRecord>,
    keeps_passes: bool,
    /// Whether a round of publications is in progress.
    is_publishing: bool,
    domains: placement::Domains,
    selectors: Selectors,
    /// The devices that the plan prefers for the group that is being started.
    pub(super) preferred_devices: Option<Arc<Selector>>,
}

impl Planning {
    /// Must be called when the profiles change, or a pod without a queue gets or leaves a node.
    pub(super) const fn surroundings_changed(&mut self) {
        self.revision += 1;
    }
}

impl Engine {
    /// Sets the calendar time of an instant, in milliseconds since 1970. Without it, the first instant is 1970.
    pub const fn set_clock(&mut self, now: Instant, unix_millis: i64) {
        self.planning.clock = Some((now, unix_millis));
    }

    /// Installs or removes a planner. Running groups and reservations stay.
    pub fn set_planner(&mut self, role: Role, planner: Option<Box<dyn Planner>>) {
        if role == Role::Active {
            self.batch.set_planner_failure(planner.is_none().then(|| NO_PLANNER.into()));
            if planner.is_none() {
                self.batch.set_holds(Vec::new());
            }
        }
        let installed = planner.map(|planner| Installed { planner, failures: 0, retry_at: 0, wake_at: None });
        self.planning.planners[role as usize] = installed;
        self.planning.needs_pass = true;
        self.batch.feeds[role as usize].reset();
    }

    /// Records that an object of the batch queue was added, updated or deleted. Stored objects must precede the pods.
    pub fn batch_object(
        &mut self,
        kind: BatchKind,
        namespace: &str,
        name: &str,
        object: Option<&Object>,
        now: Instant,
    ) {
        let time = self.time(now);
        self.batch.object(kind, (namespace.into(), name.into()), object, time);
    }

    /// Sets how often a pass may ask the planner for statuses. The default is a second.
    pub const fn set_report_interval(&mut self, interval: Duration) {
        self.planning.report_interval = Some(interval);
    }

    /// Makes [`Self::last_pass`] available.
    pub const fn keep_passes(&mut self) {
        self.planning.keeps_passes = true;
    }

    /// Returns what the active planner decided last.
    #[must_use]
    pub const fn last_pass(&self) -> Option<&PassRecord> {
        self.planning.last_pass.as_ref()
    }

    /// Returns why the last pass failed.
    #[must_use]
    pub fn planner_failure(&self) -> Option<&str> {
        self.batch.planner_failure()
    }

    /// Returns the status that a QueuedJob should have.
    #[must_use]
    pub fn job_status(&self, namespace: &str, name: &str) -> Option<JobStatus> {
        self.batch.job_status(&(namespace.into(), name.into()), &self.table, |uid| self.pods.get(uid)?.slot())
    }

    /// Makes the engine request [`Action::Publish`], and leave queued pods alone until [`Self::batch_loaded`].
    pub fn publish_batch(&mut self) {
        self.batch.enable_publications();
        self.planning.is_loading = true;
    }

    /// Handles the end of an [`Action::Publish`].
    pub fn published(&mut self, failed: Vec<Publication>) {
        self.planning.is_publishing = false;
        failed.into_iter().for_each(|publication| self.batch.publication_failed(publication));
    }

    /// Returns the usage that is not stored yet, for a scheduler that stops.
    pub fn final_usage(&mut self, now: Instant) -> Vec<Publication> {
        let time = self.time(now);
        if self.planning.is_loading { Vec::new() } else { self.batch.usage_publications(true, time) }
    }

    /// Limits the real time that the host spends on one pass. The engine then depends on a clock.
    pub(crate) const fn limit_passes(&mut self, budget: Duration) {
        self.planning.budget = Some(budget);
    }

    /// The number of passes so far.
    #[must_use]
    pub const fn passes(&self) -> u64 {
        self.planning.passes
    }

    /// Begins no pass before this time, so that other pods get their turn and changes accumulate.
    pub(crate) fn delay_pass(&mut self, until: Instant) {
        self.planning.not_before = self.time(until);
    }

    /// Returns the calendar time.
    pub(super) fn time(&mut self, now: Instant) -> Time {
        let (instant, time) = *self.planning.clock.get_or_insert((now, 0));
        let millis = |span: Duration| Time::try_from(span.as_millis()).unwrap_or(Time::MAX);
        time + millis(now.saturating_duration_since(instant)) - millis(instant.saturating_duration_since(now))
    }

    /// Returns when the batch queue next has work.
    pub(super) fn batch_wakeup(&self) -> Option<Instant> {
        let (instant, time) = self.planning.clock.filter(|_| !self.planning.is_loading)?;
        let round = self.batch.next_round().filter(|_| !self.planning.is_publishing);
        let stale = self.batch.is_stale().then_some(time);
        let at = [self.batch.next_timer(), self.next_pass(), round, stale].into_iter().flatten().min()?;
        instant.checked_add(Duration::from_millis(at.saturating_sub(time).try_into().unwrap_or(0)))
    }

    /// Returns when the next pass is due.
    fn next_pass(&self) -> Option<Time> {
        let planning = &self.planning;
        let active =
            planning.planners[Role::Active as usize].as_ref().filter(|_| !self.batch.groups.is_empty())?;
        let has_waiting = self.batch.startable > 0;
        let is_changed =
            planning.needs_pass || self.batch.is_changed || has_waiting && self.hints.mark() != planning.mark;
        let report = if planning.needs_report { Some(Time::MIN) } else { planning.stale_at };
        let report = report.filter(|_| has_waiting).map(|at| at.max(planning.next_report));
        let at = [is_changed.then_some(Time::MIN), active.wake_at, report].into_iter().flatten().min()?;
        Some(at.max(active.retry_at).max(planning.not_before))
    }

    /// Does what is due in the batch queue. Returns whether there was a pass.
    pub(super) fn plan(&mut self, now: Instant) -> bool {
        if self.planning.is_loading {
            return false;
        }
        let time = self.time(now);
        self.batch.refresh(time);
        while let Some(id) = self.batch.next_expired(time) {
            self.group_timer(id, now);
        }
        self.batch.refresh(time);
        let is_due = self.next_pass().is_some_and(|at| at <= time);
        if is_due {
            self.pass(now);
        }
        if std::mem::take(&mut self.batch.has_released) {
            // This is no news for the planner.
            let is_current = self.planning.mark == self.hints.mark();
            self.hints.note(EventSet::POD_DELETE);
            self.planning.mark += u64::from(is_current);
        }
        if !self.planning.is_publishing && self.batch.next_round().is_some_and(|at| at <= time) {
            self.publish(time);
        }
        is_due
    }

    fn group_timer(&mut self, id: planner::GroupId, now: Instant) {
        let Some(group) = self.batch.groups.get(&id) else { return };
        match (group.completes, group.stop.clone()) {
            (_, Some((cause, message))) => self.terminate(id, &cause, &message, now),
            (Some(_), None) if self.batch.planner_failure().is_some() => {
                let time = self.time(now);
                self.batch.extend_completion(id, time);
            }
            (Some(gang), None) => {
                let message = "The gang lost pods, and their replacements could not start within a minute.";
                self.terminate(gang, &Termination::Requeued, &message.into(), now);
            }
            (None, None) => {
                let limit = Span(group.time_limit.unwrap_or(0).cast_unsigned());
                let message = format!("The time limit of {limit} was exceeded.");
                self.terminate(id, &Termination::TimeLimit { job: None }, &message.into(), now);
            }
        }
    }

    /// Requests a round of writes, and tells the waiting pods of its jobs why they wait.
    fn publish(&mut self, time: Time) {
        let Self { batch, table, pods, .. } = self;
        let publications = batch.round(table, |uid| pods.get(uid)?.slot(), time);
        for publication in &publications {
            let Publication::Job { key, status: Some(status), .. } = publication else { continue };
            let (queue, job) = (&status.queue, &key.1);
            let is_stable = status.phase != JobPhase::Waiting && status.phase != JobPhase::Running;
            let message: Arc<str> = match is_stable {
                true => status.message.as_str().into(),
                false => {
                    format!("The pod waits in the queue {queue:?}. `kubectl get queuedjob {job}` shows why.")
                        .into()
                }
            };
            // Autoscalers add nodes for unschedulable pods.
            for (uid, needs_nodes) in self.batch.waiting_members(key) {
                if self.pods.get(&uid).is_some_and(|pod| pod.state == State::Waiting && !pod.has_gates) {
                    self.condition(
                        &uid,
                        if needs_nodes { "Unschedulable" } else { reason::QUEUED },
                        message.clone(),
                    );
                }
            }
        }
        if !publications.is_empty() {
            self.planning.is_publishing = true;
            self.actions.push(Action::Publish(publications));
        }
    }

    /// Must be called after a node changed.
    pub(super) fn node_changed(&mut self, events: EventSet) {
        if events.intersects(EventSet::NODE_ADD.or(EventSet::NODE_DELETE).or(EventSet::NODE_LABELS)) {
            self.batch.reservations.nodes_changed();
            self.planning.domains.clear();
        }
    }
}
