//! How the pods of a job form groups.
//!
//! A job with a gang size of 1 has a group for each pod. Otherwise its first pods form the gang once enough of them exist.
//! While the gang runs, new pods replace those that it has lost, and any further pod is a group of its own.

use super::bound::Members;
use super::effects::Effects;
use super::groups::Groups;
use super::member::Member;
use super::{NEVER, SECOND};
use crate::action::Key;
use crate::pod::Uid;
use orlop_apimachinery::protocol::planner::{Amounts, GroupId, Time};
use std::collections::{BTreeMap, BTreeSet};

/// How long a gang runs without the pods that it has lost, while their replacements wait.
pub(super) const COMPLETION_TIMEOUT: Time = 60 * SECOND;

/// See the module.
#[derive(Default)]
pub(super) struct Grouping {
    job: Key,
    /// The members that are in no group, in the order of arrival.
    ungrouped: BTreeMap<u64, Uid>,
    groups: BTreeSet<GroupId>,
    /// Its gang, while that waits or runs.
    gang: Option<GroupId>,
    /// The group that waits to replace the lost pods of the gang.
    completion: Option<GroupId>,
    /// Since when the groups have waited that were evicted or dissolved. Their successors keep that age.
    requeued: Vec<Time>,
    /// Whether the job is in [`Effects::regroup`].
    is_dirty: bool,
}

/// What a group would have if this scheduler had started it.
#[derive(Clone, Copy)]
pub(super) struct Adoption {
    pub(super) gang_size: usize,
    pub(super) submitted: Time,
    pub(super) started: Time,
    pub(super) time_limit: Option<Time>,
}

impl Grouping {
    pub(super) fn new(job: Key) -> Self {
        Self { job, ..Self::default() }
    }

    pub(super) const fn groups(&self) -> &BTreeSet<GroupId> {
        &self.groups
    }

    pub(super) const fn ungrouped(&self) -> &BTreeMap<u64, Uid> {
        &self.ungrouped
    }

    pub(super) const fn has_gang(&self) -> bool {
        self.gang.is_some()
    }

    /// Returns since when the next group will have waited, if it succeeds another.
    pub(super) fn requeued(&self) -> Option<Time> {
        self.requeued.last().copied()
    }

    /// Lets a later group keep the age of one that has waited since `submitted`.
    pub(super) fn requeue(&mut self, submitted: Time) {
        self.requeued.push(submitted);
    }

    pub(super) fn add(&mut self, uid: &Uid, member: &Member) {
        self.ungrouped.insert(member.serial, uid.clone());
    }

    /// Removes a member that is in no group.
    pub(super) fn remove(&mut self, member: &Member) {
        self.ungrouped.remove(&member.serial);
    }

    /// Must be called after anything has changed that the job's groups or its status depend on.
    pub(super) fn changed(&mut self, effects: &mut Effects) {
        if !std::mem::replace(&mut self.is_dirty, true) {
            effects.regroup.push(self.job.clone());
        }
        effects.outbox.publish_job(&self.job, false);
    }

    /// Must be called after a group has lost members or was stopped.
    pub(super) fn group_changed(&mut self, id: GroupId, groups: &Groups, effects: &mut Effects) {
        let group = groups.get(id);
        if group.is_none_or(|group| !group.is_waiting() && !group.is_running()) {
            self.gang.take_if(|gang| *gang == id);
        }
        if group.is_none() {
            self.groups.remove(&id);
            self.completion.take_if(|completion| *completion == id);
        }
        self.changed(effects);
    }

    /// Puts a pod that has a node but no group into a running one.
    pub(super) fn adopt(
        &mut self,
        uid: &Uid,
        adoption: Adoption,
        members: &mut Members,
        groups: &mut Groups,
        effects: &mut Effects,
    ) -> Option<GroupId> {
        let Adoption { gang_size, submitted, mut started, time_limit } = adoption;
        let member = members.get(uid)?;
        let is_usable = member.is_usable;
        self.remove(member);

        let pods = std::slice::from_ref(uid);
        let gang = self.gang.and_then(|id| groups.get(id));
        let begins_gang = is_usable && gang_size > 1 && gang.is_none();
        let id = match gang.filter(|it| is_usable && !it.is_waiting() && it.members.len() < gang_size) {
            Some(gang) => {
                let id = gang.id;
                started = gang.started.unwrap_or(started).min(started);
                groups.join(id, pods, members, effects);
                id
            }
            None => groups.create(pods, submitted, members, effects)?,
        };

        groups.update(id, effects, |group| {
            group.time_limit = time_limit;
            group.whole = (group.members.len() >= gang_size).then(|| group.requests.clone());
        });
        groups.set_running(id, started, effects);

        self.groups.insert(id);
        if begins_gang {
            self.gang = Some(id);
        }
        Some(id)
    }

