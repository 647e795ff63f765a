//! Notes decisions, and answers questions about pods without deciding anything.

use super::{Engine, State};
use crate::decisions::{Decision, Decisions, Question, Verdicts};
use crate::pod::Uid;
use crate::profile::Failed;
use crate::table::Slot;
use serde_json::Value;
use std::time::Instant;

impl Engine {
    /// Writes decisions into this book, as soon as that keeps any.
    pub fn explain_to(&mut self, decisions: Decisions) {
        self.decisions = decisions;
    }

    /// To be called as soon as a node, or none, was picked for a pod of the class `id`.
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

    /// What the plugins say now of a pod, as if it had no node. Pods that are nominated for a node do not count.
    ///
    /// # Errors
    /// Why there is no answer, for the user.
    pub fn answer(&mut self, question: &Question, now: Instant) -> Result<Verdicts, String> {
        let unknown = || "the scheduler does not know the pod: it has ended, or is very new".to_owned();
        let object = self.pods.get(question.uid.as_str()).ok_or_else(unknown)?.object.clone();
        let mut facts = self.facts(&object);
        if let Some(spec) = facts.value.get_mut("spec").and_then(Value::as_object_mut) {
            spec.remove("nodeName");
        }
        let Self { profiles, table, pods, .. } = self;
        let pod = pods.get(question.uid.as_str()).ok_or_else(unknown)?;
        let Some(profile) = profiles.iter_mut().find(|profile| profile.name() == facts.scheduler) else {
            return Err(format!(
                "the pod is for the scheduler {:?}, which is no profile here",
                facts.scheduler
            ));
        };
        let def = profile.define(&facts.value);
        let id = profile.open(&def);
        // It must not stand in its own way. The slot of a node that is gone would be given away meanwhile.
        let own = match pod.state {
            State::Assumed(slot) | State::Bound(slot) => table.is_live(slot).then_some(slot),
            State::Foreign | State::Waiting => None,
        };
        own.inspect(|slot| table.remove_pod(*slot, &pod.footprint));
        let answer = profile.evaluate(id, table, now).and_then(|()| profile.answer(id, question, table, now));
        own.inspect(|slot| table.add_pod_at(*slot, &pod.footprint));
        answer.map_err(|failed| failed.message)
    }
}
