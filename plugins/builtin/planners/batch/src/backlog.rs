//! The waiting groups, by queue and user.

use crate::unfit::Unfit;
use orlop_sdk::planner::{Amounts, Group, GroupId, Time};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Orders the groups of one user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    pub(crate) priority: Reverse<i32>,
    pub(crate) submitted: Time,
    pub(crate) id: GroupId,
}

impl Place {
    pub(crate) const fn of(group: &Group) -> Self {
        Self { priority: Reverse(group.priority), submitted: group.submitted, id: group.id }
    }
}

/// The groups of one user that the totals cannot tell apart. If one of them does not fit, the others are not visited.
pub(crate) struct Class {
    pub(crate) requests: Amounts,
    pub(crate) time_limit: Option<Time>,
    pub(crate) priority: i32,
    pub(crate) places: BTreeSet<Place>,
}

type ClassKey = (Vec<i64>, Option<Time>, i32, bool);

fn class_of(group: &Group) -> ClassKey {
    (group.requests.0.clone(), group.time_limit, group.priority, group.never_preempts)
}

/// The waiting groups of one user in one queue.
#[derive(Default)]
pub(crate) struct Line {
    pub(crate) places: BTreeSet<Place>,
    pub(crate) classes: BTreeMap<ClassKey, Class>,
}

#[derive(Default)]
pub(crate) struct Backlog {
    queues: BTreeMap<String, BTreeMap<String, Line>>,
    /// The groups that replace lost pods of a gang. They are in no line.
    pub(crate) completing: BTreeSet<GroupId>,
    /// The groups that cannot fit, with the reason. They are in no line.
    pub(crate) unfit: BTreeMap<GroupId, Unfit>,
}

impl Backlog {
    /// Returns the users who wait in a queue.
    pub(crate) fn lines(&self, queue: &str) -> impl Iterator<Item = (&String, &Line)> {
        self.queues.get(queue).into_iter().flatten()
    }

    pub(crate) fn classes(&self) -> impl Iterator<Item = &Class> {
        self.queues.values().flat_map(BTreeMap::values).flat_map(|line| line.classes.values())
    }

    pub(crate) fn insert(&mut self, group: &Group) {
        if group.completes.is_some() {
            self.completing.insert(group.id);
            return;
        }
        let line = self.queues.entry(group.queue.clone()).or_default().entry(group.user.clone()).or_default();
        let class = line.classes.entry(class_of(group)).or_insert_with(|| Class {
            requests: group.requests.clone(),
            time_limit: group.time_limit,
            priority: group.priority,
            places: BTreeSet::new(),
        });
        class.places.insert(Place::of(group));
        line.places.insert(Place::of(group));
    }

    pub(crate) fn remove(&mut self, group: &Group) {
        self.completing.remove(&group.id);
        self.unfit.remove(&group.id);
        let Some(lines) = self.queues.get_mut(&group.queue) else { return };
        let Some(line) = lines.get_mut(&group.user) else { return };
        let (place, key) = (Place::of(group), class_of(group));
        line.places.remove(&place);
        if line
            .classes
            .get_mut(&key)
            .is_some_and(|class| class.places.remove(&place) && class.places.is_empty())
        {
            line.classes.remove(&key);
        }
        if line.places.is_empty() {
            lines.remove(&group.user);
        }
        if lines.is_empty() {
            self.queues.remove(&group.queue);
        }
    }
}
