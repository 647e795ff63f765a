//! Groups, and the pods that are their members.

use super::queues::Block;
use super::{AccountKey, Batch, NEVER, SECOND, Timer, UNKNOWN};
use crate::action::{Key, MAX_GRACE_SECONDS, Termination};
use crate::pod::Uid;
use orlop_batch::Submission;
use orlop_sdk::planner::{self, Amounts, GroupId, State, Status, Time};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How often the pods of a terminating group are told to stop, in case a request failed.
const RESEND: Time = 30 * SECOND;

/// A queued pod.
pub(crate) struct Member {
    pub(crate) job: Key,
    pub(crate) group: Option<GroupId>,
    /// Its place in the order of arrival.
    pub(super) serial: u64,
    pub(crate) submission: Arc<Submission>,
    pub(crate) requests: Amounts,
    pub(super) created: Time,
    pub(super) priority: i32,
    pub(super) never_preempts: bool,
    /// Whether it has a node, and is therefore charged.
    pub(crate) is_placed: bool,
    /// Whether it could be placed, or, once it is, whether it is not being deleted.
    pub(crate) is_usable: bool,
}

impl Member {
    /// Returns a member that is not part of the batch queue yet.
    pub(crate) fn new(
        job: Key,
        submission: Submission,
        created: Time,
        priority: i32,
        never_preempts: bool,
    ) -> Self {
        let (submission, requests) = (Arc::new(submission), Amounts::default());
        let (group, serial, is_placed, is_usable) = (None, 0, false, false);
        Self {
            job,
            group,
            serial,
            submission,
            requests,
            created,
            priority,
            never_preempts,
            is_placed,
            is_usable,
        }
    }

    pub(super) fn account(&self) -> AccountKey {
        (self.submission.queue.clone(), self.submission.user.clone())
    }
}

/// Pods that start together.
pub(crate) struct Group {
    pub(crate) id: GroupId,
    pub(crate) job: Key,
    /// That of its first member.
    pub(crate) submission: Arc<Submission>,
    /// In the order of arrival.
    pub(crate) members: BTreeMap<u64, Uid>,
    pub(crate) requests: Amounts,
    pub(super) largest: Amounts,
    /// The lowest of its members.
    pub(crate) priority: i32,
    pub(super) never_preempts: bool,
    pub(super) submitted: Time,
    pub(crate) time_limit: Option<Time>,
    pub(crate) state: State,
    pub(super) started: Option<Time>,
    /// When it will have ended.
    pub(crate) deadline: Time,
    /// When its [`Timer::Group`] expires.
    pub(super) timer: Option<Time>,
    /// The running gang whose lost pods it replaces.
    pub(crate) completes: Option<GroupId>,
    /// Its requests when it first had all its pods.
    pub(super) whole: Option<Amounts>,
    /// The number of its pods that are not ready to be bound. None is bound before all are.
    pub(crate) gathering: usize,
    /// Why it was stopped.
    pub(crate) stop: Option<(Termination, Arc<str>)>,
    /// Why the planner does not see it.
    pub(super) block: Option<Block>,
    /// When its reservation begins.
    pub(super) reserved: Option<Time>,
    /// What the planner last reported.
    pub(super) status: Option<Box<Status>>,
}

impl Group {
    pub(crate) fn is_waiting(&self) -> bool {
        self.state == State::Waiting
    }

    /// Whether the planner may start it.
    pub(crate) fn is_startable(&self) -> bool {
        self.is_waiting() && self.block.is_none()
    }

