//! How much of its wait counts in a group's favor.
//!
//! A group ages from its submission, but its queues pay for every start, and its user for every *turn*: a start that was not
//! a backfill. They pay in proportion to the work, so those who flood the queue share the turns by age fairly.

use crate::backlog::Backlog;
use crate::planner::View;
use crate::tree::{QueueId, Tree};
use crate::usage::Load;
use orlop_sdk::planner::{Changes, Cluster, Group, GroupId, Time};
use std::collections::BTreeMap;

/// A turn costs a user this many times the predicted cluster time. So aging alone wins at most half of the cluster.
const TURN_COST: f64 = 2.0;

/// The time from which the groups of a user or a queue age. It can be in the future.
#[derive(Clone, Copy, Default)]
pub(crate) struct Clock(Option<Time>);

impl Clock {
    pub(crate) fn age(self, group: &Group, now: Time) -> Time {
        let since = self.0.map_or(group.submitted, |since| since.max(group.submitted));
        now.saturating_sub(since).max(0)
    }
}

/// The clocks of one queue.
#[derive(Default)]
struct Clocks {
    with_descendants: Clock,
    own: Clock,
    users: BTreeMap<String, Clock>,
}

/// A user or queue that is ranked against its siblings.
#[derive(Clone, Copy)]
pub(crate) enum Competitor<'a> {
    /// A queue with its descendants.
    Queue(QueueId),
    /// The groups of a queue itself, which compete with its children.
    OwnGroups(QueueId),
    User(QueueId, &'a str),
}

impl Competitor<'_> {
    pub(crate) fn weight(self, view: View) -> u32 {
        match self {
            Self::Queue(queue) => view.tree[queue].spec.weight.max(1),
            Self::OwnGroups(_) | Self::User(..) => 1,
        }
    }

    /// Returns the age that it pays for running a group. A queue that gets exactly its weight keeps its age.
    fn cost(self, view: View, group: &Group, run_time: Time) -> Time {
        let parent = match self {
            Self::Queue(queue) => view.tree[queue].path.get(1).copied(),
            Self::OwnGroups(queue) => Some(queue),
            Self::User(..) => None,
        };

        let size = Load::default().dominant_share(&group.requests, view.cluster);
        let rate = parent.map_or(size * TURN_COST, |parent| {
            // Without a maximum, a series of large groups would wait for months among many busy queues.
            let Demand { total_weight, largest_weight, .. } = view.demands[parent];
            (size * total_weight).min(TURN_COST * largest_weight) / f64::from(self.weight(view))
        });
        (run_time as f64 * rate) as Time
    }
}

/// Returns the queues that pay for a group.
fn queues_of(tree: &Tree, group: &Group) -> impl Iterator<Item = Competitor<'static>> {
    let queue = tree.find(&group.queue);
    tree[queue].path.iter().copied().map(Competitor::Queue).chain([Competitor::OwnGroups(queue)])
}

/// A group that has ended.
struct Correction {
    group: Group,
    /// Its run time minus the prediction.
    excess: Time,
}

#[derive(Default)]
pub(crate) struct Aging {
    queues: BTreeMap<String, Clocks>,
    /// When this instance began. It does not know the earlier turns, so the age from that time lasts for one turn only.
    began: Option<Time>,
    /// The run time that the queues of each running group have paid for.
    prepaid: BTreeMap<GroupId, Time>,
    corrections: Vec<Correction>,
}

impl Aging {
    pub(crate) fn changing(&mut self, cluster: &Cluster, changes: &Changes) {
        if changes.full {
            self.began.get_or_insert(changes.now);
            self.prepaid.clear();
        }

        for id in &changes.removed {
            if let Some(prepaid) = self.prepaid.remove(id)
                && let Some(group) = cluster.running.get(id)
                && let Some(started) = group.started
            {
                self.corrections
                    .push(Correction { group: group.clone(), excess: changes.now - started - prepaid });
            }
        }
    }

