//! Records decisions, and answers queries about pods without side effects.

use super::{Binder, GATED, OpenClass, Placer, State, shift_watched};
use crate::decisions::{
    Decision, Decisions, Diagnosis, ExplainError, Nomination, Question, SchedulingState, Verdicts, truncated,
};
use crate::error::Failed;
use crate::pod::Uid;
use crate::table::Slot;
use std::time::Instant;

impl Placer {
    /// Records decisions in this log once it is enabled.
    pub(crate) fn explain_to(&mut self, decisions: Decisions) {
        self.decisions = decisions;
    }

    /// Must be called right after node selection for a pod, even if no node was found.
    pub(crate) fn record_choice(
        &mut self,
        uid: &Uid,
        open: &OpenClass,
        picked: &Result<Option<Slot>, Failed>,
        now: Instant,
    ) {
        let Some(pod) = self.pods.get_mut(uid) else { return };
        pod.tries.chose(now);
        if !self.decisions.are_kept() {
            return;
        }

        let Some(profile) = self.profiles.get(open.class.profile) else { return };
        let (node, verdicts) = match picked {
            Ok(slot) => (
                slot.and_then(|s| self.table.name(s).cloned()),
                profile
                    .classes
                    .get(open.id)
                    .map(|class| Verdicts::sample(&profile.plugins, class, *slot, &self.table))
                    .unwrap_or_default(),
            ),
            Err(_) => (None, Verdicts::default()),
        };

        let profile = pod.scheduler.clone();
        self.decisions.note(
            uid,
            Decision { id: rand::random(), at: now, profile, node, verdicts, attempts: 1, message: None },
        );
    }

    /// Returns what the scheduler is doing with a pod. `held` says why a waiting pod is not in the scheduling queue.
    pub(crate) fn scheduling_state(
        &mut self,
        binder: &Binder,
        uid: &Uid,
        held: impl FnOnce(&Self) -> Option<String>,
        now: Instant,
    ) -> SchedulingState {
        let Some(pod) = self.pods.get(uid) else { return SchedulingState::Unknown };
        match pod.state {
            State::Foreign => SchedulingState::Ignored,
            State::Assumed(slot) | State::Bound(slot) => {
                let node = self.table.name(slot).map(ToString::to_string).unwrap_or_default();
                match binder.waits(self, uid, now) {
                    waits if waits.is_empty() => SchedulingState::Bound { node },
                    waits => SchedulingState::Waiting { node, waits },
                }
            }
            State::Waiting => {
                if let Some(message) = pod.has_gates.then_some(GATED).or(pod.gated.as_deref()) {
                    return SchedulingState::Gated { message: truncated(message) };
                }
                if let Some(message) = held(self) {
                    return SchedulingState::Gated { message: truncated(&message) };
                }

                let nomination = nomination(self, uid, pod.priority);
                let last_failure = pod.last_failure.as_deref().cloned();
                let Some(open) = pod.class.clone().and_then(|class| self.open(class)) else {
                    return SchedulingState::Unknown;
                };
                match self.evaluator(&open, now).diagnose(uid) {
                    Ok(diagnosis) => SchedulingState::Queued {
                        diagnosis: Diagnosis { last_failure, ..diagnosis },
                        nomination,
                    },
                    Err(Failed { plugin, message }) => {
                        SchedulingState::Failing { plugin, message: truncated(&message) }
                    }
                }
            }
        }
    }

    /// Evaluates a pod against the current cluster as if it were unscheduled. Nominated pods are ignored.
    pub(crate) fn replay(&mut self, question: &Question, now: Instant) -> Result<Verdicts, ExplainError> {
        let object = self.pods.get(question.uid.as_str()).ok_or(ExplainError::UnknownPod)?.object.clone();
        let mut facts = self.facts(&object);
        facts.hide_node();

        let reads_usage = self.reads_usage();
        let Self { profiles, table, pods, .. } = self;
        let pod = pods.get(question.uid.as_str()).ok_or(ExplainError::UnknownPod)?;
        let Some(profile) = profiles.iter_mut().find(|profile| profile.name == facts.scheduler) else {
            return Err(ExplainError::UnknownProfile(facts.scheduler.to_string()));
        };

        let def = profile.definitions.define(&facts.value);
        let id = profile.open(&def);
        // Remove the pod so that it does not conflict with itself. Skip a deleted node, whose slot would be freed.
        let own = match pod.state {
            State::Assumed(slot) | State::Bound(slot) => table.is_live(slot).then_some(slot),
            State::Foreign | State::Waiting => None,
        };

        own.inspect(|slot| table.remove_pod(*slot, &pod.footprint));
        own.inspect(|slot| shift_watched(table, pod, *slot, -1));
        own.filter(|_| reads_usage).inspect(|slot| table.add_unmeasured(*slot, &pod.footprint, -1));
        let answer = profile
            .evaluate(id, table, now)
            .and_then(|()| Verdicts::query(&mut profile.explainer(id, table, now), question));
        own.inspect(|slot| table.add_pod_at(*slot, &pod.footprint));
        own.inspect(|slot| shift_watched(table, pod, *slot, 1));
        own.filter(|_| reads_usage).inspect(|slot| table.add_unmeasured(*slot, &pod.footprint, 1));
        answer.map_err(ExplainError::Plugin)
    }
}

fn nomination(placer: &Placer, uid: &Uid, priority: i32) -> Option<Nomination> {
    let node = placer.pods.nominated.node_of(uid)?;
    let on_node = placer.table.slot(node).map(|slot| placer.pods.on_node(slot));
    let pods = on_node.into_iter().flatten().filter_map(|other| placer.pods.get(other));
    let victims =
        pods.filter(|pod| pod.priority < priority && (pod.evicting || pod.object.is_being_deleted()));
    Some(Nomination { node: node.to_string(), terminating: victims.map(|_| 1).sum() })
}
