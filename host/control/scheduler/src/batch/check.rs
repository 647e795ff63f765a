//! Answers a planner's `check`: whether a group fits if no other group runs, on which nodes, or what keeps it from fitting.

use super::search::evaluate_pod;
use super::what_if::{Impossible, Trial, WhatIf};
use orlop_apimachinery::protocol::planner::{GroupId, UNQUEUED_PODS};
use std::collections::HashSet;
use std::time::Instant;

impl Trial<'_> {
    /// Returns the nodes that a group can use, in the format of `planner.wit`. The other groups must be absent.
    ///
    /// # Errors
    /// Why it does not fit.
    pub(super) fn answer_check(
        &mut self,
        what_if: &mut WhatIf,
        id: GroupId,
        now: Instant,
    ) -> Result<String, Impossible> {
        // The pods without a queue stay out after a failure, so that many groups that can never fit move them only once.
        if !what_if.absent_unqueued.is_empty() {
            self.check_group(what_if, id, now)?;
            self.restore_unqueued(what_if);
        }

        let Err(message) = self.check_group(what_if, id, now) else { return Ok(self.usable_nodes(id, now)) };
        self.remove_unqueued(what_if);
        if what_if.absent_unqueued.is_empty() {
            return Err(message.into());
        }

        self.check_group(what_if, id, now)?;

        // Planners that were built before answers had a reason recognize the first four words.
        let message = format!("Pods without a queue use capacity that the job needs: {message}");
        Err(Impossible { reason: UNQUEUED_PODS, message })
    }

    /// Takes the pods without a queue out of the table, except those that stay as long as their node.
    fn remove_unqueued(&mut self, what_if: &mut WhatIf) {
        let pods = self.placer.pods();
        for slot in self.placer.table().live_slots() {
            for uid in pods.on_node(slot).iter().filter(|uid| !self.jobs.members.contains(uid)) {
                let owner = pods.get(uid).and_then(|pod| pod.object.controller_ref());
                if owner.is_none_or(|owner| !matches!(&*owner.kind, "DaemonSet" | "Node")) {
                    what_if.absent_unqueued.push((uid.clone(), slot));
                }
            }
        }
        self.unplace(&what_if.absent_unqueued);
    }

    pub(super) fn restore_unqueued(&mut self, what_if: &mut WhatIf) {
        for (uid, slot) in what_if.absent_unqueued.drain(..) {
            self.placer.shift(&uid, slot, 1);
        }
    }

    /// Returns the nodes on which any pod of a group fits, or nothing if they are unknown.
    fn usable_nodes(&mut self, id: GroupId, now: Instant) -> String {
        let mut nodes: Vec<u64> = Vec::new();
        let mut classes = HashSet::new();
        for uid in self.jobs.groups.get(id).into_iter().flat_map(|group| group.members.values()) {
            let Ok(class) = evaluate_pod(self.placer, uid, now) else { return String::new() };
            if classes.insert(class.class().key()) {
                let evaluator = self.placer.evaluator(&class, now);
                nodes.resize(nodes.len().max(evaluator.feasible().len()), 0);
                nodes.iter_mut().zip(evaluator.feasible()).for_each(|(word, feasible)| *word |= feasible);
            }
        }

        while nodes.pop_if(|word| *word == 0).is_some() {}
        nodes.iter().map(|word| hex::encode(word.to_le_bytes())).collect()
    }
}
