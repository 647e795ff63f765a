//! Passes what happens to queued pods and their groups to the parts of the state.

use super::attempt::AttemptEvent;
use super::grouping::Adoption;
use super::member::Member;
use super::shared_claims::Charge;
use super::state::Jobs;
use super::{Stop, millis};
use crate::action::Termination;
use crate::placement::Placer;
use crate::pod::Uid;
use orlop_apimachinery::protocol::planner::{Amounts, GroupId, Time};
use orlop_batch::{JobPhase, Outcome};
use std::sync::Arc;

impl Jobs {
    /// Adds a pod. `placed` is the time since which it has had a node.
    pub(super) fn add_member(&mut self, uid: &Uid, mut member: Member, placed: Option<Time>, now: Time) {
        member.serial = self.groups.next_serial();
        let key = member.job.clone();
        let job = self.job_entry(&key);
        job.summary.submit(member.created);
        match &job.submission {
            Some(known) if *known == member.submission => member.submission = known.clone(),
            _ => job.submission = Some(member.submission.clone()),
        }
        job.grouping.add(uid, &member);

        self.members.insert(uid.clone(), member);
        if let Some(since) = placed {
            self.adopt(uid, since.min(now), now);
        }
        if let Some(job) = self.jobs.get_mut(&key) {
            job.grouping.changed(&mut self.effects);
        }
    }

    /// Makes a pod that got its node from an earlier leader or another client a member of a running group.
    pub(super) fn adopt(&mut self, uid: &Uid, since: Time, now: Time) {
        self.leave_group(uid, now);
        let Some(member) = self.members.get(uid) else { return };
        let Member { job: key, submission, .. } = member;
        let account = member.account();
        if self.ledger.charge_past(&account, &member.requests, since, now) {
            self.effects.account_changed(&account, i64::MIN);
        }

        // The queue's default may have changed since the group started.
        let restored = self.jobs.get(key).and_then(|job| job.record.restored());
        let time_limit = match restored.filter(|stored| stored.phase == JobPhase::Running) {
            Some(stored) => self.admission.running_limit(
                &self.jobs,
                key,
                &submission.queue,
                stored.time_limit.map(millis),
            ),
            None => self
                .admission
                .accepted_limit(&self.jobs, key, submission)
                .unwrap_or(submission.time_limit.map(millis)),
        };
        let inherited = restored.and_then(|it| it.submit_time);
        let submitted = inherited.map_or(member.created, |it| member.inherit_age(it.as_millisecond()));

        let Some(job) = self.jobs.get_mut(key) else { return };
        let adoption = Adoption { gang_size: job.gang_size(), submitted, started: since, time_limit };
        let group = job.grouping.adopt(uid, adoption, &mut self.members, &mut self.groups, &mut self.effects);
        if let Some(member) = group.and_then(|_| self.members.get_mut(uid)) {
            member.set_placed(true, &mut self.ledger, &mut self.effects, now);
        }
    }

    /// Records a change of a pod's requests, or of whether it is usable.
    pub(super) fn update_member(&mut self, uid: &Uid, requests: Amounts, is_usable: bool, now: Time) {
        let Some(member) = self.members.get(uid) else { return };
        if member.requests == requests && member.is_usable == is_usable {
            return;
        }
        let is_placed = member.is_placed;
        if !is_placed {
            self.leave_group(uid, now);
        }

        let Some(member) = self.members.get_mut(uid) else { return };
        member.set_placed(false, &mut self.ledger, &mut self.effects, now);
        member.is_usable = is_usable;
        let before = std::mem::replace(&mut member.requests, requests);
        if let Some(id) = member.group.filter(|_| before != member.requests) {
            self.groups.update(id, &mut self.effects, |group| {
                group.requests -= &before;
                group.requests += &member.requests;
            });
        }
        member.set_placed(is_placed, &mut self.ledger, &mut self.effects, now);

        let Some(job) = self.jobs.get_mut(&member.job) else { return };
        member.settle(&before, &mut job.summary, &self.resources, now);
        job.grouping.changed(&mut self.effects);
    }

    /// Adds a claim to a member's requests, or removes it. A waiting group stays as it is, and keeps its reservation.
    pub(super) fn move_charge(&mut self, charge: &Charge, now: Time) {
        let Some(member) = self.members.get_mut(&charge.uid) else { return };
        let is_placed = member.is_placed;
        let before = member.requests.clone();

        member.set_placed(false, &mut self.ledger, &mut self.effects, now);
        charge.apply(&mut member.requests);
        if let Some(id) = member.group {
            self.groups.update(id, &mut self.effects, |group| {
                charge.apply(&mut group.requests);
                group.largest.raise_to(&member.requests);
                if let Some(whole) = &mut group.whole {
                    whole.raise_to(&group.requests);
                }
            });
        }
        member.set_placed(is_placed, &mut self.ledger, &mut self.effects, now);

        if let Some(job) = self.jobs.get_mut(&member.job) {
            member.settle(&before, &mut job.summary, &self.resources, now);
        }
    }

