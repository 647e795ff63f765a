//! What is written to the API: QueuedJobs, the status of queues, and usage records.
//!
//! Changes are coalesced, and written in rounds of bounded size, so a long queue cannot flood the store.

use super::SECOND;
use super::groups::Group;
use super::jobs::JobTable;
use super::ledger::{AccountKey, Ledger, record_name};
use super::queues::Queues;
use super::resources::Resources;
use super::state::Jobs;
use crate::action::{Key, Publication};
use crate::placement::Placer;
use crate::pod::Uid;
use jiff::Timestamp;
use orlop_apimachinery::protocol::planner::{Amounts, Time};
use orlop_batch::{JobPhase, QueueCondition, QueueReason, QueueStatus};
use orlop_types::ConditionStatus;
use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};

/// The time between two rounds.
const ROUND: Time = SECOND;
/// The maximum number of jobs that a round writes, and that it examines.
const JOBS_PER_ROUND: usize = 200;
const EXAMINED_PER_ROUND: usize = 5000;
const PODS_PER_ROUND: usize = 500;
/// The time after a round with few writes, one of which has created the QueuedJob of a Job that has no pods yet.
const SHORT_ROUND: Time = ROUND / 10;
const WRITES_PER_SHORT_ROUND: usize = JOBS_PER_ROUND / 10;
/// With more unwritten jobs than this, finished jobs are forgotten without a record.
const MAX_BACKLOG: usize = 50_000;
/// How often changed accounts and queues are written, and how often accounts that merely accumulate usage.
const ACCOUNT_INTERVAL: Time = 3 * SECOND;
const CHECKPOINT_INTERVAL: Time = 60 * SECOND;
/// The maximum number of nodes in a status.
pub(super) const MAX_NODES: usize = 32;

#[derive(Default, PartialEq)]
struct Tally {
    waiting: u64,
    running: u64,
    allocated: Amounts,
}

/// What has changed since it was written.
#[derive(Default)]
struct Pending {
    /// The urgent jobs, and the others.
    jobs: [VecDeque<Key>; 2],
    queued: [HashSet<Key>; 2],
    deleted: HashSet<Key>,
    /// The jobs whose `spec.hold` must be set.
    holds: HashSet<Key>,
    pods: VecDeque<Uid>,
    queued_pods: HashSet<Uid>,
    accounts: BTreeSet<AccountKey>,
    has_queue_changes: bool,
    /// By queue, without its descendants.
    tallies: BTreeMap<String, Tally>,
    next_round: Time,
    next_accounts: Time,
    next_checkpoint: Time,
}

pub(super) fn timestamp(time: Time) -> Option<Timestamp> {
    Timestamp::from_second(time.div_euclid(SECOND)).ok()
}

/// Collects what has to be written to the API.
#[derive(Default)]
pub(super) struct Outbox {
    /// `None` if nothing is ever written.
    pending: Option<Pending>,
}

impl Outbox {
    /// Must be called before there is any job.
    pub(super) fn enable(&mut self) {
        self.pending.get_or_insert_default();
    }

    pub(super) const fn is_enabled(&self) -> bool {
        self.pending.is_some()
    }

    pub(super) fn publish_job(&mut self, key: &Key, is_urgent: bool) {
        let lane = usize::from(!is_urgent);
        if let Some(outbox) = &mut self.pending
            && outbox.queued[lane].insert(key.clone())
        {
            outbox.jobs[lane].push_back(key.clone());
        }
    }

    pub(super) fn publish_deletion(&mut self, key: &Key, is_stored: bool) {
        if let Some(outbox) = self.pending.as_mut().filter(|_| is_stored) {
            outbox.deleted.insert(key.clone());
            self.publish_job(key, false);
        }
    }

    pub(super) fn publish_hold(&mut self, key: &Key) {
        if let Some(outbox) = &mut self.pending {
            outbox.holds.insert(key.clone());
            self.publish_job(key, true);
        }
    }

    pub(super) fn publish_pod(&mut self, uid: &Uid) {
        if let Some(outbox) = &mut self.pending
            && outbox.queued_pods.insert(uid.clone())
        {
            outbox.pods.push_back(uid.clone());
        }
    }

    fn next_pod(&mut self) -> Option<Uid> {
        let outbox = self.pending.as_mut()?;
        outbox.queued_pods.take(&outbox.pods.pop_front()?)
    }

    pub(super) fn is_overloaded(&self) -> bool {
        self.pending.iter().flat_map(|outbox| &outbox.jobs).any(|lane| lane.len() > MAX_BACKLOG)
    }

    pub(super) fn publish_account(&mut self, key: &AccountKey) {
        if let Some(outbox) = self.pending.as_mut().filter(|outbox| !outbox.accounts.contains(key)) {
            outbox.accounts.insert(key.clone());
        }
    }

