//! Rolls back an active revision that keeps failing or is too slow on any master. Only the leader decides that.

use super::agreement::Decision;
use super::{Action, Context, Job, Lifecycle, Rejected, Reuse};
use crate::manager::observed::RollbackCause;
use crate::manager::report::{PluginStatus, State};
use crate::manager::revisions::ROLLED_BACK;
use crate::manager::stage::Source;
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::object::PluginSpec;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The delay before a failed search for a fallback is retried.
const SEARCH_RETRY: Duration = Duration::from_secs(30);
/// The time limit of a search for a fallback.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct Rollback {
    /// Why the active revision does not work on this master.
    pub(super) cause: Option<RollbackCause>,
    pub(super) search: Option<Search>,
    /// No new search starts before this time.
    not_before: Option<Instant>,
}

/// The staging of a replacement for the active revision, or for none.
pub(super) struct Search {
    serial: u64,
    failed: Option<Arc<ActivePlugin>>,
}

impl Rollback {
    pub(super) fn is_searching(&self, serial: u64) -> bool {
        self.search.as_ref().is_some_and(|search| search.serial == serial)
    }

    pub(super) fn is_pausing(&self, now: Instant) -> bool {
        self.not_before.is_some_and(|until| until > now)
    }

    pub(super) fn cancel_search(&mut self) {
        self.search = None;
        self.not_before = None;
    }
}

impl Lifecycle {
    /// Returns whether a rollback begins. A standby takes over immediately. Otherwise the last good recorded revision, or the
    /// built-in plugin of that name, takes over once it is staged.
    pub(super) fn contain(&mut self, cx: &Context<'_>) -> bool {
        // The fallback is not known until the activation has been recorded.
        let Some(failed) = self.active().filter(|_| self.agreement.decision.is_none()).cloned() else {
            return false;
        };
        let leads = cx.role.leads_for(self.kind());
        if leads && self.rollback.is_pausing(cx.now) {
            return false;
        }

        self.rollback.cause = self.local_cause(&failed);
        if !leads || self.is_behind() || self.rollback_cause(cx).is_none() {
            return false;
        }

        match self.revisions.standby.clone().filter(|standby| !standby.health.report().open) {
            Some(plugin) => {
                self.actions.push(Action::Authorize { plugin, purpose: Reuse::Rollback { failed } })
            }
            None => self.search_fallback(Some(failed), cx),
        }
        true
    }

    fn local_cause(&self, active: &ActivePlugin) -> Option<RollbackCause> {
        if let Some(violation) = self.violation() {
            let message = format!("{} was too slow: {violation}", active.digest());
            return Some(RollbackCause { too_slow: true, message });
        }
        if !active.health.take_tripped() && !active.health.is_open() {
            return None;
        }

        let report = active.health.report();
        let last = report.last.map(|(_, message)| message).unwrap_or_default();
        let message = format!("{} failed {} times, last: {last}", active.digest(), report.failures);
        Some(RollbackCause { too_slow: false, message })
    }

    /// Why the active revision must be rolled back, according to this master or another live one.
    fn rollback_cause(&self, cx: &Context<'_>) -> Option<RollbackCause> {
        if self.rollback.cause.is_some() || !self.is_called_on_followers() {
            return self.rollback.cause.clone();
        }

        cx.peers(&self.agreement.observed).iter().filter(|peer| peer.is_live).find_map(|peer| {
            let report = peer.running(self.agreement.agreed.number())?;
            let cause = report
                .rollback_cause
                .as_ref()
                .filter(|_| report.observed_generation == self.object.generation)?;
            Some(RollbackCause { message: format!("{} (on master {})", cause.message, peer.name), ..*cause })
        })
    }

    /// Starts staging a replacement for `failed`. The known fallback is remembered until that finishes.
    pub(super) fn search_fallback(&mut self, failed: Option<Arc<ActivePlugin>>, cx: &Context<'_>) {
        let mut sources = Vec::new();
        if let Some(failed) = &failed {
            let standby = self.revisions.standby.as_ref().map_or(0, |standby| standby.number());
            let mut numbers = vec![standby, self.agreement.fallback];
            numbers.dedup();
            numbers.retain(|number| *number > 0 && *number != failed.number());
            sources.extend(numbers.into_iter().map(Source::Record));
        }
        if self.object.has_builtin && failed.as_ref().is_none_or(|failed| !failed.builtin) {
            sources.push(Source::spec(PluginSpec::builtin(&self.object.name)));
        }

        let serial = cx.factory.next_serial();
        self.rollback.search = Some(Search { serial, failed });
        self.rollback.not_before = Some(cx.now + SEARCH_TIMEOUT);
        self.actions.push(Action::Stage(Job {
            serial,
            sources,
            progress: Arc::default(),
            is_awaited: false,
        }));
    }

    /// The audit after a change of the policy does not see a revision that is still being staged.
    pub(super) fn restart_search(&mut self, cx: &Context<'_>) {
        if let Some(Search { failed, .. }) = self.rollback.search.take() {
            self.search_fallback(failed, cx);
        }
    }

    pub(super) fn finish_search(&mut self, found: Option<ActivePlugin>, cx: &Context<'_>) {
        let Some(Search { failed, .. }) = self.rollback.search.take() else { return };
        if failed.as_ref().map(Arc::as_ptr) != self.active().map(Arc::as_ptr) {
            return;
        }

        match found {
            Some(plugin) => self.fall_back(failed.as_deref(), plugin, cx),
            None => self.rollback.not_before = Some(cx.now + SEARCH_RETRY),
        }
    }

    /// Activates an earlier revision in place of `failed`.
    pub(super) fn fall_back(&mut self, failed: Option<&ActivePlugin>, to: ActivePlugin, cx: &Context<'_>) {
        tracing::warn!(plugin = self.object.name, to = %to.digest(), "rolled the plugin back to another revision");
        match failed.filter(|_| !self.revisions.is_orphan) {
            Some(failed) => self.note_rollback(failed, &to, cx),
            None => self.status.message.push_str("; the built-in plugin is active instead"),
        }

        self.set_active(Arc::new(to));
        self.revisions.standby = None;
        self.agreement.fallback = 0;

        // The candidate was compared with the failed revision.
        if self.revisions.candidate.take().is_some() {
            self.request.repeat(cx.now);
        }
        if self.status.state == State::RolledBack {
            self.actions.push(Action::CountRollback(ROLLED_BACK));
        }
        self.actions.push(Action::Wake);
    }

    fn note_rollback(&mut self, failed: &ActivePlugin, to: &ActivePlugin, cx: &Context<'_>) {
        let cause = self.rollback_cause(cx);
        let reason = if cause.as_ref().is_some_and(|cause| cause.too_slow) { "TooSlow" } else { ROLLED_BACK };
        let cause =
            cause.map_or_else(|| format!("{} failed repeatedly", failed.digest()), |cause| cause.message);

        self.status = PluginStatus::rolled_back(failed, to, reason, &cause);
        self.status.failures =
            self.status.failures.saturating_add(self.failures_elsewhere(failed.number(), cx));
        self.agreement.decision = Some(Decision::Rollback);
        self.revisions.rejected = Some(Rejected::new(failed, ROLLED_BACK, self.status.message.clone()));
    }
}
