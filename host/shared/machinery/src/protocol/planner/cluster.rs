//! The planner's copy of the queues, groups and accounts.

use super::{Account, Capacity, Changes, Group, GroupId, Queue, State, Time, Window};
use std::collections::BTreeMap;

/// Everything that a planner can see. The SDK keeps it up to date.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    /// The time of the pass.
    pub now: Time,
    /// Whether the host wants statuses in this pass.
    pub report: bool,
    /// The names of the resources in every [`Amounts`](super::Amounts).
    pub resources: Vec<String>,
    /// The nodes in total.
    pub capacity: Capacity,
    /// Each after its parent.
    pub queues: Vec<Queue>,
    /// The windows of advance reservations, by start.
    pub reservations: Vec<Window>,
    /// The groups that can start, in the order of arrival.
    pub waiting: BTreeMap<GroupId, Group>,
    /// The groups that are running or terminating.
    pub running: BTreeMap<GroupId, Group>,
    /// By queue and user.
    pub accounts: BTreeMap<(String, String), Account>,
}

impl Cluster {
    /// Returns a waiting or running group.
    #[must_use]
    pub fn group(&self, id: GroupId) -> Option<&Group> {
        self.waiting.get(&id).or_else(|| self.running.get(&id))
    }

    /// Applies changes from the host.
    pub fn apply(&mut self, changes: Changes) {
        if changes.full {
            *self = Self::default();
        }
        (self.now, self.report, self.capacity) = (changes.now, changes.report, changes.capacity);
        changes.resources.into_iter().for_each(|all| self.resources = all);
        changes.queues.into_iter().for_each(|all| self.queues = all);
        changes.reservations.into_iter().for_each(|all| self.reservations = all);
        for id in changes.removed.iter().chain(changes.groups.iter().map(|group| &group.id)) {
            self.waiting.remove(id).or_else(|| self.running.remove(id));
        }
        for group in changes.groups {
            let groups = if group.state == State::Waiting { &mut self.waiting } else { &mut self.running };
            groups.insert(group.id, group);
        }
        for mut account in changes.accounts {
            let known = self.accounts.entry((account.queue.clone(), account.user.clone())).or_default();
            let mut days = std::mem::take(&mut known.days);
            for day in std::mem::take(&mut account.days) {
                match days.binary_search_by_key(&day.day, |known| known.day) {
                    Ok(at) => days[at] = day,
                    Err(at) => days.insert(at, day),
                }
            }
            *known = Account { days, ..account };
        }
    }
}