    pub(super) fn publish_queues(&mut self) {
        self.pending.iter_mut().for_each(|outbox| outbox.has_queue_changes = true);
    }

    /// Counts a group in its queue, or stops counting it.
    pub(super) fn tally(&mut self, group: &Group, is_added: bool) {
        let Some(outbox) = &mut self.pending else { return };
        let tally = outbox.tallies.entry(group.submission.queue.clone()).or_default();
        let count = if group.is_waiting() { &mut tally.waiting } else { &mut tally.running };
        *count = if is_added { *count + 1 } else { *count - 1 };
        match (group.is_waiting(), is_added) {
            (true, _) => {}
            (false, true) => tally.allocated += &group.requests,
            (false, false) => tally.allocated -= &group.requests,
        }
        if tally.waiting + tally.running == 0 {
            outbox.tallies.remove(&group.submission.queue);
        }
        outbox.has_queue_changes = true;
    }

    /// Publishes all queues at once, and the jobs, after something changed that any of them can depend on.
    pub(super) fn publish_all(&mut self, jobs: &JobTable) {
        let Some(outbox) = &mut self.pending else { return };
        (outbox.has_queue_changes, outbox.next_accounts) = (true, 0);
        let mut keys: Vec<Key> = jobs.all.keys().cloned().collect();
        keys.sort_unstable();
        keys.iter().for_each(|key| self.publish_job(key, false));
    }

    /// Returns when the next round has something to write.
    pub(super) fn next_round(&self, ledger: &Ledger) -> Option<Time> {
        let outbox = self.pending.as_ref()?;
        let jobs = (outbox.jobs.iter().any(|lane| !lane.is_empty()) || !outbox.pods.is_empty()).then_some(0);
        let accounts =
            (outbox.has_queue_changes || !outbox.accounts.is_empty()).then_some(outbox.next_accounts);
        let checkpoint = (!ledger.active.is_empty()).then_some(outbox.next_checkpoint);
        [jobs, accounts, checkpoint].into_iter().flatten().min().map(|at| at.max(outbox.next_round))
    }

    fn queue_publications(
        &self,
        queues: &Queues,
        resources: &Resources,
        planner_failure: Option<&str>,
        now: Time,
    ) -> Vec<Publication> {
        let mut sums: BTreeMap<&String, Tally> = BTreeMap::new();
        for (name, tally) in self.pending.iter().flat_map(|outbox| &outbox.tallies) {
            for name in std::iter::once(name).chain(queues.path(name).iter().skip(1)) {
                let sum = sums.entry(name).or_default();
                (sum.waiting, sum.running) = (sum.waiting + tally.waiting, sum.running + tally.running);
                sum.allocated += &tally.allocated;
            }
        }
        let mut publications = Vec::new();
        for (name, queue) in &queues.all {
            let (is_ready, reason, message) = match (&queue.path, planner_failure) {
                (Err((reason, message)), _) => (ConditionStatus::False, reason.clone(), message.as_str()),
                (Ok(_), Some(failure)) => (ConditionStatus::False, QueueReason::PlannerFailed, failure),
                (Ok(_), None) => (ConditionStatus::True, QueueReason::Ready, "The queue accepts jobs."),
            };
            let before = queue.stored.conditions.first().filter(|condition| condition.status == is_ready);
            let condition = QueueCondition {
                type_: QueueCondition::READY.to_owned(),
                status: is_ready,
                reason: Some(reason),
                message: Some(message.to_owned()),
                observed_generation: Some(queue.generation),
                last_transition_time: before.map_or_else(|| timestamp(now), |it| it.last_transition_time),
            };

            let Tally { waiting, running, allocated } = sums.remove(name).unwrap_or_default();
            let allocated = resources.quantities(&allocated);
            let status = QueueStatus { waiting, running, allocated, conditions: vec![condition] };
            if status != queue.stored {
                publications.push(Publication::Queue { name: name.clone(), status });
            }
        }
        publications
    }
}

impl Jobs {
    /// Makes a later round repeat a write that failed.
    pub(super) fn publication_failed(&mut self, publication: Publication) {
        match publication {
            Publication::Job { key, status, .. } => {
                self.jobs.get_mut(&key).into_iter().for_each(|job| job.record.write_failed());
                self.effects.outbox.publish_deletion(&key, status.is_none());
                self.effects.outbox.publish_job(&key, false);
            }
            Publication::Hold { key } => self.effects.outbox.publish_hold(&key),
            Publication::Workload { job, name, .. } => {
                if let Some(workload) = self.jobs.get_mut(&job).and_then(|job| job.workloads.get_mut(&name)) {
                    workload.is_patched = false;
                }
                self.effects.outbox.publish_job(&job, false);
            }
            Publication::Pod { pod, .. } => self.effects.outbox.publish_pod(&pod.uid),
            Publication::Queue { .. } => self.effects.outbox.publish_queues(),
            Publication::Usage { record, .. } => {
                self.effects.outbox.publish_account(&(record.queue, record.user))
            }
        }
    }

