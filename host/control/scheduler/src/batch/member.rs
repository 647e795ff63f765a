//! A queued pod, and what it is charged.

use super::attempt::Attempt;
use super::effects::{Effects, Timer};
use super::gpu_types::Labels;
use super::ledger::{AccountKey, Ledger};
use super::queues::Queues;
use super::resources::Resources;
use super::startup::NotStarted;
use super::summary::Summary;
use crate::action::Key;
use crate::pod::Uid;
use orlop_apimachinery::protocol::planner::{Amounts, GroupId, Time};
use orlop_batch::Submission;
use std::sync::Arc;

/// A queued pod.
pub(super) struct Member {
    pub(super) job: Key,
    pub(super) group: Option<GroupId>,
    /// Its place in the order of arrival.
    pub(super) serial: u64,
    pub(super) submission: Arc<Submission>,
    pub(super) requests: Amounts,
    /// The labels that it requires of its node, if it requests a device and has waited.
    pub(super) node_labels: Labels,
    pub(super) created: Time,
    /// When its job or task last requested a requeue.
    pub(super) requeue_time: Option<Time>,
    pub(super) priority: i32,
    pub(super) never_preempts: bool,
    /// Whether it has a node, and is therefore charged.
    pub(super) is_placed: bool,
    /// Whether it could be placed, or, once it is, whether it is not being stopped.
    pub(super) is_usable: bool,
    /// When it was bound, once the API server has confirmed that.
    pub(super) bound: Option<Time>,
    /// When its requests last changed while it was bound. Its job's summary has the hours up to then.
    pub(super) settled: Option<Time>,
    pub(super) not_started: Option<Box<NotStarted>>,
    /// When it is given up, if it was told to stop.
    pub(super) lost_at: Option<Time>,
    /// When its [`Timer::Pod`] expires.
    pub(super) timer: Option<Time>,
}

impl Member {
    /// Returns a member that is not part of the batch queue yet.
    pub(super) fn new(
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
            node_labels: Labels::new(),
            created,
            requeue_time: None,
            priority,
            never_preempts,
            is_placed,
            is_usable,
            bound: None,
            settled: None,
            not_started: None,
            lost_at: None,
            timer: None,
        }
    }

    /// Returns since when it has waited, if it succeeds a pod that has waited since `submitted`. A job that requests a
    /// requeue loses its age, or it could keep its nodes from waiting jobs forever.
    pub(super) fn inherit_age(&self, submitted: Time) -> Time {
        self.requeue_time.map_or(submitted, |time| time.min(self.created).max(submitted))
    }

    pub(super) fn account(&self) -> AccountKey {
        (self.submission.queue.clone(), self.submission.user.clone())
    }

    /// Starts or stops charging for it.
    pub(super) fn set_placed(
        &mut self,
        is_placed: bool,
        ledger: &mut Ledger,
        effects: &mut Effects,
        now: Time,
    ) {
        if std::mem::replace(&mut self.is_placed, is_placed) == is_placed {
            return;
        }

        let account = self.account();
        let none = Amounts::default();
        let first_day = match is_placed {
            true => ledger.allocate(&account, &self.requests, &none, now),
            false => ledger.allocate(&account, &none, &self.requests, now),
        };
        effects.account_changed(&account, first_day);
        effects.outbox.publish_account(&account);
    }

    /// Must be called after its requests have changed from `before`.
    pub(super) fn settle(
        &mut self,
        before: &Amounts,
        summary: &mut Summary,
        resources: &Resources,
        now: Time,
    ) {
        let Some(since) = self.settled.or(self.bound) else { return };
        summary.pod_left(before, now - since, resources);
        summary.allocate(&self.requests);
        self.settled = Some(now);
    }

    /// Sets the timer for when it must have started, or ended.
    pub(super) fn set_timer(&mut self, uid: &Uid, attempt: &Attempt, queues: &Queues, effects: &mut Effects) {
        let at = self.lost_at.or_else(|| {
            let not_started = self.not_started.as_ref()?;
            Some(not_started.deadline(queues.start_timeout(&self.submission.queue), attempt.start_timeouts()))
        });

        if let Some(before) = std::mem::replace(&mut self.timer, at) {
            effects.timers.remove(&(before, Timer::Pod(uid.clone())));
        }
        effects.timers.extend(at.map(|at| (at, Timer::Pod(uid.clone()))));
    }
}
