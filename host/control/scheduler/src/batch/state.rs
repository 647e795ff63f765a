//! The state of the batch queue. [`Jobs`] passes each change to the parts that own the state:
//!
//! - [`Admission`] decides whether a job may start, and with which time limit.
//! - A job's [`Grouping`](super::grouping::Grouping) forms [`Groups`] from its [`Members`], and its
//!   [`Attempt`](super::attempt::Attempt) decides when it tries again.
//! - Its [`JobRecord`](super::lifecycle::JobRecord) follows its QueuedJob, which
//!   [`Records`](super::records::Records) deletes in the end.
//!
//! It decides nothing about order or placement.
//!
//! Invariants: a queued pod that is not lost is a member of exactly one job, and of at most one group. The members of a waiting group have
//! no node, and those of any other group have one. An account's allocation is the sum over its members that have a node.

use super::admission::Admission;
use super::bound::Members;
use super::effects::Effects;
use super::ended::EndedPods;
use super::feed::Feed;
use super::groups::Groups;
use super::job_status::StatusSources;
use super::jobs::JobTable;
use super::ledger::Ledger;
use super::reservations::Reservations;
use super::resources::Resources;
use super::shared_claims::SharedClaims;
use super::{BatchKind, UNKNOWN};
use crate::action::Key;
use orlop_apimachinery::Object;
use orlop_apimachinery::protocol::planner::{GroupId, Time};
use std::sync::Arc;

/// See the module.
#[derive(Default)]
pub(super) struct Jobs {
    pub(super) jobs: JobTable,
    pub(super) admission: Admission,
    pub(super) members: Members,
    pub(super) groups: Groups,
    pub(super) ended: EndedPods,
    pub(super) resources: Resources,
    pub(super) shared_claims: SharedClaims,
    pub(super) reservations: Reservations,
    pub(super) ledger: Ledger,
    pub(super) effects: Effects,
    /// Why there is no working planner.
    pub(super) planner_failure: Option<Arc<str>>,
}

impl Jobs {
    /// Records that an object was added, updated or deleted.
    pub(super) fn object(&mut self, kind: BatchKind, key: Key, object: Option<&Object>, now: Time) {
        match kind {
            BatchKind::Queue => {
                self.admission.queues.set(&key.1, object, &mut self.resources);
                self.effects.outbox.publish_queues();
            }
            BatchKind::Reservation => self.reservations.set(&key.1, object),
            BatchKind::Usage => {
                if let Some(account) = self.ledger.stored(&key.1, object, &mut self.resources, now) {
                    self.effects.feeds.iter_mut().for_each(Feed::reset);
                    if object.is_none_or(|record| record.written("usage.allocated.pods").is_some()) {
                        // Without a record, a new leader would charge the pods that have ended again.
                        // A restored record may list pods that were deleted while there was no leader.
                        self.effects.outbox.publish_account(&account);
                    }
                }
            }
            BatchKind::Job => self.stored_job(key, object, now),
            BatchKind::Quota => self.admission.quotas.changed(key, object, &mut self.effects, now),
            BatchKind::Workload => self.workload_changed(&key, object, now),
            BatchKind::EndedPod => self.ended.changed(key, object, &mut self.jobs, &mut self.effects),
        }
    }

    /// Brings everything that is derived up to date. Until then, changes of many objects cost little.
    pub(super) fn refresh(&mut self, now: Time) {
        self.refresh_queues();
        if self.reservations.advance(now) {
            self.effects.is_changed = true;
            self.groups.holds.has_released = true;
        }
        for key in std::mem::take(&mut self.effects.regroup) {
            self.form_groups(&key, now);
            self.shared_claims.job_changed(&key);
        }

        for charge in
            self.shared_claims.reassign(&self.members, &self.groups, &self.admission.queues, &self.resources)
        {
            self.move_charge(&charge, now);
        }

        while let Some(key) = self.jobs.records.pop_expired(now) {
            self.forget_if_finished(&key);
            self.effects.outbox.publish_deletion(&key, true);
        }
    }

