//! What a master does about plugins for which another one speaks: what that one decided, as the object's status says.

use super::entry::Entry;
use super::report::{self, Standing, State};
use super::{PluginManager, Session};
use crate::comparison::{Candidate, Mode};
use crate::policy::admission::{IGNORES_FAILURES, is_on_by_default};
use crate::set::{ActivePlugin, FailurePolicy};
use orlop_apimachinery::Object;
use orlop_plugin::Kind;
use std::sync::Arc;

/// What became of a candidate elsewhere.
pub(super) enum Verdict {
    /// It is tried on.
    Wait,
    /// It has a share now.
    Canary,
    /// It decides.
    Active,
    /// It was given up, for this reason.
    GivenUp(String),
}

/// Reads what the master that speaks for a plugin did with a candidate.
pub(super) fn verdict(object: &Object, candidate: &Candidate) -> Verdict {
    let number = candidate.plugin.number();
    if number == 0 {
        return Verdict::Wait;
    }
    if report::revisions(object).0 == number {
        return Verdict::Active;
    }
    if let Some(message) = report::rolled_back(object) {
        return Verdict::GivenUp(message);
    }
    let is_tried = report::number(object, "candidateRevision") == number;
    let is_canary = report::said(object, "state") == State::Canary.as_str();
    if is_tried && is_canary && candidate.mode == Mode::Shadow { Verdict::Canary } else { Verdict::Wait }
}

impl PluginManager {
    /// The standing of a plugin, and whether this master tells users of it.
    pub(super) fn standing(&self, name: &str, entry: &Entry) -> Standing {
        let speaks = self.speaker.speaks_for(entry.kind());
        let mut standing = Standing { speaks, ..entry.standing_now(&self.discovery) };
        if entry.kind() == Some(Kind::Scheduler) {
            let in_force = self.profiles.lock();
            standing.tell_profiles(in_force.profiles.get(&standing.plugin));
            if let Some(reasons) = in_force.uncalled.get(&standing.plugin) {
                standing.tell_uncalled(&reasons.join("; "));
            }
        }
        if let Some(active) = entry.active.as_ref().filter(|_| entry.kind() == Some(Kind::Admission)) {
            let policy = self.policy.borrow();
            if let Some(why) = policy.why_uncalled(active.name(), active.builtin) {
                standing.tell_uncalled(&format!("it is not called: {why}"));
            }
        }
        if self.stager.names.carried_of_kind(Kind::Admission).any(|carried| carried == name) {
            standing.weakened = self.weakened(entry, &standing);
        }
        standing
    }

    /// Why a built-in admission plugin that is on by default does not protect the cluster.
    fn weakened(&self, entry: &Entry, standing: &Standing) -> Option<String> {
        if !is_on_by_default(&standing.plugin) {
            return None;
        }
        let Some(active) = &entry.active else {
            return (standing.state == report::State::Disabled).then(|| "spec.enabled is false".to_owned());
        };
        let selection = active.facts.spec.selection().unwrap_or_default();
        let why = self.policy.borrow().why_uncalled(active.name(), true);
        why.or((active.failure_policy == FailurePolicy::Ignore).then_some(IGNORES_FAILURES))
            .or((!selection.is_everything()).then_some("a selector hides requests from it"))
            .map(str::to_owned)
    }

    /// Whether this master tells users of what concerns this kind of plugin.
    pub(crate) fn speaks_for(&self, kind: Kind) -> bool {
        self.speaker.speaks_for(Some(kind))
    }

    /// Leaves revisions from which the master that speaks for them went back to an earlier one.
    pub(super) fn follow_speaker(self: &Arc<Self>, session: &mut Session) {
        let followed: Vec<(String, Arc<ActivePlugin>)> = {
            let entries = self.entries.lock();
            let idle =
                entries.iter().filter(|(_, e)| e.falling.is_none() && !self.speaker.speaks_for(e.kind()));
            idle.filter_map(|(name, e)| Some((name.clone(), e.active.clone()?))).collect()
        };
        for (name, active) in followed {
            let Some(object) = session.cache.get("", &name) else { continue };
            let (number, _) = report::revisions(&object);
            let is_left = active.number() > 0 && number > 0 && number != active.number();
            if is_left && report::rolled_back(&object).is_some() {
                self.with_entry(&name, |entry| entry.fallback = number);
                self.look_for_fallback(session, &name, Some(active));
            }
        }
    }
}
