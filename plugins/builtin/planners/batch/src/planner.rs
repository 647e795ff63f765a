//! Keeps the indexes up to date, and runs passes.

use crate::aging::{Aging, Demand, demands};
use crate::backlog::Backlog;
use crate::config::Config;
use crate::memory::{Memory, Reservation};
use crate::pass::Pass;
use crate::report::Reporter;
use crate::tree::{Tree, UNKNOWN};
use crate::usage::Usage;
use orlop_sdk::planner::{Changes, Cluster, DAY, Host, Plan, Planner, State, Time};
use std::cell::RefCell;

/// The shortest interval at which groups that cannot fit are reconsidered.
const RECONSIDER_INTERVAL: Time = 5_000;

/// The built-in planner.
#[derive(Default)]
pub struct BatchPlanner {
    config: Config,
    /// `None` after the queues have changed.
    tree: Option<Tree>,
    backlog: Backlog,
    usage: Usage,
    aging: RefCell<Aging>,
    memory: Memory,
    reporter: Reporter,
    /// Whether groups that could not fit may fit now.
    is_revised: bool,
    reconsider_after: Option<Time>,
}

/// What all parts of a pass read.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) config: &'a Config,
    pub(crate) tree: &'a Tree,
    pub(crate) backlog: &'a Backlog,
    pub(crate) usage: &'a Usage,
    /// The only part that a pass changes: each turn affects the order of the groups behind it.
    pub(crate) aging: &'a RefCell<Aging>,
    /// By queue.
    pub(crate) demands: &'a [Demand],
}

impl Planner for BatchPlanner {
    fn new(config: &[u8]) -> Result<Self, String> {
        Ok(Self { config: orlop_sdk::parse_config(config)?, ..Self::default() })
    }

    fn changing(&mut self, cluster: &Cluster, changes: &Changes) {
        self.aging.get_mut().changing(cluster, changes);
        if changes.full {
            *self = Self { config: self.config, aging: std::mem::take(&mut self.aging), ..Self::default() };
        } else {
            self.forget(cluster, changes);
        }
        if changes.queues.is_some() {
            (self.tree, self.usage) = Default::default();
        }
        let is_revised = changes.queues.is_some() || changes.capacity.revision != cluster.capacity.revision;
        self.is_revised |= is_revised;

        // Budgets are renewed at midnight.
        let is_new_day = changes.now.div_euclid(DAY) != cluster.now.div_euclid(DAY);
        if is_revised
            || is_new_day
            || changes.reservations.as_ref().is_some_and(|windows| *windows != cluster.reservations)
            || !changes.capacity.free.fits_in(&cluster.capacity.free)
        {
            self.memory.changed();
        }
        for group in &changes.groups {
            if group.state != State::Waiting {
                self.tree.iter_mut().for_each(|tree| tree.insert(group));
                continue;
            }
            self.tree.iter_mut().for_each(|tree| tree.add_user(group));
            self.backlog.insert(group);
            self.memory.arrived.insert(group.id);
            self.memory.partitions.add_unknown(group);
            self.reporter.arrived(group.id);
            let reservations = &mut self.memory.holders.reservations;
            if group.reserved && reservations.iter().all(|reservation| reservation.group != group.id) {
                let at = group.reserved_at.unwrap_or(UNKNOWN);
                reservations.push(Reservation { at, ..Reservation::pending(group.id, changes.now) });
            }
        }
        changes.accounts.iter().for_each(|account| self.usage.changing(account));
    }

    async fn plan(&mut self, cluster: &Cluster, host: &Host) -> Plan {
        let reconsider_at = self.reconsider(cluster);
        let tree = &*self.tree.get_or_insert_with(|| Tree::new(cluster));
        self.usage.update(cluster, tree, self.config.half_life());
        let view = View {
            cluster,
            config: &self.config,
            tree,
            backlog: &self.backlog,
            usage: &self.usage,
            aging: &self.aging,
            demands: &demands(tree, &self.backlog),
        };
        self.aging.borrow_mut().correct(view);

        let mut pass = Pass::new(view, host, &mut self.memory);
        pass.run().await;
        let statuses = if cluster.report { self.reporter.report(&mut pass).await } else { Vec::new() };
        let (wake_at, unfit) = pass.finish();

        for (id, cause) in unfit {
            if let Some(group) = cluster.waiting.get(&id) {
                self.backlog.remove(group);
                self.memory.partitions.remove(group);
            }
            self.backlog.unfit.insert(id, cause);
        }
        Plan {
            statuses,
            wake_at: [wake_at, reconsider_at, self.reporter.next_report(cluster)].into_iter().flatten().min(),
            ..Plan::default()
        }
    }
}

impl BatchPlanner {
    /// Removes the old versions of the changed groups from the indexes.
    fn forget(&mut self, cluster: &Cluster, changes: &Changes) {
        for id in changes.removed.iter().copied().chain(changes.groups.iter().map(|group| group.id)) {
            if let Some(group) = cluster.waiting.get(&id) {
                self.backlog.remove(group);
                self.memory.partitions.remove(group);
                if self.memory.holders.contains(id) {
                    self.memory.changed();
                    if changes.removed.contains(&id) {
                        self.memory.withdraw(id, changes.now);
                    }
                }
                self.memory.notes.remove(&id);
                self.reporter.forget(id);
            } else if let Some(group) = cluster.running.get(&id) {
                self.tree.iter_mut().for_each(|tree| tree.remove(group));
                self.memory.changed();
            }
        }
    }

    /// Returns the groups that could not fit to their lines if they may fit now, or returns when it will do so.
    fn reconsider(&mut self, cluster: &Cluster) -> Option<Time> {
        if !self.is_revised {
            return None;
        }
        if !self.backlog.unfit.is_empty() {
            if self.reconsider_after.is_some_and(|after| cluster.now < after) {
                return self.reconsider_after;
            }
            self.reconsider_after = Some(cluster.now + RECONSIDER_INTERVAL);
        }
        self.is_revised = false;
        let unfit = std::mem::take(&mut self.backlog.unfit);
        for group in unfit.keys().filter_map(|id| cluster.waiting.get(id)) {
            self.backlog.insert(group);
            self.memory.partitions.add_unknown(group);
        }
        self.reporter.reconsider(unfit);
        None
    }
}
