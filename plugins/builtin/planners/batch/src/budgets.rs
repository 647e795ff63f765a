//! What is left of each budget. A running group counts with its whole time limit until it ends.

use crate::tree::{QueueId, Tree, UNKNOWN};
use orlop_sdk::planner::{Budget, Cluster, DAY, Group, HOUR, Period, Time};
use std::collections::BTreeMap;
use std::ops::Range;

/// A budget that has too little left for a group. Hours are amounts times hours.
pub(crate) struct Overdraft<'a> {
    pub(crate) queue: QueueId,
    pub(crate) budget: &'a Budget,
    pub(crate) needed: f64,
    pub(crate) left: f64,
}

pub(crate) struct Budgets<'a> {
    cluster: &'a Cluster,
    tree: &'a Tree,
    /// By queue and position of the budget, then by [`payer`]. A budget is added when a pass first needs it.
    committed: BTreeMap<(QueueId, usize), BTreeMap<&'a str, f64>>,
}

impl<'a> Budgets<'a> {
    pub(crate) const fn new(cluster: &'a Cluster, tree: &'a Tree) -> Self {
        Self { cluster, tree, committed: BTreeMap::new() }
    }

    pub(crate) fn overdraft(&mut self, group: &Group) -> Option<Overdraft<'a>> {
        applying(self.tree, group).find_map(|(queue, position, budget)| {
            let needed = cost(self.cluster, group, budget);
            let committed = self.committed(queue, position).get(payer(budget, &group.user)).copied();
            let left = budget.hours - committed.unwrap_or(0.0);
            exceeds(needed, left, budget).then_some(Overdraft { queue, budget, needed, left: left.max(0.0) })
        })
    }

    pub(crate) fn charge(&mut self, group: &'a Group) {
        for (queue, position, budget) in applying(self.tree, group) {
            let needed = cost(self.cluster, group, budget);
            *self.committed(queue, position).entry(payer(budget, &group.user)).or_default() += needed;
        }
    }

    /// Returns when the first of the budgets that this pass needed is renewed.
    pub(crate) fn next_renewal(&self) -> Option<Time> {
        let period = |&(queue, position): &(QueueId, usize)| self.tree[queue].spec.budgets[position].period;
        self.committed.keys().map(|key| period_at(period(key), self.cluster.now).end).min()
    }

    fn committed(&mut self, queue: QueueId, position: usize) -> &mut BTreeMap<&'a str, f64> {
        let (cluster, tree) = (self.cluster, self.tree);
        self.committed.entry((queue, position)).or_insert_with(|| {
            let budget = &tree[queue].spec.budgets[position];
            let period = period_at(budget.period, cluster.now);
            let mut committed: BTreeMap<&str, f64> = BTreeMap::new();
            for account in cluster.accounts.values() {
                if tree[tree.find(&account.queue)].path.contains(&queue) {
                    let days = account.days.iter().rev().take_while(|day| day.day * DAY >= period.start);
                    let recorded: f64 = days.filter_map(|day| day.hours.get(budget.resource)).sum();
                    let since = hours(account.allocated.get(budget.resource), cluster.now - account.as_of);
                    *committed.entry(payer(budget, &account.user)).or_default() += recorded + since;
                }
            }
            for &(deadline, id) in &tree[queue].deadlines {
                let Some(group) = cluster.running.get(&id) else { continue };
                let end = if deadline == UNKNOWN { period.end } else { deadline };
                *committed.entry(payer(budget, &group.user)).or_default() +=
                    hours(group.requests.get(budget.resource), end - cluster.now);
            }
            committed
        })
    }
}

/// Returns the budgets that a group draws on, each with its queue and position.
pub(crate) fn applying<'a>(
    tree: &'a Tree,
    group: &Group,
) -> impl Iterator<Item = (QueueId, usize, &'a Budget)> {
    let of_queue = move |&queue: &QueueId| {
        tree[queue].spec.budgets.iter().enumerate().map(move |(position, budget)| (queue, position, budget))
    };
    tree.path(group)
        .iter()
        .flat_map(of_queue)
        .filter(|(_, _, budget)| group.requests.get(budget.resource) > 0)
}

/// Returns the most that a waiting group can draw on a budget.
pub(crate) fn cost(cluster: &Cluster, group: &Group, budget: &Budget) -> f64 {
    let gang_deadline = group.completes.and_then(|gang| cluster.running.get(&gang)?.deadline);
    let duration = gang_deadline.map(|deadline| deadline - cluster.now).or(group.time_limit);
    duration.map_or(f64::INFINITY, |duration| hours(group.requests.get(budget.resource), duration))
}

/// Ignores rounding errors, so that a budget can be used up exactly.
pub(crate) fn exceeds(needed: f64, left: f64, budget: &Budget) -> bool {
    needed > left + budget.hours * 1e-12
}

fn hours(amount: i64, duration: Time) -> f64 {
    amount as f64 * duration.max(0) as f64 / HOUR as f64
}

const fn payer<'a>(budget: &Budget, user: &'a str) -> &'a str {
    if budget.per_user { user } else { "" }
}

/// Returns the calendar period that contains `now`.
pub(crate) fn period_at(period: Period, now: Time) -> Range<Time> {
    let today = now.div_euclid(DAY);
    let months = |length: i64| {
        // No month is longer than 31 days, so the search begins at or before the current one.
        let from = today.max(0) / 31 / length;
        let current = (from..).find(|n| first_day((n + 1) * length) > today).unwrap_or(from);
        first_day(current * length)..first_day((current + 1) * length)
    };
    let monday = today - (today + 3).rem_euclid(7);
    let days = match period {
        Period::Day => today..today + 1,
        Period::Week => monday..monday + 7,
        Period::Month => months(1),
        Period::Quarter => months(3),
        Period::Year => months(12),
    };
    days.start * DAY..days.end * DAY
}

/// Returns the first day of a month. Both count from January 1970.
const fn first_day(month: i64) -> i64 {
    // In a year that begins in March, the leap day is the last.
    let since_march = 1970 * 12 + month - 2;
    let (year, month) = (since_march / 12, since_march % 12);
    year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 - 719_468
}
