//! The totals during a pass: what the cluster and each queue's limit have left, now and later.
//!
//! The cluster is treated as a queue whose limit is its capacity. For the cluster, the totals are only a necessary
//! condition, and the host has the last word. Nothing but these totals enforces the limits of queues.

use crate::tree::{CLUSTER, QueueId, Tree, UNKNOWN, end_of};
use orlop_sdk::planner::{Amounts, Cluster, Group, GroupId, State, Time};
use std::collections::{BTreeMap, BTreeSet};

struct Totals {
    limit: Vec<(usize, i64)>,
    /// What is in use now.
    used: Amounts,
    /// What is in use once the victims of this pass have ended and their preemptors have started.
    settled: Amounts,
    /// The same, without any terminating group. This counts against the guarantee.
    owned: Amounts,
}

/// Keeps a part of the cluster, or of a queue's limit, for a waiting group.
pub(crate) struct Claim<'a> {
    pub(crate) group: &'a Group,
    pub(crate) at: Time,
    /// What is left beside the group at that time.
    spare: Amounts,
}

/// Why the totals do not let a group start.
#[derive(Clone, Copy)]
pub(crate) enum Obstacle<'a> {
    /// Too little of a resource is left.
    Full { queue: QueueId, resource: usize, left: i64 },
    /// It would delay another group.
    Claimed { queue: QueueId, by: &'a Group },
}

impl Obstacle<'_> {
    pub(crate) const fn queue(self) -> QueueId {
        match self {
            Self::Full { queue, .. } | Self::Claimed { queue, .. } => queue,
        }
    }
}

/// How much of a resource must be freed in or below a queue.
#[derive(Clone, Copy)]
pub(crate) struct Deficit {
    pub(crate) queue: QueueId,
    pub(crate) resource: usize,
    pub(crate) amount: i64,
}

pub(crate) struct Room<'a> {
    cluster: &'a Cluster,
    tree: &'a Tree,
    totals: Vec<Totals>,
    claims: Vec<Vec<Claim<'a>>>,
    /// The groups that this pass starts or preempts for, by deadline.
    added: BTreeMap<(Time, GroupId), &'a Group>,
    /// Whether a group may have been running beyond its queue's guarantee when the pass began.
    pub(crate) has_borrowers: bool,
    /// The victims of this pass.
    pub(crate) victims: BTreeSet<GroupId>,
}

impl<'a> Room<'a> {
    pub(crate) fn new(cluster: &'a Cluster, tree: &'a Tree) -> Self {
        let totals = tree.nodes.iter().enumerate().map(|(queue, node)| {
            let (mut limit, mut used) = (node.spec.limit.clone(), node.used.clone());
            if queue == CLUSTER {
                used = cluster.capacity.allocatable.clone();
                limit = (0..cluster.resources.len()).map(|resource| (resource, used.get(resource))).collect();
                used -= &cluster.capacity.free;
            }
            let mut owned = used.clone();
            owned -= &node.leaving;
            Totals { limit, settled: used.clone(), used, owned }
        });
        let claims = tree.nodes.iter().map(|_| Vec::new()).collect();
        let (added, victims) = Default::default();
        let mut room =
            Self { cluster, tree, totals: totals.collect(), claims, added, has_borrowers: false, victims };
        let borrows = |queue: QueueId| !tree[queue].priorities.is_empty() && !room.covers_all(queue);
        room.has_borrowers = (0..tree.nodes.len()).any(borrows);
        room
    }

    pub(crate) fn limit(&self, queue: QueueId) -> &[(usize, i64)] {
        &self.totals[queue].limit
    }

    pub(crate) fn owned(&self, queue: QueueId) -> &Amounts {
        &self.totals[queue].owned
    }

    pub(crate) fn claims(&self, queue: QueueId) -> &[Claim<'a>] {
        &self.claims[queue]
    }

