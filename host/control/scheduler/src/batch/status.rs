//! What is written to the API: QueuedJobs, the status of queues, and usage records.
//!
//! Changes are coalesced, and written in rounds of bounded size, so a long queue cannot flood the store.

use super::jobs::Job;
use super::ledger::record_name;
use super::{AccountKey, Group, Jobs, SECOND, UNKNOWN, span};
use crate::action::{Key, Publication};
use crate::pod::Uid;
use crate::table::{NodeTable, Slot};
use jiff::Timestamp;
use orlop_batch::{JobPhase, JobStatus, QueueStatus, reason};
use orlop_sdk::planner::{Amounts, CANNOT_FIT, Time};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet, HashSet, VecDeque};

/// The time between two rounds.
const ROUND: Time = SECOND;
/// The maximum number of jobs that a round writes, and that it examines.
const JOBS_PER_ROUND: usize = 200;
const EXAMINED_PER_ROUND: usize = 5000;
/// How often changed accounts and queues are written, and how often accounts that merely accumulate usage.
const ACCOUNT_INTERVAL: Time = 3 * SECOND;
const CHECKPOINT_INTERVAL: Time = 60 * SECOND;
/// The maximum number of nodes in a status.
const MAX_NODES: usize = 32;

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
    accounts: BTreeSet<AccountKey>,
    has_queue_changes: bool,
    /// By queue, without its descendants.
    tallies: BTreeMap<String, Tally>,
    next_round: Time,
    next_accounts: Time,
    next_checkpoint: Time,
}

fn timestamp(time: Time) -> Option<Timestamp> {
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
}

impl Jobs {
    /// Publishes all queues at once, and the jobs, after something changed that any of them can depend on.
    pub(super) fn publish_all(&mut self) {
        let Some(outbox) = &mut self.outbox.pending else { return };
        (outbox.has_queue_changes, outbox.next_accounts) = (true, 0);
        let mut keys: Vec<Key> = self.jobs.keys().cloned().collect();
        keys.sort_unstable();
        keys.iter().for_each(|key| self.outbox.publish_job(key, false));
    }

    /// Makes a later round repeat a write that failed.
    pub(super) fn publication_failed(&mut self, publication: Publication) {
        match publication {
            Publication::Job { key, status, .. } => {
                self.jobs.get_mut(&key).into_iter().for_each(|job| job.stored = Some(Box::default()));
                self.outbox.publish_deletion(&key, status.is_none());
                self.outbox.publish_job(&key, false);
            }
            Publication::Queue { .. } => self.outbox.publish_queues(),
            Publication::Usage { record, .. } => self.outbox.publish_account(&(record.queue, record.user)),
        }
    }

    /// Returns when the next round has something to write.
    pub(super) fn next_round(&self) -> Option<Time> {
        let outbox = self.outbox.pending.as_ref()?;
        let jobs = outbox.jobs.iter().any(|lane| !lane.is_empty()).then_some(0);
        let accounts =
            (outbox.has_queue_changes || !outbox.accounts.is_empty()).then_some(outbox.next_accounts);
        let checkpoint = (!self.ledger.active.is_empty()).then_some(outbox.next_checkpoint);
        [jobs, accounts, checkpoint].into_iter().flatten().min().map(|at| at.max(outbox.next_round))
    }

    /// Returns the records of all accounts whose usage is not stored yet.
    pub(super) fn usage_publications(&mut self, has_checkpoint: bool, now: Time) -> Vec<Publication> {
        let Some(outbox) = &mut self.outbox.pending else { return Vec::new() };
        let mut accounts = std::mem::take(&mut outbox.accounts);
        if has_checkpoint {
            outbox.next_checkpoint = now + CHECKPOINT_INTERVAL;
            accounts.extend(self.ledger.active.iter().cloned());
        }
        accounts.iter().for_each(|account| self.account_changed(account, now));
        let publication = |key| {
            Some(Publication::Usage {
                name: record_name(key),
                record: self.ledger.record(key, &self.resources)?,
            })
        };
        accounts.iter().filter_map(publication).collect()
    }

