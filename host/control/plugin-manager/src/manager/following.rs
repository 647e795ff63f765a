//! Follows the leader's decisions, as recorded in the status, for plugins that another master leads.

use super::PluginManager;
use super::entry::Entry;
use super::report::{self, PluginStatus, State};
use crate::comparison::{Candidate, Mode};
use crate::policy::admission::{IGNORES_FAILURES, is_on_by_default};
use crate::set::FailurePolicy;
use orlop_apimachinery::Object;
use orlop_plugin::Kind;

/// The leader's decision about a candidate.
pub(super) enum Verdict {
    /// The trial continues.
    Wait,
    /// The candidate is now a canary.
    Canary,
    /// The candidate is now active.
    Active,
    /// The candidate was abandoned for this reason.
    Abandoned(String),
}

/// Reads the leader's decision about a candidate from the object.
pub(super) fn verdict(object: &Object, candidate: &Candidate) -> Verdict {
    let number = candidate.plugin.number();
    if number == 0 {
        return Verdict::Wait;
    }
    if report::revisions(object).0 == number {
        return Verdict::Active;
    }
    if let Some(message) = report::rolled_back(object) {
        return Verdict::Abandoned(message);
    }
    let is_tried = report::number(object, "candidateRevision") == number;
    let is_canary = report::said(object, "state") == State::Canary.as_str();
    if is_tried && is_canary && candidate.mode == Mode::Shadow { Verdict::Canary } else { Verdict::Wait }
}

impl PluginManager {
    /// Returns a plugin's status, including whether this master is the one to report it.
    pub(super) fn standing(&self, name: &str, entry: &Entry) -> PluginStatus {
        let leads = entry.leads && self.leadership.leads_for(entry.kind());
        let mut standing = PluginStatus { leads, ..entry.current_status(&self.stager.discovery) };
        if entry.kind() == Some(Kind::Scheduler) {
            let effective_config = self.profiles.lock();
            standing.note_profiles(effective_config.profiles.get(&standing.plugin));
            if let Some(reasons) = effective_config.uncalled.get(&standing.plugin) {
                standing.note_uncalled(&reasons.join("; "));
            }
        }
        if entry.kind() == Some(Kind::Planner)
            || self.stager.names.embedded_of_kind(Kind::Planner).any(|embedded| embedded == name)
        {
            let set = self.sets.borrow().clone();
            if let Some(explanation) = set.planners.explain(name, &set) {
                standing.message = format!("{}; {explanation}", standing.message);
            }
        }
        if let Some(active) = entry.active.as_ref().filter(|_| entry.kind() == Some(Kind::Admission)) {
            let policy = self.policy.borrow();
            if let Some(reason) = policy.why_uncalled(active.name(), active.builtin) {
                standing.note_uncalled(&format!("the plugin is not called: {reason}"));
            }
        }
        if self.stager.names.embedded_of_kind(Kind::Admission).any(|embedded| embedded == name) {
            standing.weakened = self.weakened(entry, &standing);
        }
        self.summarize(entry, &mut standing);
        self.note_registration(entry, &mut standing);
        standing
    }

    /// Why a built-in admission plugin that is on by default does not protect the cluster.
    fn weakened(&self, entry: &Entry, standing: &PluginStatus) -> Option<String> {
        if !is_on_by_default(&standing.plugin) {
            return None;
        }
        let Some(active) = &entry.active else {
            return (standing.state == report::State::Disabled).then(|| "spec.enabled is false".to_owned());
        };
        let selection = active.facts.spec.selection().unwrap_or_default();
        let reason = self.policy.borrow().why_uncalled(active.name(), true);
        reason
            .or((active.failure_policy == FailurePolicy::Ignore).then_some(IGNORES_FAILURES))
            .or(selection.is_audit_only.then_some("spec.audit.only is set"))
            .or((!selection.is_everything()).then_some("a selector hides requests from it"))
            .map(str::to_owned)
    }

    /// Whether this master reports the status of this kind of plugin.
    pub(crate) fn leads_for(&self, kind: Kind) -> bool {
        self.leadership.leads_for(Some(kind))
    }
}
