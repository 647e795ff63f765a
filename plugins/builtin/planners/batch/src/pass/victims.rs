//! Which running groups a waiting group may evict, and which of them the totals call for.

use crate::room::{self, Deficit, Room};
use crate::tree::{QueueId, Tree};
use orlop_sdk::planner::{Amounts, Cluster, Group, State};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Returns the running groups, latest first, because they lose the least work. The groups of a queue swap places so that
/// its lowest priority comes first. Priorities do not count between queues, since each allows its own classes.
pub(super) fn eviction_order<'a>(cluster: &'a Cluster, tree: &Tree) -> Vec<(QueueId, &'a Group)> {
    let running = cluster.running.values().filter(|group| group.state == State::Running);
    let mut latest: Vec<_> = running.map(|group| (tree.find(&group.queue), group)).collect();
    latest.sort_by_key(|(_, group)| Reverse((group.started, group.id)));
    let mut queues = vec![Vec::new(); tree.nodes.len()];
    latest.iter().rev().for_each(|&(queue, group)| queues[queue].push(group));
    queues.iter_mut().for_each(|groups| groups.sort_by_key(|group| Reverse(group.priority)));
    latest.iter().filter_map(|&(queue, _)| Some((queue, queues[queue].pop()?))).collect()
}

/// The right of a waiting group to evict others.
pub(super) struct Right<'a> {
    tree: &'a Tree,
    group: &'a Group,
    /// The queue whose guarantee it reclaims. Without one, it evicts only lower priorities in its own queue.
    guarantor: Option<QueueId>,
    /// Those of the cluster and the limits, and then those of the guarantee.
    deficits: Vec<Deficit>,
    first_of_guarantee: usize,
}

/// By queue: what it owns once the victims so far have ended.
type Owned = BTreeMap<QueueId, Amounts>;

impl<'a> Right<'a> {
    pub(super) fn new(tree: &'a Tree, room: &Room, group: &'a Group, guarantor: Option<QueueId>) -> Self {
        let mut deficits = room.deficits(group);
        let first_of_guarantee = deficits.len();
        if let Some(queue) = guarantor {
            deficits.extend(room::deficits(
                queue,
                &tree[queue].spec.guaranteed,
                room.owned(queue),
                &group.requests,
            ));
        }
        Self { tree, group, guarantor, deficits, first_of_guarantee }
    }

    /// Whether another queue may have a group of its own that borrows. If not, its groups need not be visited.
    pub(super) fn may_reclaim_from(&self, room: &Room, queue: QueueId) -> bool {
        let (path, other) = (self.tree.path(self.group), &self.tree[queue]);
        let mut branch = other.path.iter().take_while(|queue| !path.contains(queue));
        !other.priorities.is_empty()
            && self.guarantor.is_some_and(|guarantor| !other.path.contains(&guarantor))
            && !branch.any(|&queue| room.covers_all(queue))
    }

    /// Whether the group may evict a victim, given the victims in `owned`. If so, the victim is added to them.
    fn admit(&self, room: &Room, victim: &Group, owned: &mut Owned) -> bool {
        if victim.state == State::Terminating {
            return true;
        }
        if self.group.completes == Some(victim.id) {
            return false;
        }
        let (path, victim_path) = (self.tree.path(self.group), self.tree.path(victim));
        let rest = |queue: QueueId| {
            let mut rest = owned.get(&queue).unwrap_or(room.owned(queue)).clone();
            rest -= &victim.requests;
            rest
        };
        let is_allowed = if victim.queue == self.group.queue {
            victim.priority < self.group.priority
        } else {
            // Only the guarantees below the common ancestor count, on both sides.
            let mut branch = victim_path.iter().take_while(|queue| !path.contains(queue));
            self.guarantor.is_some_and(|queue| !victim_path.contains(&queue))
                && !branch.any(|&queue| room.covers(queue, &rest(queue), &victim.requests))
        };
        if is_allowed {
            let rests: Vec<_> = victim_path.iter().map(|&queue| (queue, rest(queue))).collect();
            owned.extend(rests);
        }
        is_allowed
    }

    /// Whether the group may evict a victim if it evicts no other.
    pub(super) fn allows(&self, room: &Room, victim: &Group) -> bool {
        self.admit(room, victim, &mut Owned::new())
    }

    /// Whether the group may evict all these victims: each still borrows when those before it have ended.
    pub(super) fn allows_all(&self, room: &Room, victims: &[&Group]) -> bool {
        let mut owned = Owned::new();
        victims.iter().all(|victim| self.admit(room, victim, &mut owned))
    }

    /// Returns how much of a deficit a victim frees.
    fn relief(&self, room: &Room, deficit: usize, victim: &Group) -> i64 {
        let Deficit { queue, resource, .. } = self.deficits[deficit];
        // Terminating groups do not count against a guarantee.
        let is_counted = room.victims.contains(&victim.id)
            || (victim.state == State::Terminating && deficit >= self.first_of_guarantee);
        if !is_counted && self.tree.path(victim).contains(&queue) { victim.requests.get(resource) } else { 0 }
    }

    /// Whether the totals have room for the group without these victims.
    pub(super) fn is_enough(&self, room: &Room, victims: &[&Group]) -> bool {
        self.deficits.iter().enumerate().all(|(position, deficit)| {
            victims.iter().map(|victim| self.relief(room, position, victim)).sum::<i64>() >= deficit.amount
        })
    }

    /// Takes candidates until the totals have room, and then spares those that the later ones made unnecessary.
    pub(super) fn choose<'g>(
        &self,
        room: &Room,
        candidates: impl Iterator<Item = &'g Group>,
    ) -> Option<Vec<&'g Group>> {
        let mut open: Vec<i64> = self.deficits.iter().map(|deficit| deficit.amount).collect();
        let reliefs =
            |victim| (0..self.deficits.len()).map(|n| self.relief(room, n, victim)).collect::<Vec<_>>();
        let (mut victims, mut owned) = (Vec::new(), Owned::new());
        let mut candidates = candidates;
        while open.iter().any(|amount| *amount > 0) {
            let victim = candidates.next()?;
            let relief = reliefs(victim);
            let helps = open.iter().zip(&relief).any(|(amount, relief)| *amount > 0 && *relief > 0);
            if helps && self.admit(room, victim, &mut owned) {
                open.iter_mut().zip(relief).for_each(|(amount, relief)| *amount -= relief);
                victims.push(victim);
            }
        }
        victims.reverse();
        victims.retain(|victim| {
            let relief = reliefs(victim);
            let is_needed = open.iter().zip(&relief).any(|(amount, relief)| amount + relief > 0);
            if !is_needed {
                open.iter_mut().zip(relief).for_each(|(amount, relief)| *amount += relief);
            }
            is_needed
        });
        victims.reverse();
        Some(victims)
    }
}
