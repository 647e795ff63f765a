//! The changes that a planner has yet to be told about.

use super::groups::Groups;
use super::ledger::{AccountKey, Ledger};
use super::queues::Queues;
use super::resources::Resources;
use orlop_apimachinery::protocol::planner::{Changes, DAY, GroupId, Time};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of groups, and of accounts, in one request.
const GROUPS_PER_REQUEST: usize = 2000;
const ACCOUNTS_PER_REQUEST: usize = 200;

/// See the module.
#[derive(Default)]
pub(super) struct Feed {
    /// Whether the planner has the state. Otherwise no changes are recorded.
    is_synced: bool,
    pub(super) queues: bool,
    resources: usize,
    groups: BTreeSet<GroupId>,
    /// With the first day that changed.
    accounts: BTreeMap<AccountKey, i64>,
    /// The day of the last pass.
    day: i64,
}

impl Feed {
    /// Makes the next pass begin with the full state.
    pub(super) fn reset(&mut self) {
        *self = Self::default();
    }

    pub(super) fn group_changed(&mut self, id: GroupId) {
        if self.is_synced {
            self.groups.insert(id);
        }
    }

    pub(super) fn account_changed(&mut self, key: &AccountKey, first_day: i64) {
        if self.is_synced {
            let first = self.accounts.entry(key.clone()).or_insert(first_day);
            *first = first_day.min(*first);
        }
    }

    /// Whether the last pass was on another day, so that the active accounts must be brought up to date.
    pub(super) const fn is_new_day(&self, now: Time) -> bool {
        self.day != now.div_euclid(DAY)
    }

    /// Passes a planner's pending changes to `send`, in parts. It receives `true` with the last part, which is `last` with
    /// the remaining changes added.
    pub(super) fn send<R, E>(
        &mut self,
        all_groups: &Groups,
        queues: &Queues,
        ledger: &Ledger,
        resources: &Resources,
        mut last: Changes,
        mut send: impl FnMut(Changes, bool) -> Result<R, E>,
    ) -> Result<R, E> {
        let now: Time = last.now;
        let day = now.div_euclid(DAY);

        let count = resources.names().len();
        let synced = Self { is_synced: true, resources: count, day, ..Self::default() };
        let mut feed = std::mem::replace(self, synced);

        // All amounts that the planner has lack a new resource for fractions.
        if resources.fractions().any(|resource| resource >= feed.resources) {
            feed.reset();
        }
        // The running fractions are subtracted from the free whole devices.
        for resource in resources.fractions() {
            let running = all_groups.deadlines().iter().filter_map(|(_, id)| all_groups.get(*id));
            *last.capacity.free.entry(resource) = -running.map(|it| it.requests.get(resource)).sum::<i64>();
        }
        let mut send = |changes, is_last| send(resources.for_planner(changes), is_last);

        let full = !feed.is_synced;
        if full {
            feed.groups = all_groups.all().keys().copied().collect();
            feed.accounts = ledger.keys().map(|key| (key.clone(), i64::MIN)).collect();
        }
        let mut part = Changes {
            now,
            full,
            resources: (feed.resources != count).then(|| resources.names().to_vec()),
            queues: (full || feed.queues).then(|| queues.for_planner()),
            ..Changes::default()
        };
        let (mut groups, mut accounts) =
            (feed.groups.into_iter().peekable(), feed.accounts.into_iter().peekable());
        loop {
            for id in groups.by_ref().take(GROUPS_PER_REQUEST) {
                match all_groups.get(id).and_then(|group| group.for_planner(full)) {
                    Some(group) => part.groups.push(group),
                    None if full => {}
                    None => part.removed.push(id),
                }
            }
            let some = accounts.by_ref().take(ACCOUNTS_PER_REQUEST);
            part.accounts = some.filter_map(|(key, first)| ledger.for_planner(&key, first)).collect();
            if groups.peek().is_none() && accounts.peek().is_none() {
                let reservations = last.reservations.take();
                return send(
                    Changes { report: last.report, capacity: last.capacity, reservations, ..part },
                    true,
                );
            }
            send(std::mem::replace(&mut part, Changes { now, ..Changes::default() }), false)?;
        }
    }
}