    pub(super) fn refresh_queues(&mut self) {
        if self.admission.queues.resolve(&mut self.resources) {
            if self.admission.queues.limits_types() {
                // The planners count GPU types in the requests of every group.
                self.effects.feeds.iter_mut().for_each(Feed::reset);
            }

            self.shared_claims.queues_changed();
            self.effects.feeds.iter_mut().for_each(|feed| feed.queues = true);
            self.effects.is_changed = true;
            let waiting: Vec<GroupId> =
                self.groups.all().values().filter(|g| g.is_waiting()).map(|g| g.id).collect();
            waiting
                .into_iter()
                .for_each(|id| self.groups.review(id, &self.admission, &self.jobs, &mut self.effects));

            self.members.queues_changed(&self.admission.queues, &self.jobs, &mut self.effects);

            self.jobs.records.queues_changed(&self.admission.queues);
            self.effects.outbox.publish_all(&self.jobs);
        }
    }

    /// Whether [`Self::refresh`] has work to do, apart from what is due at [`Self::next_timer`].
    pub(super) fn is_stale(&self) -> bool {
        !self.effects.regroup.is_empty()
            || self.admission.queues.is_stale()
            || self.reservations.is_stale()
            || self.groups.holds.has_released
    }

    pub(super) fn next_timer(&self) -> Option<Time> {
        let timer = self.effects.timers.first().map(|(at, _)| *at);
        let expiry = self.jobs.records.next().map(|(at, _)| *at);
        [timer, expiry, self.reservations.next_boundary()].into_iter().flatten().min()
    }

    /// Records why there is no working planner, or that there is one.
    pub(super) fn set_planner_failure(&mut self, failure: Option<Arc<str>>) {
        if self.planner_failure != failure {
            self.planner_failure = failure;
            self.effects.outbox.publish_all(&self.jobs);
        }
    }

    pub(super) fn status_sources(&self) -> StatusSources<'_> {
        let Self { jobs, members, groups, admission, resources, planner_failure, .. } = self;
        StatusSources {
            jobs,
            members,
            groups,
            admission,
            resources,
            planner_failure: planner_failure.as_deref(),
        }
    }

    /// Determines again whether the waiting groups of a job may start.
    pub(super) fn review_job(&mut self, key: &Key) {
        for id in self.jobs.get(key).into_iter().flat_map(|job| job.grouping.groups().iter()) {
            self.groups.review(*id, &self.admission, &self.jobs, &mut self.effects);
        }
        self.effects.outbox.publish_job(key, true);
    }

    pub(super) fn review_quotas(&mut self, namespace: &Arc<str>, now: Time) {
        let (mut review, order) =
            self.admission.quotas.begin_review(namespace, &mut self.jobs, &self.groups, now);
        for key in order {
            if review.decide(&key, &self.admission, &mut self.jobs, &self.groups, &mut self.effects) {
                self.review_job(&key);
            }
        }
    }

    fn form_groups(&mut self, key: &Key, now: Time) {
        for dependent in self.admission.dependencies.notify_if_stopped(&mut self.jobs, key) {
            self.review_job(&dependent);
        }

        let Some(job) = self.jobs.get_mut(key) else { return };
        job.record.update(key, job.is_active(), job.owner().is_some(), &mut self.effects, now);
        let formed = job.grouping.regroup(
            job.gang_size(),
            &mut self.members,
            &mut self.groups,
            &mut self.effects,
            now,
        );

        // The reservation from an earlier leader belongs to the job's first group.
        let stored = job
            .record
            .restored()
            .filter(|stored| stored.reserved && job.grouping.groups().len() == formed.len());
        let reserved = stored.map(|stored| stored.reservation_time.map_or(UNKNOWN, |at| at.as_millisecond()));
        for id in &formed {
            self.groups.review(*id, &self.admission, &self.jobs, &mut self.effects);
        }
        if let Some((id, at)) = formed.first().zip(reserved) {
            self.groups.restore_hold(*id, at);
        }
    }
}
