//! Finds out whether the active revision keeps failing or is too slow on any master, and searches for its replacement.

use super::agreement::Agreement;
use super::{Action, Context, Job};
use crate::manager::stage::Source;
use orlop_plugin_api::RollbackCause;
use orlop_plugin_set::ActivePlugin;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The delay before a failed search for a fallback is retried.
const SEARCH_RETRY: Duration = Duration::from_secs(30);
/// The time limit of a search for a fallback.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct Rollback {
    state: State,
    /// Why the active revision does not work on this master.
    cause: Option<RollbackCause>,
}

#[derive(Default)]
enum State {
    #[default]
    Watching,
    /// A replacement for the active revision `failed`, or for none, is being staged.
    Searching { serial: u64, failed: Option<Arc<ActivePlugin>>, until: Instant },
    /// No replacement was found.
    Pausing { until: Instant },
}

/// A search that has ended, and the revision that it was to replace.
pub(super) struct Search {
    pub(super) failed: Option<Arc<ActivePlugin>>,
}

impl Rollback {
    pub(super) const fn local_cause(&self) -> Option<&RollbackCause> {
        self.cause.as_ref()
    }

    pub(super) fn is_searching(&self, serial: u64) -> bool {
        matches!(self.state, State::Searching { serial: own, .. } if own == serial)
    }

    /// Whether no new search may start.
    pub(super) fn is_pausing(&self, now: Instant) -> bool {
        matches!(self.state, State::Searching { until, .. } | State::Pausing { until } if until > now)
    }

    /// Checks the active revision on this master. `violation` is why it is too slow.
    pub(super) fn examine(&mut self, active: &ActivePlugin, violation: Option<&str>) {
        self.cause = if let Some(violation) = violation {
            let message = format!("{} was too slow: {violation}", active.digest());
            Some(RollbackCause { too_slow: true, message })
        } else if active.health.take_tripped() || active.health.is_open() {
            let report = active.health.report();
            let last = report.last.map(|(_, message)| message).unwrap_or_default();
            let message = format!("{} failed {} times, last: {last}", active.digest(), report.failures);
            Some(RollbackCause { too_slow: false, message })
        } else {
            None
        };
    }

    /// Starts staging a replacement for `failed`.
    pub(super) fn search(
        &mut self,
        failed: Option<Arc<ActivePlugin>>,
        sources: Vec<Source>,
        cx: &Context<'_>,
    ) -> Action {
        let serial = cx.factory.next_serial();
        self.state = State::Searching { serial, failed, until: cx.now + SEARCH_TIMEOUT };
        Action::Stage(Job { serial, sources, progress: Arc::default(), is_awaited: false })
    }

    /// Ends the search in progress, and pauses until [`Self::resume`] or the next retry.
    pub(super) fn finish(&mut self, now: Instant) -> Option<Search> {
        let State::Searching { failed, .. } = &mut self.state else { return None };
        let search = Search { failed: failed.take() };
        self.state = State::Pausing { until: now + SEARCH_RETRY };
        Some(search)
    }

    /// Ends a search or a pause.
    pub(super) fn resume(&mut self) {
        self.state = State::Watching;
    }

    #[cfg(test)]
    pub(super) const fn has_found_nothing(&self) -> bool {
        matches!(self.state, State::Pausing { .. })
    }

    #[cfg(test)]
    pub(super) fn end_pause(&mut self) {
        if self.has_found_nothing() {
            self.resume();
        }
    }
}

/// Why the agreed revision must be rolled back, according to another live master that has seen `generation`.
pub(super) fn remote_cause(
    agreement: &Agreement,
    generation: i64,
    cx: &Context<'_>,
) -> Option<RollbackCause> {
    cx.peers(agreement.observed()).iter().filter(|peer| peer.is_live).find_map(|peer| {
        let report = peer.running(agreement.agreed().number())?;
        let cause = report.rollback_cause.as_ref().filter(|_| report.observed_generation == generation)?;
        Some(RollbackCause { message: format!("{} (on master {})", cause.message, peer.name), ..*cause })
    })
}
