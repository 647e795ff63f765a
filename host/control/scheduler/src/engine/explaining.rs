//! Records decisions, and answers queries about pods without side effects.

use super::{Engine, State};
use crate::decisions::{Decision, Decisions, ExplainError, Question, Verdicts};
use crate::pod::Uid;
use crate::profile::Failed;
use crate::table::Slot;
use serde_json::Value;
use std::time::Instant;

impl Engine {
    /// Records decisions in this log once it is enabled.
    pub fn explain_to(&mut self, decisions: Decisions) {
        self.decisions = decisions;
    }

    /// Must be called right after node selection for a pod of class `id`, even if no node was found.
    pub(super) fn note(
        &self,
        uid: &Uid,
        (at, id): (usize, u32),
        picked: &Result<Option<Slot>, Failed>,
        now: Instant,
    ) {
        if !self.decisions.are_kept() {
            return;
        }
        let (Some(profile), Some(pod)) = (self.profiles.get(at), self.pods.get(uid)) else { return };
        let (node, verdicts) = match picked {
            Ok(slot) => {
                (slot.and_then(|s| self.table.name(s).cloned()), profile.sample(id, *slot, &self.table))
            }
            Err(_) => (None, Verdicts::default()),
        };
        let profile = pod.scheduler.clone();
        self.decisions.note(
            uid,
            Decision { id: rand::random(), at: now, profile, node, verdicts, attempts: 1, message: None },
        );
    }

    /// Evaluates a pod against the current cluster as if it were unscheduled. Nominated pods are ignored.
    ///
    /// # Errors
    /// See [`ExplainError`].
    pub fn answer(&mut self, question: &Question, now: Instant) -> Result<Verdicts, ExplainError> {
        let object = self.pods.get(question.uid.as_str()).ok_or(ExplainError::UnknownPod)?.object.clone();
        let mut facts = self.facts(&object);
        if let Some(spec) = facts.value.get_mut("spec").and_then(Value::as_object_mut) {
            spec.remove("nodeName");
        }
        let Self { profiles, table, pods, .. } = self;
        let pod = pods.get(question.uid.as_str()).ok_or(ExplainError::UnknownPod)?;
        let Some(profile) = profiles.iter_mut().find(|profile| profile.name() == facts.scheduler) else {
            return Err(ExplainError::UnknownProfile(facts.scheduler.to_string()));
        };
        let def = profile.define(&facts.value);
        let id = profile.open(&def);
        // Remove the pod so that it does not conflict with itself. Skip a deleted node, whose slot would be freed.
        let own = match pod.state {
            State::Assumed(slot) | State::Bound(slot) => table.is_live(slot).then_some(slot),
            State::Foreign | State::Waiting => None,
        };
        own.inspect(|slot| table.remove_pod(*slot, &pod.footprint));
        let answer = profile.evaluate(id, table, now).and_then(|()| profile.answer(id, question, table, now));
        own.inspect(|slot| table.add_pod_at(*slot, &pod.footprint));
        answer.map_err(ExplainError::Plugin)
    }
}
