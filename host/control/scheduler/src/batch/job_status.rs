//! Computes the status of a QueuedJob.

use super::admission::Admission;
use super::bound::Members;
use super::gpu_types::GpuTypes;
use super::groups::{Group, Groups};
use super::jobs::{Job, JobTable};
use super::resources::Resources;
use super::startup::not_started;
use super::status::{MAX_NODES, timestamp};
use super::{UNKNOWN, span};
use crate::action::Key;
use crate::pod::Uid;
use crate::table::{NodeTable, Slot};
use orlop_apimachinery::protocol::planner::{Amounts, CANNOT_FIT, Time, UNQUEUED_PODS};
use orlop_apimachinery::quantity::Quantity;
use orlop_apimachinery::resources::ResourceList;
use orlop_batch::{JobPhase, JobStatus, Outcome, Quantities, reason};
use std::collections::BTreeSet;

/// What the status of a QueuedJob is computed from.
pub(super) struct StatusSources<'a> {
    pub(super) jobs: &'a JobTable,
    pub(super) members: &'a Members,
    pub(super) groups: &'a Groups,
    pub(super) admission: &'a Admission,
    pub(super) resources: &'a Resources,
    pub(super) planner_failure: Option<&'a str>,
}

impl StatusSources<'_> {
    /// Returns the status that a job's QueuedJob should have.
    pub(super) fn job_status(
        &self,
        key: &Key,
        table: &NodeTable,
        node_of: impl Fn(&Uid) -> Option<Slot>,
    ) -> Option<JobStatus> {
        let job = self.jobs.get(key)?;
        let mut status = match &job.submission {
            Some(it) => JobStatus {
                queue: it.queue.clone(),
                user: it.user.clone(),
                owner: it.owner.clone(),
                ..JobStatus::default()
            },
            None => {
                let JobStatus { queue, user, owner, .. } = job.record.stored()?.clone();
                JobStatus { queue, user, owner, ..JobStatus::default() }
            }
        };
        let groups = || job.grouping.groups().iter().filter_map(|id| self.groups.get(*id));
        let mut requests = Amounts::default();
        let ungrouped = || job.grouping.ungrouped().values().filter_map(|uid| self.members.get(uid));
        ungrouped()
            .map(|member| &member.requests)
            .chain(groups().map(|group| &group.requests))
            .for_each(|it| requests += it);
        let count = |is_waiting| {
            groups().filter(|it| it.is_waiting() == is_waiting).map(|it| it.members.len()).sum::<usize>()
        };
        status.waiting_pods = u32::try_from(count(true) + job.grouping.ungrouped().len()).unwrap_or(u32::MAX);
        status.running_pods = u32::try_from(count(false)).unwrap_or(u32::MAX);
        status.requests = self.resources.quantities(&requests);
        let submitted = groups().map(|group| group.submitted).chain(ungrouped().map(|member| member.created));
        status.submit_time =
            submitted.chain(job.grouping.requeued()).min().or(job.summary.submitted).and_then(timestamp);
        let running = groups().filter(|group| group.is_running()).min_by_key(|group| group.started);
        let waiting = groups().find(|group| group.is_waiting());
        status.start_time = running.and_then(|group| timestamp(group.started?));
        status.time_limit = running.or(waiting).and_then(|group| group.time_limit).map(span);
        let placed = groups().filter(|group| !group.is_waiting()).flat_map(|group| group.members.values());
        let mut slots: BTreeSet<Slot> = placed.filter_map(node_of).collect();
        if let Some(hold) =
            self.groups.holds.all.iter().find(|hold| job.grouping.groups().contains(&hold.group))
        {
            status.reserved = true;
            status.reservation_time = Some(hold.at).filter(|at| *at != UNKNOWN).and_then(timestamp);
            slots.extend(hold.pods.keys());
        }
        status.nodes = slots
            .into_iter()
            .filter_map(|slot| Some(table.name(slot)?.to_string()))
            .take(MAX_NODES)
            .collect();
        self.explain(key, job, waiting, &mut status);
        if running.is_some() {
            status.phase = JobPhase::Running;
        }

        if status.phase == JobPhase::Terminating {
            job.summary.describe_run(&mut status, self.resources);
        } else if running.is_none() {
            // A group learns its limit only when it may start.
            let submission = waiting.map(|group| &group.submission).or(job.submission.as_ref());
            let accepted = submission.and_then(|it| self.admission.accepted_limit(self.jobs, key, it).ok());
            let own = accepted.map_or(status.time_limit, |limit| limit.map(span));
            status.time_limit = job.spec.time_limit.or(own);

            if !job.has_pods() {
                status.requests = expected_requests(job);
            }
        }
        if let Some(end) = job.end_time() {
            describe_end(job, end, &mut status);
        }
        job.summary.describe_ended(&mut status);
        status.start_timeouts = Some(job.attempt.start_timeouts()).filter(|count| *count > 0);
        Some(status)
    }

    /// Returns the members of a job that have no node, and for each whether more nodes would let it start.
    pub(super) fn waiting_members(&self, key: &Key) -> Vec<(Uid, bool)> {
        let Some(job) = self.jobs.get(key) else { return Vec::new() };
        let groups = job
            .grouping
            .groups()
            .iter()
            .filter_map(|id| self.groups.get(*id))
            .filter(|group| group.is_waiting());
        let queues = &self.admission.queues;
        let gpu_types =
            GpuTypes { queues, groups: self.groups, members: self.members, resources: self.resources };
        let grouped = groups.flat_map(|group| {
            let cannot_fit = group
                .status
                .as_ref()
                .is_some_and(|status| matches!(&*status.reason, CANNOT_FIT | UNQUEUED_PODS));
            let needs_nodes = group.reserved.is_some()
                || cannot_fit && queues.allows(&group.submission.queue, &gpu_types.requests(group));
            group.members.values().map(move |uid| (uid.clone(), needs_nodes))
        });
        grouped.chain(job.grouping.ungrouped().values().map(|uid| (uid.clone(), false))).collect()
    }

    /// Fills in why a job waits or has stopped.
    fn explain(&self, key: &Key, job: &Job, waiting: Option<&Group>, status: &mut JobStatus) {
        let usable = job
            .grouping
            .ungrouped()
            .values()
            .filter(|uid| self.members.get(uid).is_some_and(|it| it.is_usable))
            .count();
        let submission = waiting.map(|group| &group.submission).or(job.submission.as_ref());
        let block = submission
            .filter(|_| status.waiting_pods > 0)
            .and_then(|it| self.admission.admit(self.jobs, key, it).err());

        let pods = (status.waiting_pods + status.running_pods) as usize;
        let is_stopping = status.running_pods > 0 && status.start_time.is_none();
        let is_scaled_down = pods == 0 && job.workloads.values().any(|it| it.initial == 0 && !it.is_ending);
        let lacks_pods = waiting.is_none() && !is_stopping && (pods < job.remaining_pods() || is_scaled_down);
        let block = not_started(job, self.groups, self.members)
            .or(block)
            .or_else(|| lacks_pods.then(|| self.admission.missing_pods(self.jobs, key, job))?);

        let (phase, reason, message) = match (block, waiting, self.planner_failure) {
            (Some(block), ..) => (block.phase, block.reason, block.message),
            (None, None, _) if status.waiting_pods > 0 => {
                let (size, unusable) = (job.gang_size(), job.grouping.ungrouped().len() - usable);
                let mut message =
                    format!("The job starts with {size} pods, and {usable} are ready to be scheduled.");
                if unusable > 0 {
                    message += &format!(
                        " {unusable} more have scheduling gates, lack a ResourceClaim, are being deleted, or name a \
                         scheduler that is not a profile of this one."
                    );
                }
                (JobPhase::Waiting, reason::WAITING_FOR_PODS, message)
            }
            (None, None, _) => {
                let (reason, message) = job.attempt.stop().cloned().unwrap_or_default();
                (JobPhase::Terminating, reason, message.to_string())
            }
            (None, Some(_), Some(failure)) => (JobPhase::Waiting, reason::PLANNER_FAILED, failure.to_owned()),
            (None, Some(Group { status: Some(reported), .. }), None) => {
                (status.position, status.expected_start_time) =
                    (reported.position, reported.expected_start.and_then(timestamp));
                let phase = if reported.reason == CANNOT_FIT { JobPhase::Blocked } else { JobPhase::Waiting };
                (phase, reported.reason.as_str(), reported.message.clone())
            }
            (None, Some(_), None) => {
                (JobPhase::Waiting, reason::QUEUED, "The job waits for its turn.".to_owned())
            }
        };
        (status.phase, status.reason, status.message) = (phase, reason.to_owned(), message);
    }
}

