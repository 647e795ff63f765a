//! The hierarchy of queues, and the groups that run in each. Its root stands for the whole cluster.

use orlop_sdk::planner::{Amounts, Cluster, Group, GroupId, Queue, State, Time, Window};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Index;

/// A position in the [`Tree`]. A parent has a lower one than its children.
pub(crate) type QueueId = usize;

/// The root.
pub(crate) const CLUSTER: QueueId = 0;
/// A time that is unknown, and later than every deadline.
pub(crate) const UNKNOWN: Time = Time::MAX;

#[derive(Default)]
pub(crate) struct Node {
    pub(crate) spec: Queue,
    /// The queue, its ancestors, and last [`CLUSTER`].
    pub(crate) path: Vec<QueueId>,
    pub(crate) children: Vec<QueueId>,
    /// The paused queue on its path.
    pub(crate) paused_by: Option<QueueId>,
    /// The requests of the running and terminating groups in and below it.
    pub(crate) used: Amounts,
    /// The part of `used` that is terminating.
    pub(crate) leaving: Amounts,
    /// The same groups, by deadline.
    pub(crate) deadlines: BTreeSet<(Time, GroupId)>,
    /// How many of them request no resource that it guarantees.
    pub(crate) unguaranteed: usize,
    /// The groups that run in the queue itself, by priority.
    pub(crate) priorities: BTreeSet<(i32, GroupId)>,
}

impl Node {
    fn guarantees_any(&self, group: &Group) -> bool {
        self.spec.guaranteed.iter().any(|(resource, _)| group.requests.get(*resource) > 0)
    }
}

#[derive(Default)]
pub(crate) struct Tree {
    pub(crate) nodes: Vec<Node>,
    pub(crate) terminating: BTreeSet<GroupId>,
    ids: BTreeMap<String, QueueId>,
}

impl Index<QueueId> for Tree {
    type Output = Node;

    fn index(&self, queue: QueueId) -> &Node {
        &self.nodes[queue]
    }
}

impl Tree {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let mut tree = Self::default();
        tree.nodes.push(Node { path: vec![CLUSTER], ..Node::default() });
        for spec in &cluster.queues {
            let (id, parent) = (tree.nodes.len(), tree.find(spec.parent.as_deref().unwrap_or_default()));
            let path = [&[id], &tree[parent].path[..]].concat();
            let paused_by = spec.paused.then_some(id).or(tree[parent].paused_by);
            tree.nodes[parent].children.push(id);
            tree.nodes.push(Node { spec: spec.clone(), path, paused_by, ..Node::default() });
            tree.ids.insert(spec.name.clone(), id);
        }
        cluster.running.values().for_each(|group| tree.insert(group));
        tree
    }

    /// Returns [`CLUSTER`] for a queue that does not exist.
    pub(crate) fn find(&self, name: &str) -> QueueId {
        self.ids.get(name).copied().unwrap_or(CLUSTER)
    }

    /// Returns the path of a group's queue.
    pub(crate) fn path(&self, group: &Group) -> &[QueueId] {
        &self[self.find(&group.queue)].path
    }

    /// Whether a window keeps a group off its nodes if the group starts at `start`.
    fn excludes(&self, window: &Window, group: &Group, start: Time) -> bool {
        window.start < end_of(group, start)
            && start < window.end
            && !self.path(group).iter().any(|&queue| window.queues.contains(&self[queue].spec.name))
    }

    /// Returns the end of a window that leaves too little of the cluster for a group that starts at `start`.
    /// That is only a hint, because a window can also admit namespaces, which a planner does not see.
    pub(crate) fn blocked_until(&self, cluster: &Cluster, group: &Group, start: Time) -> Option<Time> {
        let blocks = |window: &&Window| {
            let rest =
                |resource| cluster.capacity.allocatable.get(resource) - window.allocatable.get(resource);
            self.excludes(window, group, start)
                && group.requests.iter().any(|(resource, amount)| amount > rest(resource))
        };
        cluster.reservations.iter().find(blocks).map(|window| window.end)
    }

    pub(crate) fn insert(&mut self, group: &Group) {
        let queue = self.find(&group.queue);
        let is_leaving = group.state == State::Terminating;
        if is_leaving {
            self.terminating.insert(group.id);
        } else {
            self.nodes[queue].priorities.insert((group.priority, group.id));
        }
        for queue in self[queue].path.clone() {
            let node = &mut self.nodes[queue];
            node.deadlines.insert((group.deadline.unwrap_or(UNKNOWN), group.id));
            node.used += &group.requests;
            node.unguaranteed += usize::from(!node.guarantees_any(group));
            if is_leaving {
                node.leaving += &group.requests;
            }
        }
    }

    pub(crate) fn remove(&mut self, group: &Group) {
        let queue = self.find(&group.queue);
        let is_leaving = self.terminating.remove(&group.id);
        self.nodes[queue].priorities.remove(&(group.priority, group.id));
        for queue in self[queue].path.clone() {
            let node = &mut self.nodes[queue];
            if node.deadlines.remove(&(group.deadline.unwrap_or(UNKNOWN), group.id)) {
                node.used -= &group.requests;
                node.unguaranteed -= usize::from(!node.guarantees_any(group));
            }
            if is_leaving {
                node.leaving -= &group.requests;
            }
        }
    }
}

/// Returns when a group reaches its time limit if it starts at `start`.
pub(crate) fn end_of(group: &Group, start: Time) -> Time {
    group.time_limit.map_or(UNKNOWN, |limit| start.saturating_add(limit))
}
