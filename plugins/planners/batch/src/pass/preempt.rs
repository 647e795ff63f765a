//! Evicts running groups for a waiting one: to reclaim a guarantee, or for a higher priority within a queue.

use super::victims::{Right, eviction_order};
use super::{Pass, RETRY_INTERVAL};
use crate::planner::View;
use crate::tree::{CLUSTER, QueueId, UNKNOWN};
use orlop_sdk::planner::{Amounts, Group, GroupId, Step};

/// The most groups that wait for their victims at a time.
const MAX_PREEMPTORS: usize = 256;
/// After this many failures, a queue does not try to preempt again in the same pass.
const MAX_FAILURES: u32 = 4;
/// The most questions that are spent on sparing victims.
const MAX_SPARING_QUESTIONS: u32 = 256;

fn step(group: &Group, victims: &[&Group]) -> Step {
    Step::Preempt { group: group.id, victims: victims.iter().map(|victim| victim.id).collect() }
}

impl<'a> Pass<'a> {
    /// Whether a group of this kind has a right to evict any other.
    pub(super) fn may_preempt(&self, queue: QueueId, priority: i32, requests: &Amounts) -> bool {
        let node = &self.view.tree[queue];
        (node.priorities.first().is_some_and(|(lowest, _)| *lowest < priority)
            || self.room.guarantor(&node.path, requests).is_some())
            && self.effort.failed_preemptions.get(&queue).is_none_or(|failures| *failures < MAX_FAILURES)
            && self.holders.preemptors.len() < MAX_PREEMPTORS
    }

    /// Keeps the capacity of the victims of an earlier pass for their preemptor, or finds other victims.
    pub(super) async fn keep_preempting(&mut self, group: &'a Group, victims: &[GroupId]) -> bool {
        let View { cluster, tree, .. } = self.view;
        let leaving = victims.iter().filter(|id| tree.terminating.contains(id));
        let leaving: Vec<&Group> = leaving.filter_map(|id| cluster.running.get(id)).collect();
        let is_enough = !leaving.is_empty() && Right::new(tree, &self.room, group, None).is_enough(&self.room, &leaving);
        (is_enough && self.evict(group, &leaving).await) || self.preempt(group).await
    }

    /// Returns whether the group will fit once the victims that this finds have ended.
    pub(super) async fn preempt(&mut self, group: &'a Group) -> bool {
        let View { cluster, tree, .. } = self.view;
        let queue = tree.find(&group.queue);
        if group.never_preempts || !self.may_preempt(queue, group.priority, &group.requests) {
            return false;
        }
        let retry_after = self.memory.notes.get(&group.id).and_then(|note| note.preempt_after);
        let questions = self.effort.search_questions;
        if tree.blocked_until(cluster, group, cluster.now).is_none() && self.may_search(retry_after) {
            let order = self.eviction_order.take().unwrap_or_else(|| eviction_order(cluster));
            let mut is_placed = false;
            for guarantor in self.guarantors(group) {
                let right = Right::new(tree, &self.room, group, guarantor);
                is_placed = is_placed || self.search_victims(group, &right, &order).await;
            }
            self.eviction_order = Some(order);
            if is_placed {
                return true;
            }
        }
        if self.effort.search_questions > questions {
            self.memory.note(group.id).preempt_after = Some(cluster.now + RETRY_INTERVAL);
        }
        *self.effort.failed_preemptions.entry(queue).or_default() += 1;
        false
    }

    /// Returns the guarantees to try. A group that is beyond them can get within one by evicting in its own queue.
    fn guarantors(&self, group: &Group) -> Vec<Option<QueueId>> {
        let path = self.view.tree.path(group);
        if let Some(queue) = self.room.guarantor(path, &group.requests) {
            return vec![Some(queue)];
        }
        let large_enough = path.iter().filter(|&&queue| self.room.covers(queue, &Amounts::default(), &group.requests));
        [None].into_iter().chain(large_enough.copied().map(Some)).collect()
    }

    async fn search_victims(&mut self, group: &'a Group, right: &Right<'a>, order: &[&'a Group]) -> bool {
        let View { cluster, tree, .. } = self.view;
        let taken = self.room.victims.clone();
        let find = |id| cluster.running.get(id);
        // Terminating groups cost nothing, and borrowers go before the queue's own groups.
        let candidates = || {
            let others = order.iter().copied().filter(|victim| victim.queue != group.queue);
            let own = order.iter().copied().filter(|victim| victim.queue == group.queue);
            tree.terminating.iter().filter_map(find).chain(others).chain(own).filter(|v| !taken.contains(&v.id))
        };
        let Some(victims) = right.choose(&self.room, candidates()) else { return false };
        if !victims.is_empty() && self.evict(group, &victims).await {
            return true;
        }
        if self.delays_claim(group, &candidates().filter(|v| right.allows(&self.room, v)).collect::<Vec<_>>()) {
            return false;
        }

        // The totals do not show which nodes the victims are on, so begin with all candidates, and spare most of them.
        let allowed = candidates().filter(|victim| right.allows(&self.room, victim));
        let mut victims: Vec<&Group> = taken.iter().filter_map(find).chain(allowed).collect();
        if victims.is_empty() || !self.probe(step(group, &victims), false).await {
            return false;
        }
        let last_question = self.effort.search_questions + MAX_SPARING_QUESTIONS;
        let mut size = victims.len();
        while size > 1 {
            size = size.div_ceil(2);
            let mut end = victims.len();
            while end > 0 && self.effort.search_questions < last_question {
                let begin = end.saturating_sub(size);
                let fewer = [&victims[..begin], &victims[end..]].concat();
                if !fewer.is_empty()
                    && right.is_enough(&self.room, &fewer)
                    && !self.delays_claim(group, &fewer)
                    && self.probe(step(group, &fewer), false).await
                {
                    victims = fewer;
                }
                end = begin;
            }
        }
        let fresh: Vec<&Group> = victims.iter().copied().filter(|victim| !taken.contains(&victim.id)).collect();
        right.allows_all(&self.room, &fresh) && self.evict(group, &victims).await
    }

    /// Whether a group would delay a reservation if it took the place of these victims.
    fn delays_claim(&self, group: &Group, victims: &[&Group]) -> bool {
        let tree = self.view.tree;
        tree.path(group).iter().any(|&queue| {
            let Some(at) = self.room.claims(queue).iter().map(|claim| claim.at).max() else { return false };
            let mut added = group.requests.clone();
            for victim in victims.iter().filter(|victim| !self.room.victims.contains(&victim.id)) {
                // A claim already counts on the victims that end before its time.
                let outlasts = victim.deadline.is_none_or(|deadline| at != UNKNOWN && deadline > at);
                if outlasts && (queue == CLUSTER || tree.path(victim).contains(&queue)) {
                    added -= &victim.requests;
                }
            }
            self.room.claimed(queue, group, &added).is_some()
        })
    }

    async fn evict(&mut self, group: &'a Group, victims: &[&Group]) -> bool {
        if self.delays_claim(group, victims) || !self.probe(step(group, victims), true).await {
            return false;
        }
        self.room.preempt(group, victims);
        self.holders.preemptors.push((group.id, victims.iter().map(|victim| victim.id).collect()));
        self.place(group);
        true
    }
}
