//! The agreement: keeps all masters on one revision of a plugin.
//!
//! The leader records its decisions in the status. The other masters stage the same spec, and hold the result until the status
//! names it.

use super::Context;
use crate::manager::observed::{Agreed, Observed};
use orlop_plugin_api::{MasterReport, PluginState};
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::scope::Scope;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Agreement {
    state: State,
    /// The object, as it was at the last refresh.
    observed: Arc<Observed>,
    /// Whether this master led for the plugin at that time.
    leads: bool,
    /// The cluster's active revision.
    agreed: Agreed,
    /// The revisions that the status may name as active before it has caught up with this leader.
    unconfirmed: Vec<u64>,
    /// The number of the `PluginRevision` to roll back to if there is no standby, as after a restart.
    fallback: u64,
}

#[derive(Default)]
enum State {
    /// This master has nothing that `agreed` lacks.
    #[default]
    Settled,
    /// A follower has staged this revision, which the leader has not activated.
    Holding(Arc<ActivePlugin>),
    /// The leader has activated a revision for this reason, and has yet to record that in `agreed`.
    Deciding(Decision),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    /// The spec requests the revision.
    Update,
    /// The same, and the previous revision is unusable.
    Replacement,
    /// The previous revision has failed.
    Rollback,
}

/// Why a revision is no longer held.
pub(super) enum Release {
    /// The leader has activated it, or this master has become the leader.
    Activate(Arc<ActivePlugin>),
    /// A rollout was added after this master had staged the revision, but before the leader had.
    Restage,
}

impl Agreement {
    pub(super) const fn observed(&self) -> &Arc<Observed> {
        &self.observed
    }

    pub(super) const fn leads(&self) -> bool {
        self.leads
    }

    pub(super) const fn agreed(&self) -> &Agreed {
        &self.agreed
    }

    pub(super) const fn fallback(&self) -> u64 {
        self.fallback
    }

    pub(super) const fn held(&self) -> Option<&Arc<ActivePlugin>> {
        if let State::Holding(plugin) = &self.state { Some(plugin) } else { None }
    }

    pub(super) const fn is_deciding(&self) -> bool {
        matches!(self.state, State::Deciding(_))
    }

    /// Whether this master's view counts instead of the status. A leader that was cut off can learn of its successor's
    /// decision before it learns that it has lost its Lease.
    pub(super) fn overrides(&self, observed: &Observed) -> bool {
        let number = observed.agreed.number();
        self.leads && (number == self.agreed.number() || self.unconfirmed.contains(&number))
    }

    pub(super) fn is_agreed(&self, plugin: &ActivePlugin) -> bool {
        plugin.number() > 0 && plugin.number() == self.agreed.number()
    }

    /// Whether the cluster has an active revision other than `active`.
    pub(super) fn is_ahead_of(&self, active: Option<&Arc<ActivePlugin>>, verdict: &PluginState) -> bool {
        let is_own_build = self.observed.wants_builtin && *verdict == PluginState::Active;
        let is_current = |active: &Arc<ActivePlugin>| {
            self.is_agreed(active) || self.is_deciding() || active.builtin && is_own_build
        };
        self.agreed.number() > 0 && *verdict != PluginState::Disabled && !active.is_some_and(is_current)
    }

    /// The reports of the other masters, including those that have left, whose calls still count.
    pub(super) fn other_reports<'a>(&'a self, cx: &'a Context<'_>) -> impl Iterator<Item = &'a MasterReport> {
        self.observed.reports.iter().filter(|report| report.name != cx.identity)
    }

    /// Returns the number of failed calls of a revision on the other masters.
    pub(super) fn failures_elsewhere(&self, number: u64, cx: &Context<'_>) -> u64 {
        let same = self.other_reports(cx).filter(|report| report.active_revision == Some(number));
        same.fold(0, |sum, report| sum.saturating_add(report.failures))
    }

    /// Returns whether it took over the decisions in the status. A leader is ahead of the status, but a new leader starts from
    /// its predecessor's decisions.
    pub(super) fn refresh(&mut self, observed: Arc<Observed>, leads: bool) -> bool {
        let adopts = !(leads && self.overrides(&observed));
        if adopts {
            self.agreed = observed.agreed.clone();
            self.fallback = observed.standby;
        }
        if !leads || adopts && self.leads {
            self.retract();
        }
        if self.agreed.number() == observed.agreed.number() {
            self.unconfirmed.clear();
        }

        self.observed = observed;
        self.leads = leads;
        adopts
    }

    pub(super) fn hold(&mut self, plugin: Arc<ActivePlugin>) {
        self.state = State::Holding(plugin);
    }

    /// Discards the held revision. Returns whether there was one.
    pub(super) fn discard_held(&mut self) -> bool {
        let was_holding = self.held().is_some();
        if was_holding {
            self.state = State::Settled;
        }
        was_holding
    }

    pub(super) fn release(&mut self) -> Option<Release> {
        let held = self.held()?;
        let Observed { is_current, candidate, .. } = *self.observed;
        let release = if self.leads || self.is_agreed(held) {
            Release::Activate(held.clone())
        } else if is_current && candidate > 0 && held.number() == candidate {
            Release::Restage
        } else {
            return None;
        };

        self.state = State::Settled;
        Some(release)
    }

    pub(super) fn decide(&mut self, decision: Decision) {
        self.state = State::Deciding(decision);
    }

    /// Withdraws a decision that is not recorded yet.
    pub(super) fn retract(&mut self) {
        if self.is_deciding() {
            self.state = State::Settled;
        }
    }

    pub(super) const fn forget_fallback(&mut self) {
        self.fallback = 0;
    }

    /// Records that no revision is active.
    pub(super) fn record_stop(&mut self) {
        self.leave_agreed();
        self.agreed.history.push(0);
        self.agreed.digest.clear();
        self.agreed.scope = None;
    }

    /// Records the leader's active revision, which has a number. `is_requested` tells whether the current spec has resulted in
    /// it. Returns whether the cluster thereby returns to a pinned revision.
    pub(super) fn record(&mut self, active: &ActivePlugin, is_requested: bool) -> bool {
        let decision = match self.state {
            State::Deciding(decision) => Some(decision),
            // The revision became active before this master led, or before it had read the object. After an upgrade, the
            // previous embedded module no longer exists.
            _ => (is_requested || self.agreed.number() == 0).then_some(if active.builtin {
                Decision::Replacement
            } else {
                Decision::Update
            }),
        };
        self.retract();

        let number = active.number();
        let is_new = !self.is_agreed(active);
        let is_pinned = self.observed.pinned == Some(number);
        if is_new {
            let Some(decision) = decision else { return false };
            self.leave_agreed();
            let history = &mut self.agreed.history;
            match decision {
                _ if is_pinned => history.return_to(number),
                Decision::Update => history.push(number),
                Decision::Replacement | Decision::Rollback => history.replace(number),
            }

            // A cause outside the plugin must not unwind its whole history, so an automatic rollback goes one step.
            self.fallback = if decision == Decision::Rollback { 0 } else { history.previous_number() };
        }

        self.agreed.digest = active.digest().to_string();
        self.agreed.scope = Scope::from_plugin(active);
        is_new && is_pinned
    }

    fn leave_agreed(&mut self) {
        if !self.unconfirmed.contains(&self.agreed.number()) {
            self.unconfirmed.push(self.agreed.number());
        }
    }
}
