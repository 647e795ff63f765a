//! Keeps all masters on one revision of a plugin.
//!
//! The leader records its decisions in the status. The other masters stage the same spec, and hold the result until the status
//! names it.

use super::{Action, Context, Lifecycle, Rejected};
use crate::manager::observed::{Agreed, Observed};
use crate::manager::report::State;
use crate::manager::revisions::ROLLED_BACK;
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::scope::Scope;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Agreement {
    /// The object, as it was at the last refresh.
    pub(super) observed: Arc<Observed>,
    /// Whether this master led for the plugin at that time.
    pub(super) leads: bool,
    /// The cluster's active revision.
    pub(super) agreed: Agreed,
    /// Why the leader has activated its revision, until that is recorded in `agreed`.
    pub(super) decision: Option<Decision>,
    /// The number of the `PluginRevision` to roll back to if there is no standby, as after a restart.
    pub(super) fallback: u64,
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

impl Lifecycle {
    pub(in crate::manager) const fn leads(&self) -> bool {
        self.agreement.leads
    }

    pub(in crate::manager) fn is_agreed(&self, plugin: &ActivePlugin) -> bool {
        plugin.number() > 0 && plugin.number() == self.agreement.agreed.number()
    }

    /// Whether the cluster has an active revision that this master does not run.
    pub(in crate::manager) fn is_behind(&self) -> bool {
        let Agreement { observed, agreed, decision, .. } = &self.agreement;
        let is_own_build = observed.wants_builtin && self.status.state == State::Active;
        let is_current = |active: &Arc<ActivePlugin>| {
            self.is_agreed(active) || decision.is_some() || active.builtin && is_own_build
        };
        agreed.number() > 0 && self.status.state != State::Disabled && !self.active().is_some_and(is_current)
    }

    /// Whether this master has finished staging the current spec, with any result.
    pub(super) fn is_settled(&self) -> bool {
        self.object.is_reconciled
            && !self.is_staging()
            && self.object.generation == self.agreement.observed.generation
    }

    pub(super) fn refresh(&mut self, observed: Arc<Observed>, cx: &Context<'_>) {
        self.agreement.observed = observed;
        self.apply_proven();

        // A leader is ahead of the status. A new leader starts from its predecessor's decisions.
        let leads = cx.role.leads_for(self.kind());
        if !(leads && self.agreement.leads) {
            self.adopt_status(cx);
        }
        if !leads {
            self.agreement.decision = None;
        }
        self.agreement.leads = leads;
    }

    /// Takes over the leader's decisions, so that they survive if this master becomes the leader.
    fn adopt_status(&mut self, cx: &Context<'_>) {
        let observed = self.agreement.observed.clone();
        self.agreement.agreed = observed.agreed.clone();
        self.agreement.fallback = observed.standby;
        if !self.is_settled() || self.candidate().is_some() {
            return;
        }

        let is_tried_again = observed.is_current && observed.candidate > 0;
        if let Some(message) = &observed.rolled_back {
            self.status.state = State::RolledBack;
            self.status.reason = ROLLED_BACK;
            self.status.message.clone_from(message);
            self.revisions.held = None;
            self.request.retry = None;
        } else if is_tried_again && self.status.state == State::RolledBack && !self.request.has_retry() {
            self.request.repeat(cx.now);
        }
    }

    /// Records this master's decision if it leads, and otherwise applies the leader's.
    pub(super) fn agree(&mut self, observed: Arc<Observed>, cx: &Context<'_>) {
        if observed.uid != self.object.uid {
            return;
        }
        self.refresh(observed, cx);

        let is_released =
            self.revisions.held.as_ref().is_some_and(|held| self.leads() || self.is_agreed(held));
        if let Some(plugin) = self.revisions.held.take_if(|_| is_released) {
            self.activate(plugin, cx);
        }

        // A rollout was added after this master had staged the revision, but before the leader had.
        let Observed { is_current, candidate, .. } = *self.agreement.observed;
        let is_candidate =
            |held: &mut Arc<ActivePlugin>| is_current && candidate > 0 && held.number() == candidate;
        if self.revisions.held.take_if(is_candidate).is_some() {
            self.request.repeat(cx.now);
        }

        if self.leads() && !self.revisions.is_orphan {
            self.decide(cx);
        }
        if self.agreement.decision.is_none() && !self.is_behind() {
            self.revisions.standby.take_if(|standby| standby.number() != self.agreement.fallback);
        }
    }

    fn decide(&mut self, cx: &Context<'_>) {
        // One master's plugin policy does not stop a plugin that the others allow.
        let number = self.agreement.agreed.number();
        let is_banned = self.is_withdrawn()
            && cx.peers(&self.agreement.observed).iter().all(|peer| peer.running(number).is_none());
        if is_banned || self.status.state == State::Disabled && self.is_settled() {
            let agreed = &mut self.agreement.agreed;
            agreed.history.push(0);
            agreed.digest.clear();
            agreed.scope = None;
        }

        let Some(active) = self.active().filter(|active| active.number() > 0).cloned() else { return };
        let decision = self.agreement.decision.take();
        if decision.is_some() {
            // Rollbacks wait for the decision to be recorded.
            self.actions.push(Action::Wake);
        }

        if !self.is_agreed(&active) {
            let Some(decision) = decision.or_else(|| self.implied_decision(&active)) else { return };
            self.record_decision(decision, active.number());
        }
        self.agreement.agreed.digest = active.digest().to_string();
        self.agreement.agreed.scope = Scope::from_plugin(&active);
    }

    /// The decision for a revision that became active before this master led, or before it had read the object.
    fn implied_decision(&self, active: &ActivePlugin) -> Option<Decision> {
        let is_requested = self.is_settled() && self.status.state == State::Active;
        // After an upgrade, the previous embedded module no longer exists.
        let decision = if active.builtin { Decision::Replacement } else { Decision::Update };
        (is_requested || self.agreement.agreed.number() == 0).then_some(decision)
    }

    fn record_decision(&mut self, decision: Decision, number: u64) {
        let is_pinned = self.agreement.observed.pinned == Some(number);
        let history = &mut self.agreement.agreed.history;
        match decision {
            _ if is_pinned => history.return_to(number),
            Decision::Update => history.push(number),
            Decision::Replacement | Decision::Rollback => history.replace(number),
        }

        // A cause outside the plugin must not unwind its whole history, so an automatic rollback goes one step.
        let fallback = if decision == Decision::Rollback { 0 } else { history.previous_number() };
        self.agreement.fallback = fallback;

        if let Some(left) = self.revisions.standby.take_if(|left| is_pinned && left.number() != fallback) {
            self.revisions.rejected =
                Some(Rejected::new(&left, ROLLED_BACK, format!("rolled back to revision {number}")));
        }
    }
}
