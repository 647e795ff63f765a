//! The batch queue. [`Batch`] owns the life of a job, from its submission until its record expires.
//!
//! A queued pod never enters the scheduling queue. It gets a node only through a planner's plan. What the batch queue
//! cannot do alone, it returns as a value for the engine to route.

mod admission;
mod attempt;
mod bound;
mod check;
mod commit;
mod deleted_claims;
mod dependencies;
mod effects;
mod ended;
mod feed;
mod gpu_types;
mod grouping;
mod groups;
mod job_events;
mod job_status;
mod jobs;
mod ledger;
mod lifecycle;
mod limits;
mod member;
mod members;

mod pass;
mod planning;
mod pod_events;
mod queues;
mod quotas;
mod records;
mod reservations;
mod reserved;
mod resources;
mod search;
mod shared_claims;
mod startup;
mod state;
mod status;
mod stopping;
mod summary;
#[cfg(test)]
mod tests;

mod what_if;
mod workload;

pub use crate::action::Publication;
pub(crate) use commit::Command;
pub use ledger::record_name;
use orlop_types::resources::{
    ADVANCE_RESERVATIONS, BATCH_QUEUES, JOBS, PODS, QUEUE_USAGES, QUEUED_JOBS, RESOURCE_QUOTAS,
};
pub(crate) use planning::PassLimit;
pub(crate) use stopping::{Aborted, Stop};

use crate::action::Action;
use crate::framework::EventSet;
use crate::framework::planner::{PassRecord, Planner, Role};
use crate::placement::{Placer, State};

use jiff::Timestamp;

use orlop_apimachinery::protocol::planner::Time;
use orlop_apimachinery::{Gvr, Object};
use orlop_batch::{JobPhase, JobStatus, reason};
use orlop_polling::backoff;
use planning::Planning;
use state::Jobs;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The end of a group that has no time limit.
const NEVER: Time = Time::MAX;
/// The beginning of a reservation that waits for groups without a time limit. It is later than every deadline.
const UNKNOWN: Time = NEVER - 1;
const SECOND: Time = 1000;

/// Returns one second, doubled for each of the earlier `retries`, and at most `max`.
fn retry_delay(retries: u32, max: Time) -> Time {
    let delay = backoff::delay(Duration::from_secs(1), Duration::from_millis(max.unsigned_abs()), retries);
    delay.as_millis().try_into().unwrap_or(max)
}

/// The kinds of objects that the batch queue reads, in the order in which a new leader must receive them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BatchKind {
    /// BatchQueue
    Queue,
    /// AdvanceReservation
    Reservation,
    /// QueueUsage
    Usage,
    /// QueuedJob
    Job,
    /// ResourceQuota
    Quota,
    /// A Job of `batch/v1`.
    Workload,
    /// A queued pod that has succeeded or failed.
    EndedPod,
}

impl BatchKind {
    /// All kinds.
    pub const ALL: [Self; 7] =
        [Self::Queue, Self::Reservation, Self::Usage, Self::Job, Self::Quota, Self::Workload, Self::EndedPod];

    /// Its resource.
    #[must_use]
    pub fn gvr(self) -> &'static Gvr {
        match self {
            Self::Queue => &BATCH_QUEUES,
            Self::Reservation => &ADVANCE_RESERVATIONS,
            Self::Usage => &QUEUE_USAGES,
            Self::Job => &QUEUED_JOBS,
            Self::Quota => &RESOURCE_QUOTAS,
            Self::Workload => &JOBS,
            Self::EndedPod => &PODS,
        }
    }
}

/// See the module.
#[derive(Default)]
pub struct Batch {
    jobs: Jobs,
    planning: Planning,
    /// An instant and its calendar time.
    clock: Option<(Instant, Time)>,
    /// Whether stored queues and usage have yet to arrive. Queued pods are left alone until then.
    is_loading: bool,
    /// Whether a round of publications is in progress.
    is_publishing: bool,
    is_disabled: bool,
}

impl Batch {
    /// Sets the calendar time of an instant, in milliseconds since 1970. Without it, the first instant is 1970.
    pub const fn set_clock(&mut self, now: Instant, unix_millis: i64) {
        self.clock = Some((now, unix_millis));
    }

    /// Installs or removes a planner. Running groups and reservations stay.
    pub fn set_planner(&mut self, role: Role, planner: Option<Box<dyn Planner>>) {
        self.planning.set_planner(&mut self.jobs, role, planner);
    }

    /// Records that an object of the batch queue was added, updated or deleted. Stored objects must precede the pods.
    pub fn object(
        &mut self,
        kind: BatchKind,
        namespace: &str,
        name: &str,
        object: Option<&Object>,
        now: Instant,
    ) {
        let time = self.time(now);
        self.jobs.object(kind, (namespace.into(), name.into()), object, time);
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
        self.jobs.planner_failure.as_deref()
    }

    /// Returns the status that a QueuedJob should have.
    #[must_use]
    pub(crate) fn job_status(&self, placer: &Placer, namespace: &str, name: &str) -> Option<JobStatus> {
        self.jobs.status_sources().job_status(&(namespace.into(), name.into()), placer.table(), |uid| {
            placer.pods().get(uid)?.slot()
        })
    }

    /// Makes the engine request [`Action::Publish`], and leave queued pods alone until
    /// [`Engine::batch_loaded`](crate::Engine::batch_loaded).
    pub fn enable_publishing(&mut self) {
        self.jobs.effects.outbox.enable();
        self.is_loading = true;
    }

