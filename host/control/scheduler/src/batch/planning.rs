//! The installed planners, when they make a pass, and how long it may take.

use super::search::Domains;
use super::state::Jobs;
use crate::framework::planner::{PassRecord, Planner, Role};
use crate::placement::Placer;
use orlop_apimachinery::protocol::planner::Time;
use orlop_devices::Selectors;
use std::time::{Duration, Instant};

const NO_PLANNER: &str = "No planner plugin is active. `orlop plugin list` shows the plugins.";

/// A planner and its failures.
pub(super) struct Installed {
    pub(super) planner: Box<dyn Planner>,
    pub(super) failures: u32,
    pub(super) retry_at: Time,
    pub(super) wake_at: Option<Time>,
}

/// See the module.
#[derive(Default)]
pub(super) struct Planning {
    /// The active planner and the shadow.
    pub(super) planners: [Option<Installed>; 2],
    /// The position of the cluster's events at the last pass.
    pub(super) mark: u64,
    /// Counts the changes that can make room for a group that could not fit.
    pub(super) revision: u64,
    pub(super) needs_pass: bool,
    /// No pass begins before this.
    pub(super) not_before: Time,
    /// How long the host may work on one pass. It is set only where real time matters.
    pub(super) limit: Option<PassLimit>,
    /// The number of passes so far.
    pub(super) passes: u64,
    pub(super) report_interval: Option<Duration>,
    pub(super) next_report: Time,
    /// Whether there was a pass since the last one with a report.
    pub(super) needs_report: bool,
    /// When the first expected start time that was published passes.
    pub(super) stale_at: Option<Time>,
    /// The last pass, if passes are kept.
    pub(super) last_pass: Option<PassRecord>,
    pub(super) keeps_passes: bool,
    pub(super) domains: Domains,
    /// Whether the labels of a node have changed since the last pass.
    pub(super) are_labels_changed: bool,
    pub(super) selectors: Selectors,
}

impl Planning {
    /// Installs or removes a planner. Running groups and reservations stay.
    pub(super) fn set_planner(&mut self, jobs: &mut Jobs, role: Role, planner: Option<Box<dyn Planner>>) {
        if role == Role::Active {
            jobs.set_planner_failure(planner.is_none().then(|| NO_PLANNER.into()));
            if planner.is_none() {
                jobs.groups.set_holds(Vec::new(), &mut jobs.effects.outbox);
            }
        }

        let installed = planner.map(|planner| Installed { planner, failures: 0, retry_at: 0, wake_at: None });
        self.planners[role as usize] = installed;
        self.needs_pass = true;
        jobs.effects.feeds[role as usize].reset();
    }

    /// Returns when the next pass is due.
    pub(super) fn next_pass(&self, jobs: &Jobs, placer: &Placer) -> Option<Time> {
        let active =
            self.planners[Role::Active as usize].as_ref().filter(|_| !jobs.groups.all().is_empty())?;
        let has_waiting = jobs.groups.has_startable();
        let is_changed =
            self.needs_pass || jobs.effects.is_changed || has_waiting && placer.events().mark() != self.mark;
        let report = if self.needs_report { Some(Time::MIN) } else { self.stale_at };
        let report = report.filter(|_| has_waiting).map(|at| at.max(self.next_report));
        let at = [is_changed.then_some(Time::MIN), active.wake_at, report].into_iter().flatten().min()?;
        Some(at.max(active.retry_at).max(self.not_before))
    }
}

/// How much real time the host may spend on one pass.
#[derive(Clone, Copy)]
pub(crate) struct PassLimit {
    pub(crate) budget: Duration,
    pub(crate) clock: fn() -> Instant,
}

/// Limits the real time of a pass. Without a limit, it reads no clock.
pub(super) struct Budget {
    limit: Option<(PassLimit, Instant)>,
    spent: Duration,
}

impl Budget {
    pub(super) fn new(limit: Option<PassLimit>) -> Self {
        Self { limit: limit.map(|limit| (limit, (limit.clock)())), spent: Duration::ZERO }
    }

    /// Counts the time since the last call, and returns how many times the limit has been spent. One call counts only as a
    /// part of it, so that one very large gang cannot keep all other groups from being tried.
    pub(super) fn count(&mut self) -> f64 {
        let Some((limit, last)) = &mut self.limit else { return 0.0 };
        let now = (limit.clock)();
        self.spent += (now - std::mem::replace(last, now)).min(limit.budget / 8);
        self.spent.div_duration_f64(limit.budget)
    }
}
