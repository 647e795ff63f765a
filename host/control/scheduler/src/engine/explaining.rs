//! Records decisions, and answers queries about pods without side effects.

mod diagnosis;

use super::pods::GATED;
use super::{Engine, State};
use crate::decisions::{
    Answer, Decision, Decisions, ExplainError, Nomination, Question, SchedulingState, Verdicts, truncated,
};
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

    /// Answers a query about a pod. It changes no placement and requests no action.
    pub fn answer(&mut self, question: &Question, now: Instant) -> Answer {
        let state = self.scheduling_state(&question.uid.as_str().into(), now);
        Answer { state, verdicts: (question.limit > 0).then(|| self.replay(question, now)) }
    }

    fn scheduling_state(&mut self, uid: &Uid, now: Instant) -> SchedulingState {
        let Some(pod) = self.pods.get(uid) else { return SchedulingState::Unknown };
        match pod.state {
            State::Foreign => SchedulingState::Ignored,
            State::Assumed(slot) | State::Bound(slot) => {
                let node = self.table.name(slot).map(ToString::to_string).unwrap_or_default();
                match self.waits(uid, now) {
                    waits if waits.is_empty() => SchedulingState::Bound { node },
                    waits => SchedulingState::Waiting { node, waits },
                }
            }
            State::Waiting => {
                if let Some(message) = pod.has_gates.then_some(GATED).or(pod.gated.as_deref()) {
                    return SchedulingState::Gated { message: truncated(message) };
                }
                let job = self.batch.members.get(uid).map(|member| &member.job);
                if let Some(status) = job.and_then(|(namespace, name)| self.job_status(namespace, name)) {
                    let message = format!("it waits in the queue {:?}. {}", status.queue, status.message);
                    return SchedulingState::Gated { message: truncated(&message) };
                }
                let Some((at, def)) = pod.class.clone() else { return SchedulingState::Unknown };
                let nomination = self.nomination(uid, pod.priority);
                match self.diagnose(uid, at, &def, now) {
                    Ok(diagnosis) => SchedulingState::Queued { diagnosis, nomination },
                    Err(Failed { plugin, message }) => {
                        SchedulingState::Failing { plugin, message: truncated(&message) }
                    }
                }
            }
        }
    }

    fn nomination(&self, uid: &Uid, priority: i32) -> Option<Nomination> {
        let node = self.nominated.node_of(uid)?;
        let on_node = self.table.slot(node).and_then(|slot| self.on_node.get(slot as usize));
        let pods = on_node.into_iter().flatten().filter_map(|other| self.pods.get(other));
        let victims =
            pods.filter(|pod| pod.priority < priority && (pod.evicting || pod.object.is_being_deleted()));
        Some(Nomination { node: node.to_string(), terminating: victims.map(|_| 1).sum() })
    }

    /// Evaluates a pod against the current cluster as if it were unscheduled. Nominated pods are ignored.
    fn replay(&mut self, question: &Question, now: Instant) -> Result<Verdicts, ExplainError> {
        let object = self.pods.get(question.uid.as_str()).ok_or(ExplainError::UnknownPod)?.object.clone();
        let mut facts = self.facts(&object);
        if let Some(spec) = facts.value.get_mut("spec").and_then(Value::as_object_mut) {
            spec.remove("nodeName");
        }
        let reads_usage = self.reads_usage();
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
        own.filter(|_| reads_usage).inspect(|slot| table.add_unmeasured(*slot, &pod.footprint, -1));
        let answer = profile.evaluate(id, table, now).and_then(|()| profile.answer(id, question, table, now));
        own.inspect(|slot| table.add_pod_at(*slot, &pod.footprint));
        own.filter(|_| reads_usage).inspect(|slot| table.add_unmeasured(*slot, &pod.footprint, 1));
        answer.map_err(ExplainError::Plugin)
    }
}
