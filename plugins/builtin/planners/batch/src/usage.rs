//! What queues and users have used, and how long their groups usually run.

use crate::tree::{QueueId, Tree};
use orlop_sdk::planner::{Account, Amounts, Cluster, DAY, Group, HOUR, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::f64::consts::LN_2;

/// For each resource: the amount in use, plus the amount that was in use on average, with recent days counting more.
#[derive(Clone, Debug, Default)]
pub(crate) struct Load(Vec<f64>);

impl Load {
    fn add_scaled(&mut self, amounts: impl Iterator<Item = (usize, f64)>, factor: f64) {
        for (resource, amount) in amounts {
            if self.0.len() <= resource {
                self.0.resize(resource + 1, 0.0);
            }
            self.0[resource] += amount * factor;
        }
    }

    pub(crate) fn add(&mut self, other: &Self, factor: f64) {
        self.add_scaled(other.0.iter().copied().enumerate(), factor);
    }

    pub(crate) fn charge(&mut self, amounts: &Amounts) {
        self.charge_part(amounts, 1.0);
    }

    pub(crate) fn charge_part(&mut self, amounts: &Amounts, part: f64) {
        self.add_scaled(amounts.iter().map(|(resource, amount)| (resource, amount as f64)), part);
    }

    pub(crate) fn mean<'a>(loads: impl ExactSizeIterator<Item = &'a Self>) -> Self {
        let (mut mean, part) = (Self::default(), 1.0 / loads.len() as f64);
        loads.for_each(|load| mean.add(load, part));
        mean
    }

    /// Returns the largest fraction of any of the cluster's resources that this load has once `requests` are added.
    pub(crate) fn dominant_share(&self, requests: &Amounts, cluster: &Cluster) -> f64 {
        let share = |(resource, total): (usize, i64)| {
            (self.0.get(resource).unwrap_or(&0.0) + requests.get(resource) as f64) / total as f64
        };
        // Aging scales the share, so it must not be 0.
        cluster.capacity.allocatable.iter().map(share).fold(1e-6, f64::max)
    }
}

/// A load as a linear function of the time of day, so that it need not be updated in every pass.
#[derive(Clone, Default)]
struct Trend {
    at_midnight: Load,
    allocated: Load,
}

impl Trend {
    fn add(&mut self, other: &Self, factor: f64) {
        self.at_midnight.add(&other.at_midnight, factor);
        self.allocated.add(&other.allocated, factor);
    }
}

#[derive(Default)]
struct User {
    trend: Trend,
    run_time: Option<Time>,
}

#[derive(Default)]
pub(crate) struct Usage {
    /// The day for which the trends hold.
    day: Option<i64>,
    /// Converts an amount times milliseconds to an average amount.
    per_millisecond: f64,
    /// For each queue, without its descendants.
    queues: Vec<(Trend, BTreeMap<String, User>)>,
    changed: BTreeSet<(String, String)>,
}

impl Usage {
    pub(crate) fn changing(&mut self, account: &Account) {
        self.changed.insert((account.queue.clone(), account.user.clone()));
    }

    /// Reads the accounts that have changed, or all of them on a new day.
    pub(crate) fn update(&mut self, cluster: &Cluster, tree: &Tree, half_life: Time) {
        let today = cluster.now.div_euclid(DAY);
        let changed = std::mem::take(&mut self.changed);
        let accounts: Vec<&Account> = if self.day.replace(today) == Some(today) {
            changed.iter().filter_map(|key| cluster.accounts.get(key)).collect()
        } else {
            self.queues = tree.queues().iter().map(|_| Default::default()).collect();
            cluster.accounts.values().collect()
        };
        self.per_millisecond = LN_2 / half_life as f64;
        for account in accounts {
            let mut trend = Trend::default();
            for day in &account.days {
                let decay = (((day.day - today) * DAY) as f64 / half_life as f64).exp2();
                let factor = decay * HOUR as f64 * self.per_millisecond;
                trend.at_midnight.add_scaled(day.hours.iter().copied().enumerate(), factor);
            }
            trend.allocated.charge(&account.allocated);
            let counted = (account.as_of - today * DAY) as f64 * self.per_millisecond;
            trend.at_midnight.add(&trend.allocated, 1.0 - counted);

            let (sum, users) = &mut self.queues[tree.find(&account.queue)];
            let user = users.entry(account.user.clone()).or_default();
            sum.add(&user.trend, -1.0);
            sum.add(&trend, 1.0);
            // The mean of the last two, as in Tsafrir, Etsion and Feitelson's EASY++.
            let last = &account.run_times[..account.run_times.len().min(2)];
            *user = User { trend, run_time: last.iter().sum::<Time>().checked_div(last.len() as Time) };
        }
    }

    fn load(&self, trend: &Trend, now: Time) -> Load {
        let mut load = trend.at_midnight.clone();
        load.add(&trend.allocated, now.rem_euclid(DAY) as f64 * self.per_millisecond);
        load
    }

    /// Returns the load of a queue without its descendants.
    pub(crate) fn of_queue(&self, queue: QueueId, now: Time) -> Load {
        self.load(&self.queues[queue].0, now)
    }

    /// The same, without what is in use now.
    pub(crate) fn past_of_queue(&self, queue: QueueId, now: Time) -> Load {
        let mut load = self.of_queue(queue, now);
        load.add(&self.queues[queue].0.allocated, -1.0);
        load
    }

    pub(crate) fn of_user(&self, queue: QueueId, user: &str, now: Time) -> Load {
        self.queues[queue].1.get(user).map(|user| self.load(&user.trend, now)).unwrap_or_default()
    }

    /// Returns how long a user's groups usually run.
    pub(crate) fn run_time(&self, queue: QueueId, user: &str) -> Option<Time> {
        self.queues[queue].1.get(user)?.run_time
    }

    /// Returns how long a group is expected to run.
    pub(crate) fn predict(&self, tree: &Tree, group: &Group) -> Option<Time> {
        capped(self.run_time(tree.find(&group.queue), &group.user), group.time_limit)
    }
}

/// Returns the shorter of a usual run time and a time limit.
pub(crate) fn capped(run_time: Option<Time>, time_limit: Option<Time>) -> Option<Time> {
    run_time.into_iter().chain(time_limit).min()
}