    /// Returns the writes of a round. `node_of` returns the node of a pod.
    pub(super) fn round(
        &mut self,
        table: &NodeTable,
        node_of: impl Fn(&Uid) -> Option<Slot>,
        now: Time,
    ) -> Vec<Publication> {
        let Some(outbox) = &mut self.outbox.pending else { return Vec::new() };
        outbox.next_round = now + ROUND;
        let mut publications = Vec::new();
        let has_checkpoint = outbox.next_checkpoint <= now;
        if outbox.next_accounts <= now || has_checkpoint {
            outbox.next_accounts = now + ACCOUNT_INTERVAL;
            let has_queue_changes = std::mem::take(&mut outbox.has_queue_changes);
            publications = self.usage_publications(has_checkpoint, now);
            publications
                .extend(has_queue_changes.then(|| self.queue_publications(now)).into_iter().flatten());
        }
        let limit = publications.len() + JOBS_PER_ROUND;
        for _ in 0..EXAMINED_PER_ROUND {
            let Some(outbox) = self.outbox.pending.as_mut().filter(|_| publications.len() < limit) else {
                break;
            };
            let Some((lane, key)) = (0..2).find_map(|lane| Some((lane, outbox.jobs[lane].pop_front()?)))
            else {
                break;
            };
            outbox.queued[lane].remove(&key);
            let is_deleted = outbox.deleted.remove(&key);
            let status = self.job_status(&key, table, &node_of);
            let (Some(job), Some(status)) = (self.jobs.get_mut(&key), status) else {
                publications.extend(is_deleted.then_some(Publication::Job {
                    key,
                    status: None,
                    exists: true,
                    warns: false,
                }));
                continue;
            };
            let stored = job.stored.as_deref();
            if stored
                .map_or(status.phase == JobPhase::Finished && status.reason.is_empty(), |it| *it == status)
            {
                continue;
            }
            let is_problem = status.phase == JobPhase::Blocked
                || job.stop.as_ref().is_some_and(|(it, _)| *it == status.reason);
            let warns = is_problem && stored.is_none_or(|stored| stored.reason != status.reason);
            let exists = job.stored.replace(Box::new(status)).is_some();
            job.is_restored = false;
            publications.push(Publication::Job { status: job.stored.clone(), key, exists, warns });
        }
        publications
    }

    fn queue_publications(&self, now: Time) -> Vec<Publication> {
        let mut sums: BTreeMap<&String, Tally> = BTreeMap::new();
        for (name, tally) in self.outbox.pending.iter().flat_map(|outbox| &outbox.tallies) {
            for name in std::iter::once(name).chain(self.queues.path(name).iter().skip(1)) {
                let sum = sums.entry(name).or_default();
                (sum.waiting, sum.running) = (sum.waiting + tally.waiting, sum.running + tally.running);
                sum.allocated += &tally.allocated;
            }
        }
        let mut publications = Vec::new();
        for (name, queue) in &self.queues.all {
            let (is_ready, reason, message) = match (&queue.path, &self.planner_failure) {
                (Err((reason, message)), _) => ("False", *reason, message.as_str()),
                (Ok(_), Some(failure)) => ("False", reason::PLANNER_FAILED, &**failure),
                (Ok(_), None) => ("True", "Ready", "The queue accepts jobs."),
            };
            let before = queue.stored.conditions.first().filter(|condition| condition["status"] == is_ready);
            let since = before.map_or_else(|| json!(timestamp(now)), |it| it["lastTransitionTime"].clone());
            let condition = json!({
                "type": "Ready", "status": is_ready, "reason": reason, "message": message,
                "observedGeneration": queue.generation, "lastTransitionTime": since,
            });
            let Tally { waiting, running, allocated } = sums.remove(name).unwrap_or_default();
            let allocated = self.resources.quantities(&allocated);
            let status = QueueStatus { waiting, running, allocated, conditions: vec![condition] };
            if status != queue.stored {
                publications.push(Publication::Queue { name: name.clone(), status });
            }
        }
        publications
    }

