//! Groups, which are the pods that start together.

use super::admission::Admission;
use super::bound::Members;
use super::effects::{Effects, Timer};
use super::jobs::JobTable;
use super::member::Member;
use super::queues::Block;
use super::reservations::{Hold, Holds};
use super::status::Outbox;
use super::{NEVER, SECOND, UNKNOWN};
use crate::action::{Key, MAX_GRACE_SECONDS, Termination};
use crate::pod::Uid;
use orlop_apimachinery::protocol::planner;
use orlop_apimachinery::protocol::planner::{Amounts, GroupId, State, Status, Time};
use orlop_batch::Submission;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How often the pods of a terminating group are told to stop, in case a request failed.
const RESEND: Time = 30 * SECOND;

/// The life of a group. It ends in any state when its last member leaves.
///
/// ```text
/// Blocked ⇄ Waiting → Starting ⇄ Running → Terminating
/// ```
///
/// A running gang is starting again while the replacements for lost pods join it. Pods that already have a node form a
/// running group at once.
pub(super) enum GroupState {
    /// The planner does not see it.
    Blocked(Block),
    /// The planner may start it.
    Waiting,
    /// Its pods have nodes, but `unready` of them cannot be bound yet. None is bound before all can be.
    Starting {
        unready: usize,
    },
    Running,
    /// Its pods were told to stop. `unready` counts the replacements that the same plan started.
    Terminating {
        cause: Termination,
        message: Arc<str>,
        unready: usize,
    },
}

/// Pods that start together.
pub(super) struct Group {
    pub(super) id: GroupId,
    pub(super) job: Key,
    /// That of its first member.
    pub(super) submission: Arc<Submission>,
    /// In the order of arrival.
    pub(super) members: BTreeMap<u64, Uid>,
    pub(super) requests: Amounts,
    pub(super) largest: Amounts,
    /// The lowest of its members.
    pub(super) priority: i32,
    pub(super) never_preempts: bool,
    pub(super) submitted: Time,
    pub(super) time_limit: Option<Time>,
    state: GroupState,
    pub(super) started: Option<Time>,
    /// When it will have ended.
    pub(super) deadline: Time,
    /// When its [`Timer::Group`] expires.
    pub(super) timer: Option<Time>,
    /// The running gang whose lost pods it replaces.
    pub(super) completes: Option<GroupId>,
    /// Its requests when it first had all its pods.
    pub(super) whole: Option<Amounts>,
    /// When its reservation begins.
    pub(super) reserved: Option<Time>,
    /// What the planner last reported.
    pub(super) status: Option<Box<Status>>,
}

impl Group {
    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.state, GroupState::Blocked(_) | GroupState::Waiting)
    }

    /// Whether it was started, and has not been stopped.
    pub(super) const fn is_running(&self) -> bool {
        matches!(self.state, GroupState::Starting { .. } | GroupState::Running)
    }

    pub(super) const fn state(&self) -> &GroupState {
        &self.state
    }

    /// Returns why the planner does not see it.
    pub(super) const fn block(&self) -> Option<&Block> {
        match &self.state {
            GroupState::Blocked(block) => Some(block),
            _ => None,
        }
    }

    /// Blocks or unblocks a waiting group, which makes the planner's last report obsolete.
    pub(super) fn set_block(&mut self, block: Option<Block>) {
        self.state = block.map_or(GroupState::Waiting, GroupState::Blocked);
        self.status = None;
    }

    /// Returns the number of its pods that have a node but are not ready to be bound.
    pub(super) const fn unready(&self) -> usize {
        match self.state {
            GroupState::Starting { unready } | GroupState::Terminating { unready, .. } => unready,
            GroupState::Blocked(_) | GroupState::Waiting | GroupState::Running => 0,
        }
    }

    fn set_unready(&mut self, count: usize) {
        match &mut self.state {
            GroupState::Blocked(_) | GroupState::Waiting => {}
            GroupState::Terminating { unready, .. } => *unready = count,
            state if count == 0 => *state = GroupState::Running,
            state => *state = GroupState::Starting { unready: count },
        }
    }

    /// Counts one pod of a starting group as ready. Returns all its pods once that was the last.
    pub(super) fn gather(&mut self) -> Vec<Uid> {
        self.set_unready(self.unready().saturating_sub(1));
        if self.unready() == 0 { self.members.values().cloned().collect() } else { Vec::new() }
    }

    /// Stops waiting for unready pods. Returns all its pods if there were any such.
    pub(super) fn cancel_start(&mut self) -> Option<Vec<Uid>> {
        if self.unready() == 0 {
            return None;
        }

        self.set_unready(0);
        Some(self.members.values().cloned().collect())
    }

    /// Whether the planner may start it.
    pub(super) fn is_startable(&self) -> bool {
        matches!(self.state, GroupState::Waiting)
    }

    /// Returns when it ends if it starts at `start`.
    pub(super) fn end(&self, start: Time) -> Time {
        self.time_limit.map_or(NEVER, |limit| start.saturating_add(limit))
    }

    /// Returns it as the planner sees it, unless that must not see it.
    pub(super) fn for_planner(&self, is_full: bool) -> Option<planner::Group> {
        (!self.is_waiting() || self.is_startable()).then(|| planner::Group {
            id: self.id,
            namespace: self.job.0.to_string(),
            job: self.job.1.to_string(),
            queue: self.submission.queue.clone(),
            user: self.submission.user.clone(),
            priority: self.priority,
            never_preempts: self.never_preempts,
            submitted: self.submitted,
            pods: u32::try_from(self.members.len()).unwrap_or(u32::MAX),
            requests: self.requests.clone(),
            largest: self.largest.clone(),
            time_limit: self.time_limit,
            state: match self.state {
                GroupState::Blocked(_) | GroupState::Waiting => State::Waiting,
                GroupState::Starting { .. } | GroupState::Running => State::Running,
                GroupState::Terminating { .. } => State::Terminating,
            },
            started: self.started,
            deadline: Some(self.deadline).filter(|deadline| *deadline != NEVER),
            completes: self.completes,
            reserved: is_full && self.reserved.is_some(),
            reserved_at: self.reserved.filter(|at| is_full && *at != UNKNOWN),
        })
    }

    fn add(&mut self, uid: &Uid, member: &mut Member) {
        member.group = Some(self.id);
        self.members.insert(member.serial, uid.clone());
        self.requests += &member.requests;
        self.largest.raise_to(&member.requests);
        self.priority = self.priority.min(member.priority);
        self.never_preempts |= member.never_preempts;
    }
}