    /// Charges or refunds the queues of the groups that have ended, so that wrong predictions do not distort the weights.
    pub(crate) fn correct(&mut self, view: View) {
        for Correction { group, excess } in std::mem::take(&mut self.corrections) {
            for queue in queues_of(view.tree, &group) {
                let cost = queue.cost(view, &group, excess);
                let since = self.clock(view, queue).0.map(|since| since.saturating_add(cost));
                self.set(view, queue, Clock(since));
            }
        }
    }

    pub(crate) fn clock(&self, view: View, competitor: Competitor) -> Clock {
        let clocks = |queue: QueueId| self.queues.get(&view.tree[queue].spec.name);
        let clock = match competitor {
            Competitor::Queue(queue) => clocks(queue).map(|clocks| clocks.with_descendants),
            Competitor::OwnGroups(queue) => clocks(queue).map(|clocks| clocks.own),
            Competitor::User(queue, user) => clocks(queue).and_then(|clocks| clocks.users.get(user).copied()),
        };
        clock.unwrap_or_default()
    }

    /// Returns a clock as it is after a turn.
    pub(crate) fn after(&self, view: View, clock: Clock, competitor: Competitor, group: &Group) -> Clock {
        let now = view.cluster.now;
        let Some(run_time) = view.usage.predict(view.tree, group) else { return Clock(Some(now)) };

        // A young group that is backfilled must not take the age of the others in its queue.
        let submitted = match competitor {
            Competitor::Queue(queue) | Competitor::OwnGroups(queue) => view.demands[queue].oldest,
            Competitor::User(..) => Some(group.submitted),
        };
        let since = clock.0.or(self.began).max(submitted).map_or(now, |since| since.min(now));
        Clock(Some(since.saturating_add(competitor.cost(view, group, run_time))))
    }

    /// Must be called for every group that starts.
    pub(crate) fn charge_queues(&mut self, view: View, group: &Group) {
        for queue in queues_of(view.tree, group) {
            self.charge(view, queue, group);
        }
        if let Some(run_time) = view.usage.predict(view.tree, group) {
            self.prepaid.insert(group.id, run_time);
        }
    }

    /// Charges a user or a queue for a group that has just started.
    pub(crate) fn charge(&mut self, view: View, competitor: Competitor, group: &Group) {
        let clock = self.after(view, self.clock(view, competitor), competitor, group);
        self.set(view, competitor, clock);
    }

    fn set(&mut self, view: View, competitor: Competitor, clock: Clock) {
        let (Competitor::Queue(queue) | Competitor::OwnGroups(queue) | Competitor::User(queue, _)) =
            competitor;
        let clocks = self.queues.entry(view.tree[queue].spec.name.clone()).or_default();
        match competitor {
            Competitor::Queue(_) => clocks.with_descendants = clock,
            Competitor::OwnGroups(_) => clocks.own = clock,
            Competitor::User(_, user) => _ = clocks.users.insert(user.to_owned(), clock),
        }
    }
}

/// What waits in and below a queue. The weights are those of its waiting children, and 1 for its own groups.
#[derive(Clone, Copy, Default)]
pub(crate) struct Demand {
    total_weight: f64,
    largest_weight: f64,
    /// The earliest submission among the first groups of the users.
    oldest: Option<Time>,
}

impl Demand {
    fn add(&mut self, weight: u32, submitted: Time) {
        self.total_weight += f64::from(weight);
        self.largest_weight = self.largest_weight.max(weight.into());
        self.oldest = Some(self.oldest.map_or(submitted, |oldest| oldest.min(submitted)));
    }
}

pub(crate) fn demands(tree: &Tree, backlog: &Backlog) -> Vec<Demand> {
    let mut demands = vec![Demand::default(); tree.queues().len()];
    for (queue, node) in tree.queues().iter().enumerate().rev().filter(|(_, node)| node.paused_by.is_none()) {
        let firsts = backlog.lines(&node.spec.name).filter_map(|(_, line)| line.places.first());
        if let Some(oldest) = firsts.map(|place| place.submitted).min() {
            demands[queue].add(1, oldest);
        }

        if let Some(oldest) = demands[queue].oldest
            && let Some(&parent) = node.path.get(1)
        {
            demands[parent].add(node.spec.weight.max(1), oldest);
        }
    }
    demands
}