    /// Makes the batch queue ignore all pods, because their labels and annotations cannot be trusted.
    pub(crate) const fn disable(&mut self) {
        self.is_disabled = true;
        // Its objects never arrive.
        self.is_loading = true;
    }

    /// Handles the end of an [`Action::Publish`].
    pub fn published(&mut self, failed: Vec<Publication>) {
        self.is_publishing = false;
        failed.into_iter().for_each(|publication| self.jobs.publication_failed(publication));
    }

    /// Returns the usage that is not stored yet, for a scheduler that stops.
    pub fn final_usage(&mut self, now: Instant) -> Vec<Publication> {
        let time = self.time(now);
        if self.is_loading { Vec::new() } else { self.jobs.usage_publications(true, time) }
    }

    /// Limits the real time that the host spends on one pass. The engine then depends on a clock.
    pub(crate) const fn limit_passes(&mut self, limit: PassLimit) {
        self.planning.limit = Some(limit);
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
    fn time(&mut self, now: Instant) -> Time {
        let (instant, time) = *self.clock.get_or_insert((now, 0));
        let millis = |span: Duration| Time::try_from(span.as_millis()).unwrap_or(Time::MAX);
        time + millis(now.saturating_duration_since(instant)) - millis(instant.saturating_duration_since(now))
    }

    /// Returns when the batch queue next has work.
    pub(crate) fn next_wakeup(&self, placer: &Placer) -> Option<Instant> {
        let (instant, time) = self.clock.filter(|_| !self.is_loading)?;
        let round = self.jobs.effects.outbox.next_round(&self.jobs.ledger).filter(|_| !self.is_publishing);
        let stale = self.jobs.is_stale().then_some(time);
        let pass = self.planning.next_pass(&self.jobs, placer);

        let at = [self.jobs.next_timer(), pass, round, stale].into_iter().flatten().min()?;
        instant.checked_add(Duration::from_millis(at.saturating_sub(time).try_into().unwrap_or(0)))
    }

    /// Forms groups from the changes so far. Returns `false` while the stored objects are still loading.
    pub(crate) fn refresh(&mut self, now: Instant) -> bool {
        if !self.is_loading {
            let time = self.time(now);
            self.jobs.refresh(time);
        }
        !self.is_loading
    }

    /// Takes in the effects of expired timers, and returns whether the planner should make a pass.
    pub(crate) fn prepare_pass(&mut self, placer: &Placer, now: Instant) -> bool {
        let time = self.time(now);
        self.jobs.refresh(time);
        self.planning.next_pass(&self.jobs, placer).is_some_and(|at| at <= time)
    }

    /// Announces released reservations to other pods, and requests the writes that are due.
    pub(crate) fn announce(&mut self, placer: &mut Placer, now: Instant) {
        if std::mem::take(&mut self.jobs.groups.holds.has_released) {
            // This is no news for the planner.
            let is_current = self.planning.mark == placer.events().mark();
            placer.events_mut().note(EventSet::POD_DELETE);
            self.planning.mark += u64::from(is_current);
        }

        if !self.is_publishing
            && let Some(at) = self.jobs.effects.outbox.next_round(&self.jobs.ledger)
        {
            let time = self.time(now);
            if at <= time {
                self.publish(placer, time);
            }
        }
    }

    /// Requests a round of writes, and tells the waiting pods of its jobs why they wait.
    fn publish(&mut self, placer: &mut Placer, time: Time) {
        let publications = self.jobs.round(placer, time);
        for publication in &publications {
            let Publication::Job { key, status: Some(status), .. } = publication else { continue };
            let queue = &status.queue;
            let job = &key.1;
            let is_stable = status.phase != JobPhase::Waiting && status.phase != JobPhase::Running;
            let message: Arc<str> = match is_stable {
                true => status.message.as_str().into(),
                false => {
                    format!("The pod waits in the queue {queue:?}. `kubectl get queuedjob {job}` shows why.")
                        .into()
                }
            };

            // Autoscalers add nodes for unschedulable pods.
            for (uid, needs_nodes) in self.jobs.status_sources().waiting_members(key) {
                if placer.pods().get(&uid).is_some_and(|pod| pod.state == State::Waiting && !pod.has_gates) {
                    placer.status().condition(
                        &uid,
                        if needs_nodes { "Unschedulable" } else { reason::QUEUED },
                        message.clone(),
                    );
                }
            }
        }

        if !publications.is_empty() {
            self.is_publishing = true;
            placer.request(Action::Publish(publications));
        }
    }

    /// Must be called after a node changed.
    pub(crate) fn node_changed(&mut self, events: EventSet) {
        if events.intersects(EventSet::NODE_ADD.or(EventSet::NODE_DELETE).or(EventSet::NODE_LABELS)) {
            self.jobs.reservations.nodes_changed();
            self.planning.domains.clear();
            self.planning.are_labels_changed = true;
        }
    }

    /// Must be called when a pod without a queue gets or leaves a node.
    pub(crate) const fn capacity_changed(&mut self) {
        self.planning.revision += 1;
    }

    /// Must be called when the profiles or the devices have changed. It causes a pass.
    pub(crate) const fn replan(&mut self) {
        self.capacity_changed();
        self.jobs.effects.is_changed = true;
    }
}

/// Parses an RFC 3339 time.
fn parse_time(text: &str) -> Option<Time> {
    text.parse::<Timestamp>().ok().map(Timestamp::as_millisecond)
}

fn millis(span: orlop_batch::Span) -> Time {
    span.0.cast_signed()
}

fn span(time: Time) -> orlop_batch::Span {
    orlop_batch::Span(time.max(0).cast_unsigned())
}