    /// Removes a pod that has ended or was deleted.
    pub(super) fn remove_member(&mut self, uid: &Uid, now: Time) {
        let Some(member) = self.members.get(uid) else { return };
        let group = member.group.and_then(|id| self.groups.get(id));
        let is_last = group.filter(|it| it.is_running() && it.members.len() == 1 && it.unready() == 0);
        // The run time of a cancelled job predicts nothing.
        if let Some(started) = is_last.filter(|_| member.is_usable).and_then(|group| group.started) {
            self.ledger.add_run_time(&member.account(), now - started);
            if let Some(job) = self.jobs.get_mut(&member.job) {
                job.attempt.advance(AttemptEvent::Completed);
            }
        }

        if let Some((job, bound)) = self.jobs.get_mut(&member.job).zip(member.settled.or(member.bound)) {
            job.summary.pod_left(&member.requests, now - bound, &self.resources);
            job.summary.time_limit = group.and_then(|group| group.time_limit);
        }

        self.leave_group(uid, now);
        if let Some(member) = self.members.remove(uid, &mut self.effects)
            && let Some(job) = self.jobs.get_mut(&member.job)
        {
            job.grouping.remove(&member);
            job.grouping.changed(&mut self.effects);
        }
    }

    /// Stops charging for a pod, and takes it out of its group. A waiting group is dissolved.
    pub(super) fn leave_group(&mut self, uid: &Uid, now: Time) {
        let Some(member) = self.members.get_mut(uid).filter(|member| member.group.is_some()) else { return };
        member.set_placed(false, &mut self.ledger, &mut self.effects, now);
        if let Some(job) = self.jobs.get_mut(&member.job) {
            job.grouping.leave(uid, &mut self.members, &mut self.groups, &mut self.effects);
        }
    }

    /// Must be called after a member's pod has changed.
    pub(super) fn observe_pod(&mut self, placer: &Placer, uid: &Uid, bound: impl FnOnce() -> Time) {
        let bound = self.members.observe(
            placer,
            uid,
            &mut self.jobs,
            &self.admission.queues,
            &mut self.effects,
            bound,
        );
        if bound.is_some_and(|bound| self.members.publication(&self.groups, placer, uid, bound).is_some()) {
            self.effects.outbox.publish_pod(uid);
        }
    }

    /// Gives up a pod that has not ended in time, or returns the eviction of the group of one that has not started.
    pub(super) fn pod_timer(&mut self, uid: &Uid, now: Time) -> Option<Stop> {
        let member = self.members.get(uid)?;
        let key = member.job.clone();
        let attempt = &mut self.jobs.get_mut(&key)?.attempt;
        if member.lost_at.is_some() {
            attempt.advance(AttemptEvent::PodLost);
            self.remove_member(uid, now);
            self.members.lost.insert(uid.clone());
            self.effects.outbox.publish_pod(uid);
            return None;
        }

        let group = self.groups.get(member.group?).filter(|group| group.is_running())?.id;
        let message = member.not_started.as_ref()?.timeout_message(now);
        let timeout = self.admission.queues.start_timeout(&member.submission.queue);
        if attempt.start_timed_out(&key, message.clone(), timeout, &mut self.effects, now) {
            self.review_job(&key);
        }
        Some(Stop::eviction(self, group, message))
    }

    /// Starts a waiting group. Returns the group that its pods are members of from now on.
    pub(super) fn start(&mut self, id: GroupId, now: Time) -> Option<GroupId> {
        let job = self.jobs.get_mut(&self.groups.get(id)?.job)?;
        let running = self.groups.start(id, &mut self.members, &mut self.effects, now);
        job.grouping.group_changed(id, &self.groups, &mut self.effects);
        running.inspect(|_| job.attempt.advance(AttemptEvent::Started))
    }

    /// Pauses a job after one of its pods could not be bound. Must be called before the pod leaves its group.
    pub(super) fn start_failed(&mut self, id: GroupId, message: Arc<str>, now: Time) {
        let Some(group) = self.groups.get(id) else { return };
        let key = group.job.clone();
        let Some(job) = self.jobs.get_mut(&key) else { return };
        if job.attempt.start_failed(&key, message, &mut self.effects, now) {
            job.grouping.requeue(group.submitted);
            self.review_job(&key);
        }
    }

    /// Marks a group as stopped. Its pods end within their grace period.
    pub(super) fn stop(
        &mut self,
        id: GroupId,
        cause: Termination,
        message: Arc<str>,
        grace: Time,
        now: Time,
    ) {
        let Some(group) = self.groups.get(id) else { return };
        let key = group.job.clone();
        let Some(job) = self.jobs.get_mut(&key) else { return };
        if group.is_running() {
            job.attempt.advance(AttemptEvent::Stopped(cause.reason(), message.clone()));
            if cause == Termination::Requeued {
                job.grouping.requeue(group.submitted);
            } else {
                job.summary.add_outcome(Outcome::TimedOut);
            }
        }

        self.groups.stop(id, cause, message, grace, &mut self.effects, now);
        job.grouping.group_changed(id, &self.groups, &mut self.effects);
        self.effects.outbox.publish_job(&key, true);
    }
}