    /// Returns the members of a job that have no node, and for each whether more nodes would let it start.
    pub(super) fn waiting_members(&self, key: &Key) -> Vec<(Uid, bool)> {
        let Some(job) = self.jobs.get(key) else { return Vec::new() };
        let groups =
            job.groups.iter().filter_map(|id| self.groups.get(id)).filter(|group| group.is_waiting());
        let grouped = groups.flat_map(|group| {
            let cannot_fit = group.status.as_ref().is_some_and(|status| status.reason == CANNOT_FIT);
            let needs_nodes = group.reserved.is_some()
                || cannot_fit
                    && self
                        .queues
                        .allows(&group.submission.queue, &self.resources.rounded_up(&group.requests));
            group.members.values().map(move |uid| (uid.clone(), needs_nodes))
        });
        grouped.chain(job.ungrouped.values().map(|uid| (uid.clone(), false))).collect()
    }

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
                let JobStatus { queue, user, owner, .. } = job.stored.as_deref()?.clone();
                JobStatus { queue, user, owner, ..JobStatus::default() }
            }
        };
        let groups = || job.groups.iter().filter_map(|id| self.groups.get(id));
        let mut requests = Amounts::default();
        let ungrouped = || job.ungrouped.values().filter_map(|uid| self.members.get(uid));
        ungrouped()
            .map(|member| &member.requests)
            .chain(groups().map(|group| &group.requests))
            .for_each(|it| requests += it);
        let count = |is_waiting| {
            groups().filter(|it| it.is_waiting() == is_waiting).map(|it| it.members.len()).sum::<usize>()
        };
        status.waiting_pods = u32::try_from(count(true) + job.ungrouped.len()).unwrap_or(u32::MAX);
        status.running_pods = u32::try_from(count(false)).unwrap_or(u32::MAX);
        status.requests = self.resources.quantities(&requests);
        let submitted = groups().map(|group| group.submitted).chain(ungrouped().map(|member| member.created));
        status.submit_time = submitted.chain(job.requeued.last().copied()).min().and_then(timestamp);
        let running = groups().filter(|group| group.is_running()).min_by_key(|group| group.started);
        let waiting = groups().find(|group| group.is_waiting());
        status.start_time = running.and_then(|group| timestamp(group.started?));
        status.time_limit = running.or(waiting).and_then(|group| group.time_limit).map(span);
        let placed = groups().filter(|group| !group.is_waiting()).flat_map(|group| group.members.values());
        let mut slots: BTreeSet<Slot> = placed.filter_map(node_of).collect();
        if let Some(hold) = self.holds.iter().find(|hold| job.groups.contains(&hold.group)) {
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
        Some(status)
    }

    /// Fills in why a job waits or has stopped.
    fn explain(&self, key: &Key, job: &Job, waiting: Option<&Group>, status: &mut JobStatus) {
        let usable = job
            .ungrouped
            .values()
            .filter(|uid| self.members.get(*uid).is_some_and(|it| it.is_usable))
            .count();
        let submission = waiting.map(|group| &group.submission).or(job.submission.as_ref());
        let block = submission.filter(|_| status.waiting_pods > 0).and_then(|it| self.admit(key, it).err());
        let (phase, reason, message) = match (block, waiting, &self.planner_failure) {
            (Some(block), ..) => (block.phase, block.reason, block.message),
            (None, None, _) if status.waiting_pods > 0 => {
                let (size, unusable) = (job.gang_size(), job.ungrouped.len() - usable);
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
                let phase = if status.running_pods > 0 { JobPhase::Terminating } else { JobPhase::Finished };
                let (reason, message) = job.stop.clone().unwrap_or_default();
                (phase, reason, message.to_string())
            }
            (None, Some(_), Some(failure)) => {
                (JobPhase::Waiting, reason::PLANNER_FAILED, failure.to_string())
            }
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
