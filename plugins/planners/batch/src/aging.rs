//! How much of its wait counts in a group's favor.
//!
//! A group ages from its submission, but its user and its queues pay for every *turn*: a start that was not a backfill. So
//! a series of large groups keeps most of its age, and runs without draining the cluster again for each. A flood of small
//! groups pays more than it gains, and fair share alone orders it.

use crate::backlog::Backlog;
use crate::planner::View;
use crate::room::Room;
use crate::tree::{QueueId, Tree};
use orlop_sdk::planner::{Amounts, Group, Time};
use std::collections::BTreeMap;

/// A turn costs this many times the predicted run time. So aging alone keeps one group running for half of the time.
const TURN_COST: f64 = 2.0;
/// A turn costs all of the age if it brings the use to this many times the group's requests.
const FLOOD_SIZE: i64 = 8;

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

/// A group's turn, for one of the competitors that pay for it.
pub(crate) struct Turn<'a> {
    pub(crate) competitor: Competitor<'a>,
    pub(crate) group: &'a Group,
    /// What the user or queue uses with it.
    pub(crate) in_use: &'a Amounts,
    /// Whether it was out of order. A queue then adds its cost to that of earlier turns, so that weights hold.
    pub(crate) is_extra: bool,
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

    /// Returns how many times as much it pays as the sibling with the largest weight, so that aging follows the weights.
    fn cost_factor(self, view: View) -> f64 {
        let parent = match self {
            Self::Queue(queue) => view.tree[queue].path.get(1).copied(),
            Self::OwnGroups(queue) => Some(queue),
            Self::User(..) => None,
        };
        parent.map_or(1.0, |parent| view.largest_weights[parent] / f64::from(self.weight(view)))
    }
}

#[derive(Default)]
pub(crate) struct Aging {
    queues: BTreeMap<String, Clocks>,
    /// When this instance began. It does not know the earlier turns, so the age from that time lasts for one turn only.
    pub(crate) began: Option<Time>,
}

impl Aging {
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
    pub(crate) fn after(&self, view: View, clock: Clock, turn: &Turn) -> Clock {
        let now = view.cluster.now;
        let Some(run_time) = view.usage.predict(view.tree, turn.group) else { return Clock(Some(now)) };

        let mut requests = turn.group.requests.iter();
        let runs_many = requests.all(|(resource, amount)| turn.in_use.get(resource) / FLOOD_SIZE >= amount);
        let age = if runs_many { 0 } else { Clock(clock.0.or(self.began)).age(turn.group, now) };

        let cost = run_time as f64 * TURN_COST * turn.competitor.cost_factor(view);
        let debt = clock.0.filter(|since| {
            *since > now && turn.is_extra && !matches!(turn.competitor, Competitor::User(..))
        });
        Clock(Some(debt.unwrap_or(now - age).saturating_add(cost as Time)))
    }

    /// Charges the user and the queues of a group that has just started. `started` has all starts of the pass.
    pub(crate) fn charge_turn<'a>(
        &mut self,
        view: View,
        room: &Room,
        group: &Group,
        started: impl Iterator<Item = &'a Group>,
        is_extra: bool,
    ) {
        let queue = view.tree.find(&group.queue);
        let account = view.cluster.accounts.get(&(group.queue.clone(), group.user.clone()));
        let mut in_use = account.map(|account| account.allocated.clone()).unwrap_or_default();
        for other in started.filter(|other| other.queue == group.queue && other.user == group.user) {
            in_use += &other.requests;
        }
        self.charge(
            view,
            &Turn { competitor: Competitor::User(queue, &group.user), group, is_extra, in_use: &in_use },
        );

        let mut in_use = room.owned(queue).clone();
        view.tree[queue].children.iter().for_each(|&child| in_use -= room.owned(child));
        self.charge(
            view,
            &Turn { competitor: Competitor::OwnGroups(queue), group, is_extra, in_use: &in_use },
        );

        for &above in &view.tree[queue].path {
            self.charge(
                view,
                &Turn { competitor: Competitor::Queue(above), group, is_extra, in_use: room.owned(above) },
            );
        }
    }

    fn charge(&mut self, view: View, turn: &Turn) {
        let competitor = turn.competitor;
        let clock = self.after(view, self.clock(view, competitor), turn);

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

/// Returns, for each queue, the largest weight among its children in which groups wait. It is at least 1.
pub(crate) fn largest_weights(tree: &Tree, backlog: &Backlog) -> Vec<f64> {
    let mut largest = vec![1.0_f64; tree.nodes.len()];
    for node in &tree.nodes {
        if node.paused_by.is_none() && backlog.lines(&node.spec.name).next().is_some() {
            for &[child, parent] in node.path.array_windows() {
                largest[parent] = largest[parent].max(tree[child].spec.weight.into());
            }
        }
    }
    largest
}
