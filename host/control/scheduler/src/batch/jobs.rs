//! A job: what was submitted, and the state that each part of the batch queue keeps about it.

use super::attempt::Attempt;
use super::grouping::Grouping;
use super::lifecycle::JobRecord;
use super::quotas::QuotaState;
use super::records::Records;
use super::summary::Summary;
use super::workload::Workload;
use crate::action::Key;
use orlop_apimachinery::protocol::planner::Time;
use orlop_batch::{JobSpec, MAX_GANG_SIZE, Submission};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The jobs, by the name of their QueuedJob.
#[derive(Default)]
pub(super) struct JobTable {
    /// Those that are unfinished, or have finished recently.
    pub(super) all: HashMap<Key, Job>,
    pub(super) records: Records,
}

impl JobTable {
    pub(super) fn get(&self, key: &Key) -> Option<&Job> {
        self.all.get(key)
    }

    pub(super) fn get_mut(&mut self, key: &Key) -> Option<&mut Job> {
        self.all.get_mut(key)
    }
}

/// The pods that share a QueuedJob.
#[derive(Default)]
pub(super) struct Job {
    /// Its `batch/v1` Jobs, by name.
    pub(super) workloads: BTreeMap<Arc<str>, Workload>,
    /// The number of its other pods that have ended and will not be replaced.
    pub(super) completed_members: usize,
    /// That of its latest pod, or without pods, that of a Job.
    pub(super) submission: Option<Arc<Submission>>,
    pub(super) spec: JobSpec,
    pub(super) quota: QuotaState,
    pub(super) grouping: Grouping,
    pub(super) attempt: Attempt,
    pub(super) record: JobRecord,
    pub(super) summary: Summary,
}

impl Job {
    /// Returns the size with which the latest pod was submitted, without the pods that will never exist again.
    pub(super) fn gang_size(&self) -> usize {
        let submitted =
            self.submission.as_ref().map_or(1, |it| it.gang_size.clamp(1, MAX_GANG_SIZE)) as usize;
        let initial: usize = self.workloads.values().map(|workload| workload.initial).sum();
        let others = if self.owner().is_some() { 0 } else { submitted.saturating_sub(initial) };

        // Once all members of a pod group have ended, further pods form a new gang.
        let others = others - self.completed_members.checked_rem(others).unwrap_or(0);
        (self.remaining_pods() + others).clamp(1, submitted)
    }

    /// Returns the number of pods that its Jobs want to have.
    pub(super) fn remaining_pods(&self) -> usize {
        self.workloads.values().map(|workload| workload.remaining).sum()
    }

    /// Returns the Job that is the whole job.
    pub(super) fn owner(&self) -> Option<&Workload> {
        self.workloads.values().next().filter(|workload| workload.is_owner)
    }

    pub(super) fn has_pods(&self) -> bool {
        !self.grouping.groups().is_empty() || !self.grouping.ungrouped().is_empty()
    }

    /// Whether it has a pod or an unfinished Job.
    pub(super) fn is_active(&self) -> bool {
        self.has_pods() || self.workloads.values().any(|workload| workload.outcome.is_none())
    }

    /// Returns when it ended, if it is finished.
    pub(super) fn end_time(&self) -> Option<Time> {
        let noticed = self.record.finished()?;
        let reported = self.owner().and_then(|owner| owner.final_condition()?.transition_time());
        (!self.is_active()).then_some(reported.unwrap_or(noticed))
    }
}