    /// Takes a pod that is not charged out of its group. A waiting group is dissolved.
    pub(super) fn leave(
        &mut self,
        uid: &Uid,
        members: &mut Members,
        groups: &mut Groups,
        effects: &mut Effects,
    ) {
        let Some(member) = members.get_mut(uid) else { return };
        let Some(group) = member.group.and_then(|id| groups.get(id)) else { return };
        let id = group.id;
        if group.is_waiting() {
            return self.dissolve(id, members, groups, effects);
        }

        member.group = None;
        self.add(uid, member);
        groups.update(id, effects, |group| {
            group.members.remove(&member.serial);
            group.requests -= &member.requests;
        });
        self.group_changed(id, groups, effects);
    }

    fn dissolve(&mut self, id: GroupId, members: &mut Members, groups: &mut Groups, effects: &mut Effects) {
        let Some(group) = groups.get(id) else { return };
        self.ungrouped.extend(group.members.clone());
        if self.gang == Some(id) {
            self.requeue(group.submitted);
        }

        groups.update(id, effects, |group| {
            for uid in std::mem::take(&mut group.members).values() {
                members.get_mut(uid).into_iter().for_each(|member| member.group = None);
            }
        });
        self.group_changed(id, groups, effects);
    }

    /// Forms groups from the pods that are in none, for a gang of `size`. Returns them, for [`Groups::review`].
    pub(super) fn regroup(
        &mut self,
        size: usize,
        members: &mut Members,
        groups: &mut Groups,
        effects: &mut Effects,
        now: Time,
    ) -> Vec<GroupId> {
        let gang = self.gang.and_then(|id| groups.get(id));
        if let Some(too_small) = gang.filter(|gang| gang.is_waiting() && gang.members.len() < size) {
            self.dissolve(too_small.id, members, groups, effects);
        }

        let running = self.gang.and_then(|id| groups.get(id)).filter(|gang| !gang.is_waiting());
        let has_news = !self.ungrouped.is_empty() || running.is_none();
        // The replacements wait as one group, which keeps its timeout when more of them arrive.
        let completion = self.completion.and_then(|id| groups.get(id)).filter(|_| has_news);
        let timeout = completion.and_then(|group| group.timer).unwrap_or(now + COMPLETION_TIMEOUT);
        if let Some(id) = completion.map(|group| group.id) {
            self.dissolve(id, members, groups, effects);
        }

        self.is_dirty = false;

        let is_usable = |uid: &&Uid| members.get(uid).is_some_and(|member| member.is_usable);
        let mut pods: Vec<Uid> = self.ungrouped.values().filter(is_usable).cloned().collect();
        if pods.is_empty() {
            return Vec::new();
        }

        let mut formed = Vec::new();
        let gang = self.gang.and_then(|id| groups.get(id));
        let alive: Vec<&Uid> =
            gang.into_iter().flat_map(|gang| gang.members.values()).filter(is_usable).collect();
        match gang.filter(|_| !alive.is_empty()) {
            Some(gang) if gang.is_waiting() => return formed,
            Some(gang) => {
                let replacements: Vec<Uid> =
                    pods.iter().take(size.saturating_sub(alive.len())).cloned().collect();
                let mut requests = Amounts::default();
                let present = alive.into_iter().chain(&replacements).filter_map(|uid| members.get(uid));
                present.for_each(|member| requests += &member.requests);
                // Replacements go first, so they must not enlarge the gang.
                if gang.whole.as_ref().is_none_or(|whole| requests.fits_in(whole)) && !replacements.is_empty()
                {
                    pods.drain(..replacements.len());
                    formed.extend(self.form(
                        &replacements,
                        Some((gang.id, timeout)),
                        members,
                        groups,
                        effects,
                        now,
                    ));
                }
            }
            None if size == 1 => {}
            None if pods.len() < size => return formed,
            None => {
                self.gang = self.form(&pods[..size], None, members, groups, effects, now);
                return self.gang.into_iter().collect();
            }
        }

        formed.extend(pods.chunks(1).filter_map(|pod| self.form(pod, None, members, groups, effects, now)));
        formed
    }

    fn form(
        &mut self,
        pods: &[Uid],
        completes: Option<(GroupId, Time)>,
        members: &mut Members,
        groups: &mut Groups,
        effects: &mut Effects,
        now: Time,
    ) -> Option<GroupId> {
        let joining = || pods.iter().filter_map(|uid| members.get(uid));
        joining().for_each(|member| self.remove(member));

        let gang = completes.and_then(|(id, _)| groups.get(id));
        let created = joining().map(|member| member.created).min()?.min(now);
        let inherited = gang.map(|gang| gang.submitted).or_else(|| self.requeued.pop());
        let submitted = inherited.and_then(|since| joining().map(|it| it.inherit_age(since)).max());
        let submitted = submitted.unwrap_or(created);
        let remaining = gang.map(|gang| gang.deadline).filter(|at| *at != NEVER).map(|at| (at - now).max(1));

        let id = groups.create(pods, submitted, members, effects)?;
        self.groups.insert(id);
        if let Some((gang, timeout)) = completes {
            self.completion = Some(id);
            groups.update(id, effects, |group| {
                group.completes = Some(gang);
                group.timer = Some(timeout);
                group.time_limit = remaining;
            });
        }
        Some(id)
    }
}