    /// Returns when it ends if it starts at `start`.
    pub(crate) fn end(&self, start: Time) -> Time {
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
            state: self.state,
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

impl Batch {
    /// Creates a waiting group, which the planner does not see before [`Self::review`].
    pub(super) fn new_group(&mut self, members: &[Uid], submitted: Time) -> Option<GroupId> {
        let id = self.next_serial();
        let first = self.members.get(members.first()?)?;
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
            state: State::Waiting,
            started: None,
            deadline: NEVER,
            timer: None,
            completes: None,
            whole: None,
            gathering: 0,
            stop: None,
            block: Some(Block { phase: orlop_batch::JobPhase::Waiting, reason: "", message: String::new() }),
            reserved: None,
            status: None,
        };
        self.jobs.get_mut(&group.job)?.groups.insert(id);
        self.index(&group, true);
        self.groups.insert(id, group);
        self.join(id, members);
        Some(id)
    }

    pub(super) fn join(&mut self, id: GroupId, uids: &[Uid]) {
        self.update_group(id, |group, members| {
            for uid in uids {
                members.get_mut(uid).into_iter().for_each(|member| group.add(uid, member));
            }
        });
    }

    /// Changes a group, and everything that is derived from it. A group without members is removed.
    pub(super) fn update_group(
        &mut self,
        id: GroupId,
        change: impl FnOnce(&mut Group, &mut std::collections::HashMap<Uid, Member>),
    ) {
        let Some(mut group) = self.groups.remove(&id) else { return };
        self.index(&group, false);
        change(&mut group, &mut self.members);
        if group.members.is_empty() || !group.is_startable() {
            group.reserved = None;
            self.release_hold(id);
        }
        self.publish_job(&group.job, false);
        if !group.members.is_empty() {
            self.index(&group, true);
            self.groups.insert(id, group);
        } else if let Some(job) = self.jobs.get_mut(&group.job) {
            job.groups.remove(&id);
            job.gang.take_if(|gang| *gang == id);
            job.completion.take_if(|completion| *completion == id);
        }
    }

    /// Adds a group to the indexes, or removes it from them.
    fn index(&mut self, group: &Group, is_added: bool) {
        fn put<T: Ord>(set: &mut std::collections::BTreeSet<T>, item: T, is_added: bool) {
            _ = if is_added { set.insert(item) } else { set.remove(&item) };
        }
        if let Some(at) = group.timer {
            put(&mut self.timers, (at, Timer::Group(group.id)), is_added);
        }
        if !group.is_waiting() {
            put(&mut self.deadlines, (group.deadline, group.id), is_added);
        } else if group.is_startable() {
            self.startable = if is_added { self.startable + 1 } else { self.startable - 1 };
        }
        if !group.is_waiting() || group.is_startable() {
            self.feeds.iter_mut().for_each(|feed| feed.group_changed(group.id));
            self.is_changed = true;
        }
        self.tally(group, is_added);
    }

    /// Marks a group as running since `started`. Its members must be placed in the same cycle.
    pub(super) fn set_running(&mut self, id: GroupId, started: Time) {
        self.update_group(id, |group, _| {
            (group.state, group.started, group.deadline) =
                (State::Running, Some(started), group.end(started));
            group.timer = Some(group.deadline).filter(|deadline| *deadline != NEVER);
            (group.block, group.status) = (None, None);
        });
    }

    /// Starts a waiting group. Returns the group that its pods are members of from now on.
    pub(crate) fn start(&mut self, id: GroupId, now: Time) -> Option<GroupId> {
        let group = self.groups.get(&id)?;
        let members: Vec<Uid> = group.members.values().cloned().collect();
        let running = group.completes.unwrap_or(id);
        if running == id {
            self.set_running(id, now);
        } else {
            self.update_group(id, |group, _| group.members.clear());
            self.join(running, &members);
        }
        let group = self.groups.get_mut(&running)?;
        group.gathering += members.len();
        group.whole.get_or_insert_with(|| group.requests.clone());
        self.jobs.get_mut(&group.job)?.stop = None;
        let job = group.job.clone();
        self.job_changed(&job);
        Some(running)
    }

    /// Marks a group as stopped. Its pods end within their grace period.
    pub(crate) fn stop(
        &mut self,
        id: GroupId,
        cause: Termination,
        message: Arc<str>,
        grace: Time,
        now: Time,
    ) {
        let Some(group) = self.groups.get(&id) else { return };
        let key = group.job.clone();
        if let Some(job) = self.jobs.get_mut(&key).filter(|_| group.state == State::Running) {
            job.stop = Some((cause.reason(), message.clone()));
            job.gang.take_if(|gang| *gang == id);
            if cause == Termination::Requeued {
                job.requeued.push(group.submitted);
            }
        }
        self.update_group(id, |group, _| {
            if group.state == State::Running {
                group.deadline = now + grace.min(MAX_GRACE_SECONDS * SECOND);
            }
            (group.state, group.timer, group.stop) =
                (State::Terminating, Some(now + RESEND), Some((cause, message)));
        });
        self.job_changed(&key);
        self.publish_job(&key, true);
    }

    /// Keeps what the planner reported about a waiting group.
    pub(crate) fn set_status(&mut self, status: Status) {
        let Some(group) = self.groups.get_mut(&status.group).filter(|group| group.is_startable()) else {
            return;
        };
        if group.status.as_deref() != Some(&status) {
            let cannot_fit = |status: &Status| status.reason == planner::CANNOT_FIT;
            let is_urgent = cannot_fit(&status) != group.status.as_deref().is_some_and(cannot_fit);
            group.status = Some(Box::new(status));
            let job = group.job.clone();
            self.publish_job(&job, is_urgent);
        }
    }
}
