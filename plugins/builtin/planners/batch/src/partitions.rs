//! Sorts the waiting groups by what they compete for, so that those that do not compete can each have a reservation.

use crate::backlog::Place;
use orlop_sdk::planner::{Cluster, Group, GroupId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// Groups that would make more partitions than this count as able to use all nodes.
const MAX_PARTITIONS: usize = 256;

/// What a group competes for.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Partition {
    /// The nodes that it can use, four in each item. Empty if they are unknown.
    nodes: Vec<u8>,
    /// The resource of which it needs the largest fraction, if that is an extended one such as a GPU.
    device: Option<usize>,
}

impl Partition {
    /// `nodes` is the message of a `check` step that was possible.
    pub(crate) fn new(cluster: &Cluster, group: &Group, nodes: &str) -> Self {
        let nodes: Option<Vec<u8>> = nodes.chars().map(|digit| Some(digit.to_digit(16)? as u8)).collect();

        let fraction = |&(resource, amount): &(usize, i64)| {
            amount as f64 / cluster.capacity.allocatable.get(resource).max(1) as f64
        };
        let dominant = group.requests.iter().max_by(|a, b| fraction(a).total_cmp(&fraction(b)));
        let is_extended =
            |resource: &usize| cluster.resources.get(*resource).is_some_and(|name| name.contains('/'));
        Self {
            nodes: nodes.unwrap_or_default(),
            device: dominant.map(|(resource, _)| resource).filter(is_extended),
        }
    }

    fn shares_nodes(&self, other: &Self) -> bool {
        self.nodes.is_empty()
            || other.nodes.is_empty()
            || self.nodes.iter().zip(&other.nodes).any(|(a, b)| a & b != 0)
    }

    fn competes(&self, other: &Self) -> bool {
        self.device == other.device && self.shares_nodes(other)
    }
}

/// The groups of a partition, by queue and user.
type Members = BTreeMap<(String, String), BTreeSet<Place>>;

#[derive(Default)]
pub(crate) struct Partitions {
    groups: BTreeMap<GroupId, Rc<Partition>>,
    members: BTreeMap<Rc<Partition>, Members>,
    /// The waiting groups whose partition is unknown. They compete with all others.
    pub(crate) unknown: BTreeSet<GroupId>,
    /// When the host may be asked about more of them.
    pub(crate) next_check: Option<Time>,
}

impl Partitions {
    pub(crate) fn add_unknown(&mut self, group: &Group) {
        // Replacements get no reservation.
        if group.completes.is_none() {
            self.unknown.insert(group.id);
        }
    }

    pub(crate) fn insert(&mut self, group: &Group, mut partition: Partition) {
        self.remove(group);
        if self.members.len() >= MAX_PARTITIONS && !self.members.contains_key(&partition) {
            partition.nodes = Vec::new();
        }

        let entry = self.members.entry(Rc::new(partition));
        self.groups.insert(group.id, entry.key().clone());
        entry
            .or_default()
            .entry((group.queue.clone(), group.user.clone()))
            .or_default()
            .insert(Place::of(group));
    }

    pub(crate) fn remove(&mut self, group: &Group) {
        self.unknown.remove(&group.id);
        let Some(partition) = self.groups.remove(&group.id) else { return };
        let Some(members) = self.members.get_mut(&partition) else { return };

        let account = (group.queue.clone(), group.user.clone());
        if members
            .get_mut(&account)
            .is_some_and(|places| places.remove(&Place::of(group)) && places.is_empty())
        {
            members.remove(&account);
        }
        if members.is_empty() {
            self.members.remove(&partition);
        }
    }

    pub(crate) fn compete(&self, a: GroupId, b: GroupId) -> bool {
        self.groups.get(&a).zip(self.groups.get(&b)).is_none_or(|(a, b)| a.competes(b))
    }

    pub(crate) fn share_nodes(&self, a: GroupId, b: GroupId) -> bool {
        self.groups.get(&a).zip(self.groups.get(&b)).is_none_or(|(a, b)| a.shares_nodes(b))
    }

    /// Returns the groups that compete with none of `holders`, as one set for each partition, queue and user.
    pub(crate) fn independent_of(&self, holders: &[GroupId]) -> impl Iterator<Item = &BTreeSet<Place>> {
        let is_independent = move |partition: &Partition| {
            holders.iter().all(|id| self.groups.get(id).is_some_and(|held| !held.competes(partition)))
        };
        self.members
            .iter()
            .filter(move |(partition, _)| is_independent(partition))
            .flat_map(|(_, members)| members.values())
    }
}