    /// Returns the records of all accounts whose usage is not stored yet.
    pub(super) fn usage_publications(&mut self, has_checkpoint: bool, now: Time) -> Vec<Publication> {
        let Some(outbox) = &mut self.effects.outbox.pending else { return Vec::new() };
        let mut accounts = std::mem::take(&mut outbox.accounts);
        if has_checkpoint {
            outbox.next_checkpoint = now + CHECKPOINT_INTERVAL;
            accounts.extend(self.ledger.active.iter().cloned());
        }
        self.effects.settle_accounts(&accounts, &mut self.ledger, now);
        let publication = |key| {
            Some(Publication::Usage {
                name: record_name(key),
                record: self.ledger.record(key, &self.resources)?,
            })
        };
        accounts.iter().filter_map(publication).collect()
    }

    /// Returns the writes of a round.
    pub(super) fn round(&mut self, placer: &Placer, now: Time) -> Vec<Publication> {
        let Some(outbox) = &mut self.effects.outbox.pending else { return Vec::new() };
        outbox.next_round = now + ROUND;
        let mut publications = Vec::new();
        let has_checkpoint = outbox.next_checkpoint <= now;
        if outbox.next_accounts <= now || has_checkpoint {
            outbox.next_accounts = now + ACCOUNT_INTERVAL;
            let has_queue_changes = std::mem::take(&mut outbox.has_queue_changes);
            publications = self.usage_publications(has_checkpoint, now);
            if has_queue_changes {
                let failure = self.planner_failure.as_deref();
                publications.extend(self.effects.outbox.queue_publications(
                    &self.admission.queues,
                    &self.resources,
                    failure,
                    now,
                ));
            }
        }

        for _ in 0..PODS_PER_ROUND {
            let Some(uid) = self.effects.outbox.next_pod() else { break };
            publications.extend(self.members.publication(&self.groups, placer, &uid, now));
        }

        let limit = publications.len() + JOBS_PER_ROUND;
        let mut expects_pods = false;
        for _ in 0..EXAMINED_PER_ROUND {
            let Some(outbox) = self.effects.outbox.pending.as_mut().filter(|_| publications.len() < limit)
            else {
                break;
            };
            let Some((lane, key)) = (0..2).find_map(|lane| Some((lane, outbox.jobs[lane].pop_front()?)))
            else {
                break;
            };
            outbox.queued[lane].remove(&key);
            let is_deleted = outbox.deleted.remove(&key);
            if outbox.holds.remove(&key) {
                publications.push(Publication::Hold { key: key.clone() });
            }
            self.publish_workloads(&key, &mut publications, now);

            let status =
                self.status_sources().job_status(&key, placer.table(), |uid| placer.pods().get(uid)?.slot());
            let (Some(job), Some(status)) = (self.jobs.get_mut(&key), status) else {
                publications.extend(is_deleted.then_some(Publication::Job {
                    key,
                    status: None,
                    exists: true,
                    warns: false,
                }));
                continue;
            };
            if job.record.stored() == Some(&status) {
                continue;
            }

            let is_problem = status.phase == JobPhase::Blocked
                || job.attempt.stop().is_some_and(|(it, _)| *it == status.reason);
            expects_pods |= job.record.stored().is_none() && !job.has_pods();
            job.summary.requests.clone_from(&status.requests);
            publications.push(job.record.write(key, status, is_problem));
        }

        // Otherwise a job that starts at once would be reported as waiting while it runs.
        let is_short = expects_pods && publications.len() <= WRITES_PER_SHORT_ROUND;
        if let Some(outbox) = self.effects.outbox.pending.as_mut().filter(|_| is_short) {
            outbox.next_round = now + SHORT_ROUND;
        }
        publications
    }

    /// Adds the writes that tell a job's Jobs whether they may have pods.
    fn publish_workloads(&mut self, key: &Key, publications: &mut Vec<Publication>, now: Time) {
        // Whatever has changed about the job may change its right to a share of the quota.
        if self.admission.quotas.exist_in(&key.0) {
            self.admission.quotas.schedule_review(&key.0, &mut self.effects, now);
        }

        let Some(job) = self.jobs.get_mut(key).filter(|job| !job.quota.is_unknown) else { return };
        for (name, workload) in &mut job.workloads {
            if let Some(patch) = workload.patch(job.quota.withheld.as_ref(), now) {
                publications.push(Publication::Workload { job: key.clone(), name: name.clone(), patch });
            }
        }
    }
}