/// Returns the requests of the pods that a job's Jobs will create.
fn expected_requests(job: &Job) -> Quantities {
    let mut sums = ResourceList::new();
    for workload in job.workloads.values() {
        for (name, amount) in &workload.requests {
            let all = amount.milli_value().saturating_mul(workload.remaining as i64);
            let sum = sums.entry(name.clone()).or_default();
            *sum = Quantity::from_milli(all, amount.format()).add(*sum);
        }
    }

    let pods = ("pods".to_owned(), job.remaining_pods().to_string().into());
    sums.into_iter().map(|(name, sum)| (name, sum.to_string().into())).chain([pods]).collect()
}

/// Fills in how a job has finished. The reason of its last stop stays only if it explains the outcome.
fn describe_end(job: &Job, end: Time, status: &mut JobStatus) {
    let outcome = job.summary.outcome(&job.workloads, job.attempt.stop().is_some());
    status.phase = JobPhase::Finished;
    status.outcome = Some(outcome);
    status.end_time = timestamp(end);

    let failed =
        job.workloads.values().find(|it| it.outcome == Some(outcome)).and_then(|it| it.final_condition());
    let (reason, message) = match (outcome, failed) {
        (Outcome::Succeeded | Outcome::Cancelled, _) => ("", ""),
        (Outcome::TimedOut, _) if status.reason != reason::TIME_LIMIT_EXCEEDED => {
            (reason::TIME_LIMIT_EXCEEDED, "The job, or one of its tasks, exceeded the time limit.")
        }
        (Outcome::Failed, Some(failed)) if status.reason != reason::NODE_LOST => {
            (failed.reason.as_str(), failed.message.as_str())
        }
        _ => return,
    };
    status.reason = reason.to_owned();
    status.message = message.to_owned();
}