/// All groups, and what is derived from them.
#[derive(Default)]
pub(super) struct Groups {
    all: BTreeMap<GroupId, Group>,
    /// The running and terminating groups, by when they will have ended.
    deadlines: BTreeSet<(Time, GroupId)>,
    /// The number of waiting groups that the planner sees.
    startable: usize,
    /// Numbers groups and members.
    serial: u64,
    pub(super) holds: Holds,
}

impl Groups {
    pub(super) const fn all(&self) -> &BTreeMap<GroupId, Group> {
        &self.all
    }

    pub(super) fn get(&self, id: GroupId) -> Option<&Group> {
        self.all.get(&id)
    }

    /// Only for changes from which nothing is derived. The others go through [`Self::update`].
    pub(super) fn get_mut(&mut self, id: GroupId) -> Option<&mut Group> {
        self.all.get_mut(&id)
    }

    pub(super) const fn deadlines(&self) -> &BTreeSet<(Time, GroupId)> {
        &self.deadlines
    }

    pub(super) const fn has_startable(&self) -> bool {
        self.startable > 0
    }

    pub(super) const fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Creates a waiting group, which the planner does not see before [`Self::review`].
    pub(super) fn create(
        &mut self,
        uids: &[Uid],
        submitted: Time,
        members: &mut Members,
        effects: &mut Effects,
    ) -> Option<GroupId> {
        let id = self.next_serial();
        let first = members.get(uids.first()?)?;
        let group = Group {
            id,
            job: first.job.clone(),
            submission: first.submission.clone(),
            members: BTreeMap::new(),
            requests: Amounts::default(),
            largest: Amounts::default(),
            priority: first.priority,
            never_preempts: false,
            submitted,
            time_limit: None,
            state: GroupState::Blocked(Block {
                phase: orlop_batch::JobPhase::Waiting,
                reason: "",
                message: String::new(),
            }),
            started: None,
            deadline: NEVER,
            timer: None,
            completes: None,
            whole: None,
            reserved: None,
            status: None,
        };

        self.index(&group, true, effects);
        self.all.insert(id, group);
        self.join(id, uids, members, effects);
        Some(id)
    }

    pub(super) fn join(&mut self, id: GroupId, uids: &[Uid], members: &mut Members, effects: &mut Effects) {
        self.update(id, effects, |group| {
            for uid in uids {
                members.get_mut(uid).into_iter().for_each(|member| group.add(uid, member));
            }
        });
    }

    /// Changes a group, and everything that is derived from it. A group without members is removed.
    pub(super) fn update(&mut self, id: GroupId, effects: &mut Effects, change: impl FnOnce(&mut Group)) {
        let Some(mut group) = self.all.remove(&id) else { return };
        self.index(&group, false, effects);
        change(&mut group);

        if group.members.is_empty() || !group.is_startable() {
            group.reserved = None;
            self.holds.release(id);
        }
        effects.outbox.publish_job(&group.job, false);

        if !group.members.is_empty() {
            self.index(&group, true, effects);
            self.all.insert(id, group);
        }
    }

