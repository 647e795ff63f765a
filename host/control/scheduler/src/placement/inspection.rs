//! Shows what a profile's plugins receive and decide for one pod, without placing it. Tests of plugins use it.

use super::{Placer, Plugins, PodClass};
use crate::class::bit;
use crate::decisions::ExplainError;
use crate::pod::Uid;
use crate::table::Slot;
use std::sync::Arc;
use std::time::Instant;

/// The results of a profile's filter and score plugins for a pod.
#[derive(Debug)]
pub struct Evaluation {
    /// The number under which the plugins know the pod's class.
    pub class: u32,
    /// The nodes that fit, as a bit set.
    pub feasible: Vec<u64>,
    /// The same nodes, each with its total score.
    pub scores: Vec<(Slot, i64)>,
    /// The other nodes.
    pub rejected: Vec<Slot>,
    /// The node that the pod would get, if no other pod is nominated for it.
    pub best: Option<Slot>,
}

impl Placer {
    /// Returns the class that a pod would have without its node.
    fn class_without_node(&mut self, uid: &Uid) -> Result<PodClass, ExplainError> {
        let object = self.pods.get(uid).ok_or(ExplainError::UnknownPod)?.object.clone();
        let mut facts = self.facts(&object);
        facts.hide_node();

        let profile = self.profiles.iter().position(|profile| profile.name == facts.scheduler);
        let class = profile.and_then(|profile| self.plugins().define(profile, &facts.value));
        class.ok_or(ExplainError::UnknownProfile(facts.scheduler))
    }

    pub(crate) fn pod_fields(&mut self, uid: &Uid, plugin: usize) -> Result<Arc<[u8]>, ExplainError> {
        let class = self.class_without_node(uid)?;
        Ok(class.def.fields_for(&self.profiles[class.profile].plugins, plugin))
    }

    pub(crate) fn evaluate(&mut self, uid: &Uid, now: Instant) -> Result<Evaluation, ExplainError> {
        let class = self.class_without_node(uid)?;
        let open = self.open(class).ok_or(ExplainError::UnknownPod)?;
        let mut evaluator = self.evaluator(&open, now);
        evaluator.evaluate()?;

        let results = evaluator.results().ok_or(ExplainError::UnknownPod)?;
        let table = evaluator.table();
        let nodes = (0..table.slots()).filter(|slot| table.is_live(*slot));
        let (fitting, rejected): (Vec<Slot>, Vec<Slot>) =
            nodes.partition(|slot| bit(results.feasible(), *slot as usize));

        Ok(Evaluation {
            class: open.id,
            feasible: results.feasible().to_vec(),
            scores: fitting.into_iter().map(|slot| (slot, results.total(slot))).collect(),
            rejected,
            best: results.choose(evaluator.draw(uid)),
        })
    }

    pub(crate) fn without_pod<T>(&mut self, uid: &Uid, ask: impl FnOnce(Plugins<'_>) -> T) -> T {
        let Some(slot) = self.pods.get(uid).and_then(|pod| pod.slot()) else { return ask(self.plugins()) };

        self.shift(uid, slot, -1);
        let answer = ask(self.plugins());
        self.shift(uid, slot, 1);
        answer
    }
}
