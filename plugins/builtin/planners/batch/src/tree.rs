//! The hierarchy of queues, and the groups that run in each. Its root stands for the whole cluster.
//!
//! A queue with a user limit has a further node for each user, whose limit that is. Such a node is on the paths of the
//! user's groups, but it is no child of the queue, and takes no part in the order.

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
    /// The user whose limit it stands for, if it is no queue.
    pub(crate) user: Option<String>,
    /// By user, the path with the user's nodes. Empty without a user limit on the path.
    user_paths: BTreeMap<String, Vec<QueueId>>,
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
    /// The cluster, the queues, and then the users.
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
        if cluster.queues.iter().any(|queue| !queue.user_limit.is_empty()) {
            cluster.waiting.values().for_each(|group| tree.add_user(group));
        }
        tree
    }

    /// Returns the nodes of the cluster and the queues.
    pub(crate) fn queues(&self) -> &[Node] {
        &self.nodes[..=self.ids.len()]
    }

    /// Must be called for every group before [`Self::path`].
    pub(crate) fn add_user(&mut self, group: &Group) {
        self.user_path(self.find(&group.queue), &group.user);
    }

    /// Returns a user's path, after adding its nodes, or `None` if it is the queue's own.
    fn user_path(&mut self, queue: QueueId, user: &str) -> Option<Vec<QueueId>> {
        if self[queue].path.iter().all(|&above| self[above].spec.user_limit.is_empty()) {
            return None;
        }
        if let Some(known) = self[queue].user_paths.get(user) {
            return Some(known.clone());
        }

        let parent = *self[queue].path.get(1)?;
        let mut path = self.user_path(parent, user).unwrap_or_else(|| self[parent].path.clone());
        path.insert(0, queue);

        if !self[queue].spec.user_limit.is_empty() {
            path.insert(0, self.nodes.len());
            let spec = Queue { limit: self[queue].spec.user_limit.clone(), ..Queue::default() };
            self.nodes.push(Node {
                spec,
                path: path.clone(),
                user: Some(user.to_owned()),
                ..Node::default()
            });
        }
        self.nodes[queue].user_paths.insert(user.to_owned(), path.clone());
        Some(path)
    }

    /// Returns [`CLUSTER`] for a queue that does not exist.
    pub(crate) fn find(&self, name: &str) -> QueueId {
        self.ids.get(name).copied().unwrap_or(CLUSTER)
    }

    /// Returns the path of a group's queue, with the nodes of its user.
    pub(crate) fn path(&self, group: &Group) -> &[QueueId] {
        let node = &self[self.find(&group.queue)];
        node.user_paths.get(&group.user).unwrap_or(&node.path)
    }

    /// Returns the same nodes in the order in which a group waits for them: nothing shared is kept for a user at a limit.
    pub(crate) fn users_first(&self, group: &Group) -> impl Iterator<Item = QueueId> {
        let path = self.path(group).iter().copied();
        let users = path.clone().filter(|&node| self[node].user.is_some());
        users.chain(path.filter(|&node| self[node].user.is_none()))
    }

    /// Returns from when another group may evict a running one.
    pub(crate) fn protected_until(&self, group: &Group) -> Option<Time> {
        let min_run_time = self[self.find(&group.queue)].spec.min_run_time;
        let started = group.started.filter(|_| min_run_time > 0 && group.state == State::Running)?;
        Some(started.saturating_add(min_run_time))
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
        self.add_user(group);
        let queue = self.find(&group.queue);
        let is_leaving = group.state == State::Terminating;
        if is_leaving {
            self.terminating.insert(group.id);
        } else {
            self.nodes[queue].priorities.insert((group.priority, group.id));
        }
        for queue in self.path(group).to_vec() {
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
        for queue in self.path(group).to_vec() {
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
