//! Whether a job may start, and with which time limit. Otherwise, why the host keeps it from the planner, or it lacks pods.

use super::dependencies::DependencyGraph;
use super::jobs::{Job, JobTable};
use super::millis;
use super::queues::{Block, Queues};
use super::quotas::Quotas;
use super::workload::Workload;
use crate::action::Key;
use orlop_apimachinery::protocol::planner::Time;
use orlop_batch::{JobPhase, Submission, reason};

/// See the module.
#[derive(Default)]
pub(super) struct Admission {
    pub(super) queues: Queues,
    pub(super) dependencies: DependencyGraph,
    pub(super) quotas: Quotas,
}

impl Admission {
    /// Returns the time limit with which pods would start now, or why their queue does not accept them.
    pub(super) fn accepted_limit(
        &self,
        jobs: &JobTable,
        key: &Key,
        submission: &Submission,
    ) -> Result<Option<Time>, Block> {
        let job = jobs.get(key);
        if let Some(granted) = job.and_then(|job| job.spec.time_limit) {
            return self.queues.accept(&key.0, submission, None).map(|_| Some(millis(granted)));
        }

        let requested = job.and_then(|job| job.owner()?.time_limit).or(submission.time_limit);
        self.queues.accept(&key.0, submission, requested)
    }

    /// Returns the time limit of running pods that have had `current`. A lowered maximum does not shorten it.
    pub(super) fn running_limit(
        &self,
        jobs: &JobTable,
        key: &Key,
        queue: &str,
        current: Option<Time>,
    ) -> Option<Time> {
        let Some(job) = jobs.get(key) else { return current };
        let longest = self.queues.max_time_limit(queue).zip(current).map(|(max, current)| max.max(current));
        let requested = job.owner().and_then(|owner| owner.time_limit).map(millis);
        let allowed = requested.map(|limit| longest.map_or(limit, |longest| limit.min(longest)));
        job.spec.time_limit.map(millis).or(allowed).or(current)
    }

    /// Like [`Self::admit`], but only for the causes that last, and that do not depend on whether the job has pods.
    pub(super) fn eligibility(
        &self,
        jobs: &JobTable,
        key: &Key,
        submission: &Submission,
    ) -> Result<Option<Time>, Block> {
        let time_limit = self.accepted_limit(jobs, key, submission)?;
        let Some(job) = jobs.get(key) else { return Ok(time_limit) };

        // A pod group can have enough pods without the Job that is absent.
        let is_essential = || {
            let present = job.workloads.values().filter(|it| !it.is_suspended && it.dependencies.is_none());
            present.map(|workload| workload.remaining).sum::<usize>() < job.gang_size()
        };
        let absent = || self.absent_workload(jobs, key, job).filter(|_| is_essential());
        job.attempt.hold(job.spec.hold).or_else(absent).map_or(Ok(time_limit), Err)
    }

    /// Returns why one of a job's Jobs does not try to create pods.
    fn absent_workload(&self, jobs: &JobTable, key: &Key, job: &Job) -> Option<Block> {
        let mut dependencies = job.workloads.values().filter_map(|workload| workload.dependencies.as_ref());
        suspension(job).or_else(|| dependencies.find_map(|it| self.dependencies.block(jobs, key, it)))
    }

    /// Returns the time limit for pods of a job, or why they may not start.
    pub(super) fn admit(
        &self,
        jobs: &JobTable,
        key: &Key,
        submission: &Submission,
    ) -> Result<Option<Time>, Block> {
        let time_limit = self.eligibility(jobs, key, submission)?;
        let Some(job) = jobs.get(key) else { return Ok(time_limit) };

        if let Some(backoff) = job.attempt.backoff() {
            return Err(backoff);
        }
        if let Some(withheld) = &job.quota.withheld {
            return Err(withheld.clone());
        }
        // The Job controller may be deleting these pods.
        if job.workloads.values().any(Workload::is_withheld) {
            return Err(job.rejection().unwrap_or_else(awaits_controller));
        }
        Ok(time_limit)
    }

    /// Returns why a job's Jobs have fewer pods than they want.
    pub(super) fn missing_pods(&self, jobs: &JobTable, key: &Key, job: &Job) -> Option<Block> {
        let refusal = self.admit(jobs, key, job.submission.as_ref()?).err();
        let cause = refusal.or_else(|| self.absent_workload(jobs, key, job)).or_else(|| job.rejection());
        cause.or_else(|| (!job.has_pods()).then(|| scaled_to_zero(job).unwrap_or_else(awaits_controller)))
    }
}

impl Job {
    /// Returns why the API server does not accept its pods.
    pub(super) fn rejection(&self) -> Option<Block> {
        let workload = self.workloads.values().find(|workload| workload.rejection().is_some())?;
        let message = format!("A pod of the job was rejected: {}", workload.rejection()?);
        Some(match workload.shortage {
            Some(_) => self.quota.shortage.clone().unwrap_or(waiting(reason::RESOURCE_QUOTA, message)),
            None => Block { phase: JobPhase::Blocked, reason: reason::FAILED_CREATE, message },
        })
    }
}

pub(super) fn waiting(reason: &'static str, message: impl Into<String>) -> Block {
    Block { phase: JobPhase::Waiting, reason, message: message.into() }
}

fn awaits_controller() -> Block {
    waiting(
        reason::WAITING_FOR_PODS,
        "The Job controller has yet to create the job's pods. After a failed pod, it backs off.",
    )
}

fn suspension(job: &Job) -> Option<Block> {
    let (name, _) = job.workloads.iter().find(|(_, workload)| workload.is_suspended)?;
    let message = format!("The Job {name:?} is suspended. Set spec.suspend to false to let it start.");
    Some(Block { phase: JobPhase::Held, reason: reason::SUSPENDED, message })
}

fn scaled_to_zero(job: &Job) -> Option<Block> {
    let (name, _) = job.workloads.iter().find(|(_, it)| it.initial == 0 && !it.is_ending)?;
    let message = format!("The Job {name:?} is scaled to 0 pods. Raise spec.parallelism to let it start.");
    (job.remaining_pods() == 0).then(|| waiting(reason::WAITING_FOR_PODS, message))
}
