//! Keeps all masters on one revision of a plugin.
//!
//! Only the leader changes the agreed revision, and only by a decision: failing to load it is none. The other masters
//! stage the same spec, and hold the result until the status names it. Embedded modules are not held, because masters of
//! different releases have different ones.

use super::PluginManager;
use super::entry::{Entry, Rejected};
use super::observed::{Observed, Peer};
use super::report::{PluginStatus, State};
use super::revisions::ROLLED_BACK;
use super::stage::Stage;
use crate::scope::Scope;
use crate::set::ActivePlugin;
use orlop_client::Delta;
use std::sync::Arc;

/// Why the leader has activated a revision.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    /// The spec requests it.
    Update,
    /// The same, and the previous revision is unusable.
    Replacement,
    /// The previous revision has failed.
    Rollback,
}

impl PluginManager {
    /// Records the change of an object. It takes effect on admission at once, even while the manager is busy.
    pub(super) fn observe(&self, delta: &Delta) {
        let Some(object) = delta.latest() else { return };
        match delta.new.as_deref().map(Observed::parse) {
            Some(Ok(observed)) => {
                drop(self.observed.lock().insert(object.name().to_owned(), Arc::new(observed)))
            }
            Some(Err(error)) => tracing::error!(plugin = object.name(), %error, "cannot parse the Plugin"),
            None => drop(self.observed.lock().remove(object.name())),
        }
        self.enforce();
    }

    pub(super) fn peers<'a>(&self, observed: &'a Observed) -> Vec<Peer<'a>> {
        observed.peers(&self.identity, &self.masters().others())
    }

    /// Copies the latest observation into the entry. Returns whether there is one for the entry's object.
    pub(super) fn refresh(&self, name: &str, entry: &mut Entry) -> bool {
        let observed = self.observed.lock().get(name).cloned();
        let Some(observed) = observed.filter(|observed| observed.uid == entry.uid) else { return false };
        entry.observed = observed;
        entry.apply_proven();

        // A leader is ahead of the status. A new leader starts from its predecessor's decisions.
        let leads = self.leadership.leads_for(entry.kind());
        if !(leads && entry.leads) {
            entry.adopt_status();
        }
        if !leads {
            entry.decision = None;
        }
        entry.leads = leads;
        true
    }

    /// Activates a staged revision, or holds it until the leader has activated it.
    pub(super) fn offer(&self, name: &str, plugin: Arc<ActivePlugin>) {
        let is_agreed = self.with_entry(name, |entry| entry.is_agreed(&plugin));
        if is_agreed || plugin.builtin || self.leads_for(plugin.manifest().kind) {
            return self.activate(name, plugin);
        }

        self.with_entry(name, |entry| {
            let message = "waiting for the leader to activate the revision".to_owned();
            entry.standing = PluginStatus { message, stage: Stage::Warm, ..PluginStatus::default() };
            entry.candidate = None;
            entry.held = Some(plugin);
        });
        self.publish();
    }

    /// Records this master's decision if it leads, and otherwise applies the leader's. Revisions must be numbered first.
    pub(super) fn agree(&self, name: &str) {
        let released = {
            let mut entries = self.entries.lock();
            let Some(entry) = entries.get_mut(name) else { return };
            if !self.refresh(name, entry) {
                return;
            }
            let is_due = entry.held.as_ref().is_some_and(|held| entry.leads || entry.is_agreed(held));
            entry.held.take_if(|_| is_due)
        };
        if let Some(plugin) = released {
            self.activate(name, plugin);
        }

        self.with_entry(name, |entry| {
            if entry.leads && !entry.orphan {
                self.decide(entry);
            }
            if entry.decision.is_none() && !entry.is_behind() {
                entry.standby.take_if(|standby| standby.number() != entry.fallback);
            }
        });
    }

    fn decide(&self, entry: &mut Entry) {
        // One master's plugin policy does not stop a plugin that the others allow.
        let number = entry.agreed.number();
        let is_banned = entry.is_withdrawn()
            && self.peers(&entry.observed).iter().all(|peer| peer.running(number).is_none());
        if is_banned || entry.standing.state == State::Disabled && entry.is_settled() {
            entry.agreed.history.push(0);
            entry.agreed.digest.clear();
            entry.agreed.scope = None;
        }

        let Some(active) = entry.active.clone().filter(|active| active.number() > 0) else { return };
        let decision = entry.decision.take();
        if decision.is_some() {
            // Rollbacks wait for the decision to be recorded.
            self.changed.notify_one();
        }

        if !entry.is_agreed(&active) {
            let Some(decision) = decision.or_else(|| entry.implied_decision(&active)) else { return };
            entry.record_decision(decision, active.number());
        }
        entry.agreed.digest = active.digest().to_string();
        entry.agreed.scope = Scope::from_plugin(&active);
    }
}

impl Entry {
    pub(super) fn is_agreed(&self, plugin: &ActivePlugin) -> bool {
        plugin.number() > 0 && plugin.number() == self.agreed.number()
    }

    /// Whether the cluster has an active revision that this master does not run.
    pub(super) fn is_behind(&self) -> bool {
        let is_own_build = self.observed.wants_builtin && self.standing.state == State::Active;
        let is_current = |active: &Arc<ActivePlugin>| {
            self.is_agreed(active) || self.decision.is_some() || active.builtin && is_own_build
        };
        self.agreed.number() > 0
            && self.standing.state != State::Disabled
            && !self.active.as_ref().is_some_and(is_current)
    }

    /// Whether this master has finished staging the current spec, with any result.
    pub(super) fn is_settled(&self) -> bool {
        self.seen && self.staging.is_none() && self.generation == self.observed.generation
    }

    /// Takes over the leader's decisions, so that they survive if this master becomes the leader.
    fn adopt_status(&mut self) {
        self.agreed = self.observed.agreed.clone();
        self.fallback = self.observed.standby;
        if !self.is_settled() || self.candidate.is_some() {
            return;
        }

        let is_tried_again = self.observed.is_current && self.observed.has_candidate;
        if let Some(message) = &self.observed.rolled_back {
            self.standing.state = State::RolledBack;
            self.standing.reason = ROLLED_BACK;
            self.standing.message.clone_from(message);
            self.held = None;
            self.retry = None;
        } else if is_tried_again && self.standing.state == State::RolledBack && self.retry.is_none() {
            self.again();
        }
    }

    /// The decision for a revision that became active before this master led, or before it had read the object.
    fn implied_decision(&self, active: &ActivePlugin) -> Option<Decision> {
        let is_requested = self.is_settled() && self.standing.state == State::Active;
        // After an upgrade, the previous embedded module no longer exists.
        let decision = if active.builtin { Decision::Replacement } else { Decision::Update };
        (is_requested || self.agreed.number() == 0).then_some(decision)
    }

    fn record_decision(&mut self, decision: Decision, number: u64) {
        let is_pinned = self.observed.pinned == Some(number);
        let history = &mut self.agreed.history;
        match decision {
            _ if is_pinned => history.return_to(number),
            Decision::Update => history.push(number),
            Decision::Replacement | Decision::Rollback => history.replace(number),
        }

        // A cause outside the plugin must not unwind its whole history, so an automatic rollback goes one step.
        self.fallback = if decision == Decision::Rollback { 0 } else { history.previous_number() };

        if let Some(left) = self.standby.take_if(|left| is_pinned && left.number() != self.fallback) {
            self.rejected = Some(Rejected {
                facts: left.facts.clone(),
                number: left.number(),
                stage: ROLLED_BACK,
                message: format!("rolled back to revision {number}"),
            });
        }
    }
}
