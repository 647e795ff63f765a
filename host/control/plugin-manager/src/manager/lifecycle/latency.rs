//! Compares the latency of the active revision with the object's budget.

use super::Lifecycle;
use orlop_plugin::Kind;
use orlop_plugin_set::latency::Snapshot;
use orlop_plugin_set::rollout::MIN_SAMPLES;

/// The number of consecutive failed checks at which an active revision counts as too slow.
const MAX_SLOW_CHECKS: u32 = 3;

pub(super) struct LatencyWatch {
    /// The process-local revision.
    revision: u64,
    /// The histogram at the last check.
    judged: Snapshot,
    /// The number of consecutive failed checks.
    late: u32,
    /// The budget violation, once too many checks have failed.
    violation: Option<String>,
}

impl Lifecycle {
    /// Checks the active revision's latency since the last check, once there are enough samples.
    pub(in crate::manager) fn check_latency(&mut self) {
        let Some(active) = self.revisions.active.as_ref().filter(|_| self.object.rollout.has_deadline())
        else {
            self.latency = None;
            return;
        };
        let now = active.health.latency.snapshot();
        match self.latency.as_mut().filter(|watch| watch.revision == active.revision) {
            None => {
                let revision = active.revision;
                self.latency = Some(LatencyWatch { revision, judged: now, late: 0, violation: None });
            }
            Some(watch) => {
                let since = now.since(&watch.judged);
                if since.count() < MIN_SAMPLES {
                    return;
                }
                let mut violation = self.object.rollout.is_late(since.quantile(0.99));
                if violation.is_some() && active.manifest().kind == Kind::Admission {
                    // Clients choose how slow their requests are, and must not be able to roll a policy back.
                    active.health.request_baseline();
                    let fastest = now.quantile(0.0);
                    violation = violation.filter(|_| self.object.rollout.is_late(fastest).is_some());
                }
                watch.judged = now;
                watch.late = if violation.is_some() { watch.late + 1 } else { 0 };
                watch.violation = violation.filter(|_| watch.late >= MAX_SLOW_CHECKS);
            }
        }
    }

    /// Why the active revision is too slow.
    pub(in crate::manager) fn violation(&self) -> Option<&str> {
        let active = self.active()?;
        self.latency.as_ref().filter(|watch| watch.revision == active.revision)?.violation.as_deref()
    }
}