    /// Returns the first resource of which a queue has less left than `requests`.
    pub(crate) fn shortage(&self, queue: QueueId, requests: &Amounts) -> Option<Obstacle<'a>> {
        let Totals { limit, used, settled, .. } = &self.totals[queue];
        limit.iter().find_map(|&(resource, limit)| {
            let left = limit.saturating_sub(used.get(resource).max(settled.get(resource)));
            (requests.get(resource) > left.max(0)).then_some(Obstacle::Full { queue, resource, left })
        })
    }

    /// Returns the claims on a queue that do not leave room for `requests` until `end`.
    pub(crate) fn delayed(
        &self,
        queue: QueueId,
        requests: &Amounts,
        end: Time,
    ) -> impl Iterator<Item = &Claim<'a>> {
        self.claims[queue].iter().filter(move |claim| {
            let is_short =
                |&(resource, _): &(usize, i64)| requests.get(resource) > claim.spare.get(resource).max(0);
            (end == UNKNOWN || end > claim.at) && self.limit(queue).iter().any(is_short)
        })
    }

    /// Returns what keeps a group from starting now, beginning at its user and its own queue.
    pub(crate) fn obstacle(&self, group: &Group) -> Option<Obstacle<'a>> {
        self.tree.users_first(group).find_map(|queue| {
            self.shortage(queue, &group.requests).or_else(|| self.claimed(queue, group, &group.requests))
        })
    }

    pub(crate) fn waits_for_user_limit(&self, group: &Group) -> bool {
        self.obstacle(group).is_some_and(|obstacle| self.tree[obstacle.queue()].user.is_some())
    }

    /// Returns a claim on a queue that a group must respect, and that it would delay by adding `requests`.
    pub(crate) fn claimed(&self, queue: QueueId, group: &Group, requests: &Amounts) -> Option<Obstacle<'a>> {
        // A claim on the cluster is a step of the plan, which cannot be taken back in the same pass.
        self.delayed(queue, requests, end_of(group, self.cluster.now))
            .find(|claim| {
                claim.group.id != group.id && (queue == CLUSTER || !self.outranks(group, claim.group))
            })
            .map(|claim| Obstacle::Claimed { queue, by: claim.group })
    }

    /// Whether `requests` on top of `used` are within a queue's guarantee. Requests for none of the guaranteed resources
    /// are not.
    pub(crate) fn covers(&self, queue: QueueId, used: &Amounts, requests: &Amounts) -> bool {
        let guaranteed = self.tree[queue].spec.guaranteed.iter();
        let mut requested = guaranteed.filter(|(resource, _)| requests.get(*resource) > 0).peekable();
        requested.peek().is_some()
            && requested
                .all(|&(resource, most)| used.get(resource).saturating_add(requests.get(resource)) <= most)
    }

    /// Whether a queue's guarantee covers every group that runs in or below it.
    pub(crate) fn covers_all(&self, queue: QueueId) -> bool {
        let node = &self.tree[queue];
        node.unguaranteed == 0
            && node.spec.guaranteed.iter().all(|&(resource, most)| self.owned(queue).get(resource) <= most)
    }

    /// Returns the lowest queue on a path whose guarantee has room for `requests`.
    pub(crate) fn guarantor(&self, path: &[QueueId], requests: &Amounts) -> Option<QueueId> {
        path.iter().copied().find(|&queue| self.covers(queue, self.owned(queue), requests))
    }

    /// Whether a waiting group may take what is kept for another: by a guarantee, or by priority within a queue.
    pub(crate) fn outranks(&self, group: &Group, other: &Group) -> bool {
        let (path, other_path) = (self.tree.path(group), self.tree.path(other));
        let guarantor = self.guarantor(path, &group.requests);
        let other_guarantor = self.guarantor(other_path, &other.requests);
        if group.queue == other.queue {
            return group.priority > other.priority && (guarantor.is_some() || other_guarantor.is_none());
        }
        guarantor.is_some_and(|queue| !other_path.contains(&queue))
            && other_guarantor.is_none_or(|queue| path.contains(&queue))
    }

    /// Returns what must be freed before a group fits in the cluster and in its limits.
    pub(crate) fn deficits(&self, group: &Group) -> Vec<Deficit> {
        let of_queue = |&queue: &QueueId| {
            let Totals { limit, settled, .. } = &self.totals[queue];
            deficits(queue, limit, settled, &group.requests)
        };
        self.tree.path(group).iter().flat_map(of_queue).collect()
    }

    /// Returns the groups in and below a queue by deadline, with those of this pass.
    pub(crate) fn ending(&self, queue: QueueId) -> impl Iterator<Item = (Time, &'a Group)> {
        let running = self.tree[queue].deadlines.iter().filter(|(_, id)| !self.victims.contains(id));
        let mut running =
            running.filter_map(|(end, id)| Some((*end, self.cluster.running.get(id)?))).peekable();
        let added = self.added.iter().map(|((end, _), group)| (*end, *group));
        let mut added = added.filter(move |(_, group)| self.tree.path(group).contains(&queue)).peekable();
        std::iter::from_fn(move || {
            let before = running.peek().map_or(UNKNOWN, |(end, _)| *end);
            added.next_if(|(end, _)| *end <= before).or_else(|| running.next())
        })
    }

    /// Returns what a queue has left at a time, if groups without a deadline never end.
    pub(crate) fn left_at(&self, queue: QueueId, at: Time) -> Amounts {
        let mut left = self.left(queue);
        let ended = self.ending(queue).take_while(|(end, _)| *end <= at && *end != UNKNOWN);
        ended.for_each(|(_, group)| left += &group.requests);
        left
    }

    /// Returns what a queue has left once the preemptions of this pass are complete.
    pub(crate) fn left(&self, queue: QueueId) -> Amounts {
        let mut left = Amounts::default();
        self.limit(queue).iter().for_each(|&(resource, limit)| *left.entry(resource) = limit);
        left -= &self.totals[queue].settled;
        left
    }

    /// Whether `requests` fit in `left`, for the resources that a queue limits.
    pub(crate) fn fits(&self, queue: QueueId, requests: &Amounts, left: &Amounts) -> bool {
        self.limit(queue).iter().all(|&(resource, _)| requests.get(resource) <= left.get(resource).max(0))
    }

    /// Returns the time by which a queue has room for `requests`.
    pub(crate) fn earliest(&self, queue: QueueId, requests: &Amounts) -> Time {
        let (mut left, mut at) = (self.left(queue), self.cluster.now);
        let mut ending = self.ending(queue);
        while !self.fits(queue, requests, &left) {
            let Some((end, group)) = ending.next().filter(|(end, _)| *end != UNKNOWN) else { return UNKNOWN };
            left += &group.requests;
            at = at.max(end);
        }
        at
    }

    /// Keeps room for a group from the time `at`, when the groups in `without` have ended too.
    pub(crate) fn claim(&mut self, queue: QueueId, group: &'a Group, at: Time, without: &[GroupId]) {
        let mut spare = self.left_at(queue, at);
        without.iter().filter_map(|id| self.cluster.group(*id)).for_each(|other| spare += &other.requests);
        spare -= &group.requests;
        self.claims[queue].push(Claim { group, at, spare });
    }

    /// Like [`Self::claim`], for a group that can run at the same time as the claims that `is_independent` selects.
    pub(crate) fn claim_beside(
        &mut self,
        queue: QueueId,
        group: &'a Group,
        at: Time,
        is_independent: impl Fn(GroupId) -> bool,
    ) {
        let mut spare = self.left_at(queue, at);
        spare -= &group.requests;

        for other in self.claims[queue].iter_mut().filter(|other| is_independent(other.group.id)) {
            if (other.at..end_of(other.group, other.at)).contains(&at) {
                spare -= &other.group.requests;
            }
            if (at..end_of(group, at)).contains(&other.at) {
                other.spare -= &group.requests;
            }
        }
        self.claims[queue].push(Claim { group, at, spare });
    }

    pub(crate) fn start(&mut self, group: &'a Group) {
        self.tree.path(group).iter().for_each(|&queue| self.totals[queue].used += &group.requests);
        self.add(group);
    }

    pub(crate) fn preempt(&mut self, group: &'a Group, victims: &[&Group]) {
        for victim in victims.iter().filter(|victim| self.victims.insert(victim.id)) {
            for &queue in self.tree.path(victim) {
                self.totals[queue].settled -= &victim.requests;
                if victim.state == State::Running {
                    self.totals[queue].owned -= &victim.requests;
                }
                let end = victim.deadline.unwrap_or(UNKNOWN);
                let outlasted = self.claims[queue].iter_mut().filter(|claim| end > claim.at);
                outlasted.for_each(|claim| claim.spare += &victim.requests);
            }
        }
        self.add(group);
    }

    fn add(&mut self, group: &'a Group) {
        let end = end_of(group, self.cluster.now);
        self.added.insert((end, group.id), group);
        for &queue in self.tree.path(group) {
            self.totals[queue].settled += &group.requests;
            self.totals[queue].owned += &group.requests;
            self.claims[queue].retain(|claim| claim.group.id != group.id);
            let outlasted = self.claims[queue].iter_mut().filter(|claim| end == UNKNOWN || end > claim.at);
            outlasted.for_each(|claim| claim.spare -= &group.requests);
        }
    }
}

/// Returns by how much `requests` on top of `used` exceed `most`.
pub(crate) fn deficits(
    queue: QueueId,
    most: &[(usize, i64)],
    used: &Amounts,
    requests: &Amounts,
) -> impl Iterator<Item = Deficit> {
    most.iter().filter_map(move |&(resource, most)| {
        let amount = used.get(resource).saturating_add(requests.get(resource)).saturating_sub(most);
        (requests.get(resource) > 0 && amount > 0).then_some(Deficit { queue, resource, amount })
    })
}