    /// Adds a group to the indexes, or removes it from them.
    fn index(&mut self, group: &Group, is_added: bool, effects: &mut Effects) {
        fn put<T: Ord>(set: &mut BTreeSet<T>, item: T, is_added: bool) {
            _ = if is_added { set.insert(item) } else { set.remove(&item) };
        }
        if let Some(at) = group.timer {
            put(&mut effects.timers, (at, Timer::Group(group.id)), is_added);
        }
        if !group.is_waiting() {
            put(&mut self.deadlines, (group.deadline, group.id), is_added);
        } else if group.is_startable() {
            self.startable = if is_added { self.startable + 1 } else { self.startable - 1 };
        }
        if !group.is_waiting() || group.is_startable() {
            effects.feeds.iter_mut().for_each(|feed| feed.group_changed(group.id));
            effects.is_changed = true;
        }
        effects.outbox.tally(group, is_added);
    }

    /// Determines again whether a waiting group may start, and its time limit.
    pub(super) fn review(
        &mut self,
        id: GroupId,
        admission: &Admission,
        jobs: &JobTable,
        effects: &mut Effects,
    ) {
        let Some(group) = self.all.get(&id).filter(|group| group.is_waiting()) else { return };
        let (time_limit, block) = match admission.admit(jobs, &group.job, &group.submission) {
            Ok(_) if group.completes.is_some() => (group.time_limit, None),
            Ok(time_limit) => (time_limit, None),
            Err(block) => (group.time_limit, Some(block)),
        };
        if time_limit != group.time_limit || block.as_ref() != group.block() {
            let (key, is_urgent) = (group.job.clone(), block.is_some());
            self.update(id, effects, |group| {
                group.time_limit = time_limit;
                group.set_block(block);
            });
            effects.outbox.publish_job(&key, is_urgent);
        }
    }

    /// Marks a group as running since `started`. Its members must be placed in the same cycle.
    pub(super) fn set_running(&mut self, id: GroupId, started: Time, effects: &mut Effects) {
        self.update(id, effects, |group| {
            if group.is_waiting() {
                group.state = GroupState::Running;
            }
            group.started = Some(started);
            group.deadline = group.end(started);
            group.timer = Some(group.deadline).filter(|deadline| *deadline != NEVER);
            group.status = None;
        });
    }

    /// Starts a waiting group. Returns the group that its pods are members of from now on.
    pub(super) fn start(
        &mut self,
        id: GroupId,
        members: &mut Members,
        effects: &mut Effects,
        now: Time,
    ) -> Option<GroupId> {
        let group = self.all.get(&id)?;
        let uids: Vec<Uid> = group.members.values().cloned().collect();
        let running = group.completes.unwrap_or(id);
        if running == id {
            self.set_running(id, now, effects);
        } else {
            self.update(id, effects, |group| group.members.clear());
            self.join(running, &uids, members, effects);
        }
        let group = self.all.get_mut(&running)?;
        group.set_unready(group.unready() + uids.len());
        group.whole.get_or_insert_with(|| group.requests.clone());

        Some(running)
    }

    /// Marks a group as stopped. Its pods end within their grace period.
    pub(super) fn stop(
        &mut self,
        id: GroupId,
        cause: Termination,
        message: Arc<str>,
        grace: Time,
        effects: &mut Effects,
        now: Time,
    ) {
        self.update(id, effects, |group| {
            if group.is_running() {
                group.deadline = now + grace.min(MAX_GRACE_SECONDS * SECOND);
            }
            group.state = GroupState::Terminating { cause, message, unready: group.unready() };
            group.timer = Some(now + RESEND);
        });
    }

    /// Keeps what the planner reported about a waiting group.
    pub(super) fn set_status(&mut self, status: Status, outbox: &mut Outbox) {
        let Some(group) = self.all.get_mut(&status.group).filter(|group| group.is_startable()) else {
            return;
        };
        if group.status.as_deref() != Some(&status) {
            let cannot_fit = |status: &Status| status.reason == planner::CANNOT_FIT;
            let is_urgent = cannot_fit(&status) != group.status.as_deref().is_some_and(cannot_fit);
            group.status = Some(Box::new(status));
            outbox.publish_job(&group.job, is_urgent);
        }
    }

    /// Replaces the reservations of the last plan.
    pub(super) fn set_holds(&mut self, holds: Vec<Hold>, outbox: &mut Outbox) {
        for (id, reserved) in self.holds.replace(holds) {
            if let Some(group) = self.all.get_mut(&id) {
                group.reserved = reserved;
                outbox.publish_job(&group.job, true);
            }
        }
    }

    /// Gives a new group the reservation that its job had under the previous leader, until the next plan.
    pub(super) fn restore_hold(&mut self, id: GroupId, at: Time) {
        if let Some(group) = self.all.get_mut(&id).filter(|group| group.is_startable()) {
            group.reserved = Some(at);
        }
        self.holds.restored.push(id);
    }
}
