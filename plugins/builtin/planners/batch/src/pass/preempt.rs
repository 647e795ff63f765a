//! Evicts running groups for a waiting one: to reclaim a guarantee, or for a higher priority within a queue.

use super::Pass;
use super::victims::{Right, eviction_order};
use crate::planner::View;
use crate::tree::{QueueId, UNKNOWN};
use orlop_sdk::planner::{Amounts, Group, GroupId, Step};
use std::cmp::Reverse;

/// The most groups that wait for their victims at a time.
const MAX_PREEMPTORS: usize = 256;
/// After this many failures, a queue does not try to preempt again in the same pass.
const MAX_FAILURES: u32 = 16;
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
            || (self.room.has_borrowers && self.room.guarantor(&node.path, requests).is_some()))
            && self.effort.failed_preemptions.get(&queue).is_none_or(|failures| *failures < MAX_FAILURES)
            && self.holders.preemptors.len() < MAX_PREEMPTORS
    }

    /// Keeps the capacity of the victims of an earlier pass for their preemptor, or finds other victims.
    pub(super) async fn keep_preempting(&mut self, group: &'a Group, victims: &[GroupId]) -> bool {
        let View { cluster, tree, .. } = self.view;
        let right = Right::new(tree, &self.room, group, None);
        let find = |id| cluster.running.get(id);
        let own: Vec<&Group> =
            victims.iter().filter(|id| tree.terminating.contains(id)).filter_map(find).collect();
        if !own.is_empty() && right.is_enough(&self.room, &own) && self.evict(group, &own).await {
            return true;
        }
        // An earlier preemptor may have taken the place of its victims, and left that of others.
        let others = right.choose(&self.room, tree.terminating.iter().filter_map(find)).unwrap_or_default();
        (!others.is_empty() && self.evict(group, &others).await) || self.preempt(group).await
    }

    /// Returns whether the group will fit once the victims that this finds have ended.
    pub(super) async fn preempt(&mut self, group: &'a Group) -> bool {
        let tree = self.view.tree;
        let queue = tree.find(&group.queue);
        if group.never_preempts || !self.may_preempt(queue, group.priority, &group.requests) {
            return false;
        }
        let failed = self.memory.notes.get(&group.id).and_then(|note| note.failed_preemption);
        let questions = self.effort.search_questions;
        if self.may_search(failed) {
            for guarantor in self.guarantors(group) {
                if self.search_victims(group, &Right::new(tree, &self.room, group, guarantor)).await {
                    return true;
                }
            }
        }
        if self.effort.search_questions > questions {
            self.memory.note(group.id).failed_preemption = Some(self.failed_search());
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
        let large_enough =
            path.iter().filter(|&&queue| self.room.covers(queue, &Amounts::default(), &group.requests));
        [None].into_iter().chain(large_enough.copied().map(Some)).collect()
    }

    /// Returns the groups to consider as victims: those that terminate anyway, then borrowers, then the queue's own.
    fn candidates(&mut self, group: &Group, right: &Right) -> Vec<&'a Group> {
        let View { cluster, tree, .. } = self.view;
        let find = |id| cluster.running.get(id);
        let mut candidates: Vec<&Group> = tree.terminating.iter().filter_map(find).collect();
        let borrows: Vec<bool> =
            (0..tree.nodes.len()).map(|queue| right.may_reclaim_from(&self.room, queue)).collect();
        if borrows.contains(&true) {
            let order = self.eviction_order.get_or_insert_with(|| eviction_order(cluster, tree));
            candidates.extend(order.iter().filter(|(queue, _)| borrows[*queue]).map(|(_, victim)| *victim));
        }
        let lower = tree[tree.find(&group.queue)].priorities.range(..(group.priority, 0));
        let mut own: Vec<&Group> = lower.filter_map(|(_, id)| find(id)).collect();
        own.sort_by_key(|victim| (victim.priority, Reverse((victim.started, victim.id))));
        candidates.append(&mut own);
        candidates.retain(|victim| !self.room.victims.contains(&victim.id));

        let protection = |victim: &Group| tree.protected_until(victim).filter(|end| *end > cluster.now);
        let ends = candidates.iter().filter_map(|victim| protection(victim));
        self.memory.protection_ends = ends.chain(self.memory.protection_ends).min();
        candidates.retain(|victim| protection(victim).is_none());
        candidates
    }

    /// Lets the searches for victims be repeated once a group that they had to spare has run for its minimum time.
    pub(super) fn expire_protection(&mut self) {
        if self.memory.protection_ends.take_if(|end| *end <= self.view.cluster.now).is_some() {
            self.memory.changed();
        }
    }

    async fn search_victims(&mut self, group: &'a Group, right: &Right<'a>) -> bool {
        let mut candidates = self.candidates(group, right);
        let Some(victims) = right.choose(&self.room, candidates.iter().copied()) else { return false };
        if !victims.is_empty() && self.evict(group, &victims).await {
            return true;
        }
        candidates.retain(|victim| right.allows(&self.room, victim));
        if self.delays_claim(group, &candidates) {
            return false;
        }

        // The totals do not show which nodes the victims are on, so begin with all candidates, and spare most of them.
        // The victims of other groups may free more than those need.
        let (cluster, taken) = (self.view.cluster, self.room.victims.clone());
        let mut victims: Vec<&Group> =
            taken.iter().filter_map(|id| cluster.running.get(id)).chain(candidates).collect();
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
        let fresh: Vec<&Group> =
            victims.iter().copied().filter(|victim| !taken.contains(&victim.id)).collect();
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
                if outlasts && tree.path(victim).contains(&queue) {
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
