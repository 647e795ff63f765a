//! Decides which Jobs of a namespace with a ResourceQuota may have waiting pods, so that they cannot deadlock in it.
//!
//! The API server alone enforces quotas. A Job reports a rejected pod, and is told here when to try again. A gang that is
//! incomplete, and a job that cannot start, give up their waiting pods until then.

use super::admission::Admission;
use super::effects::{Effects, Timer};
use super::groups::Groups;
use super::jobs::{Job, JobTable};
use super::queues::Block;
use super::{SECOND, retry_delay};
use crate::action::Key;
use orlop_apimachinery::Object;
use orlop_apimachinery::protocol::planner::{CANNOT_FIT, Time, UNQUEUED_PODS};
use orlop_apimachinery::quantity::Quantity;
use orlop_apimachinery::resources::ResourceList;
use orlop_batch::{JobPhase, reason};
use orlop_types::HasStatus;
use orlop_types::core::v1::ResourceQuota;
use orlop_types::decode_or_warn;
use orlop_types::rules::resource_list;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

/// How long the changes in a namespace are collected before a review.
const REVIEW_DELAY: Time = SECOND / 2;
/// How long room is kept for a job that was told to create its pods.
const CLAIM_TIME: Time = 2 * SECOND;
/// How long a stalled job leaves its share to others before the planner examines it again.
const YIELD_TIME: Time = 120 * SECOND;
const MAX_BACKOFF: Time = 32 * SECOND;
/// The planner's reasons that the end of other jobs does not resolve.
const STALLED: [&str; 5] = [CANNOT_FIT, "AdvanceReservation", "Budget", "QueuePaused", UNQUEUED_PODS];

struct Quota {
    hard: ResourceList,
    used: ResourceList,
}

/// The ResourceQuotas, and the jobs whose pods can be withheld. Both are by namespace.
#[derive(Default)]
pub(super) struct Quotas {
    all: HashMap<Arc<str>, BTreeMap<Arc<str>, Quota>>,
    jobs: BTreeSet<Key>,
    /// The namespaces whose review is about to happen.
    scheduled: HashSet<Arc<str>>,
}

impl Quotas {
    pub(super) fn add_job(&mut self, key: &Key) {
        self.jobs.insert(key.clone());
    }

    pub(super) fn remove_job(&mut self, key: &Key) {
        self.jobs.remove(key);
    }

    /// Handles a change of a ResourceQuota.
    pub(super) fn changed(
        &mut self,
        (namespace, name): Key,
        object: Option<&Object>,
        effects: &mut Effects,
        now: Time,
    ) {
        let quotas = self.all.entry(namespace.clone()).or_default();
        match object.and_then(decode_or_warn::<ResourceQuota>) {
            Some(quota) => {
                let hard = resource_list(quota.status().hard.as_ref());
                quotas.insert(name, Quota { hard, used: resource_list(quota.status().used.as_ref()) })
            }
            None => quotas.remove(&name),
        };

        if quotas.is_empty() {
            self.all.remove(&namespace);
        }
        self.schedule_review(&namespace, effects, now);
    }

    pub(super) fn schedule_review(&mut self, namespace: &Arc<str>, effects: &mut Effects, now: Time) {
        if self.jobs_in(namespace).next().is_some() && self.scheduled.insert(namespace.clone()) {
            effects.timers.insert((now + REVIEW_DELAY, Timer::Quotas(namespace.clone())));
        }
    }

    /// Begins to give the free room of a namespace to the oldest jobs that fit in it. Returns the jobs in the order in
    /// which they must be passed to [`Review::decide`].
    pub(super) fn begin_review(
        &mut self,
        namespace: &Arc<str>,
        jobs: &mut JobTable,
        groups: &Groups,
        now: Time,
    ) -> (Review, Vec<Key>) {
        self.scheduled.remove(namespace);
        let mut review = Review { now, ..Review::default() };
        let mut order = Vec::new();
        for key in self.jobs_in(namespace) {
            let Some(job) = jobs.get_mut(key) else { continue };
            job.quota.yielded.take_if(|(until, _)| *until <= now);
            if now < job.quota.attempted + CLAIM_TIME {
                add(&mut review.claimed, &job.quota.claim);
                review.is_contended |= job.quota.yielded.is_none();
            }

            // Stalled jobs come last, because they yield only if another job needs room.
            order.push((stalled(job, groups).is_some(), job.summary.submitted, key.clone()));
        }
        order.sort_unstable();

        (review, order.into_iter().map(|(.., key)| key).collect())
    }

    /// Returns why a demand does not fit.
    fn shortage(&self, key: &Key, demand: &Demand, claimed: &Demand) -> Option<Block> {
        let mut shortage = None;
        for (limit, amount) in demand {
            let Limit { quota: name, resource } = limit;
            let Some(quota) = self.all.get(&key.0)?.get(name.as_str()) else { continue };
            let Some(hard) = quota.hard.get(resource) else { continue };
            let used = quota.used.get(resource).map_or(0, |used| used.milli_value());
            let taken = used.saturating_add(claimed.get(limit).copied().unwrap_or(0));

            let needed = Quantity::from_milli(*amount, hard.format());
            if *amount > hard.milli_value() {
                let message = format!(
                    "The job needs {resource}={needed}, but the ResourceQuota {name:?} allows only {hard}. Make the \
                     job smaller, or ask an administrator to raise the quota."
                );
                return Some(Block { phase: JobPhase::Blocked, reason: reason::RESOURCE_QUOTA, message });
            }
            if taken.saturating_add(*amount) > hard.milli_value() {
                let message = format!(
                    "The job waits until the ResourceQuota {name:?} has room for {resource}={needed}."
                );
                shortage = Some(Block { phase: JobPhase::Waiting, reason: reason::RESOURCE_QUOTA, message });
            }
        }
        shortage
    }

    pub(super) fn exist_in(&self, namespace: &str) -> bool {
        self.all.contains_key(namespace)
    }

    fn jobs_in(&self, namespace: &Arc<str>) -> impl Iterator<Item = &Key> {
        self.jobs.range((namespace.clone(), "".into())..).take_while(move |key| key.0 == *namespace)
    }
}

/// One entry of a ResourceQuota.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Limit {
    quota: String,
    resource: String,
}

/// Amounts in thousandths.
type Demand = BTreeMap<Limit, i64>;

fn add(total: &mut Demand, demand: &Demand) {
    for (limit, amount) in demand {
        let sum = total.entry(limit.clone()).or_default();
        *sum = sum.saturating_add(*amount);
    }
}

/// The result of a job's last review.
#[derive(Default)]
pub(super) struct QuotaState {
    /// Why its Jobs must have no waiting pods.
    pub(super) withheld: Option<Block>,
    /// Why it cannot have all its pods.
    pub(super) shortage: Option<Block>,
    /// Whether an earlier leader has withheld its pods, and it has not been reviewed since.
    pub(super) is_unknown: bool,
    /// What its last attempt to create pods needs, and when that began.
    claim: Demand,
    attempted: Time,
    /// The number of attempts since its gang was last complete.
    attempts: u32,
    /// Until when it leaves its share to others, and why it was stalled.
    yielded: Option<(Time, Block)>,
}

/// Returns the number of pods that must be created together for the job to make progress.
fn needed_pods(job: &Job) -> usize {
    if job.grouping.has_gang() { 1 } else { job.gang_size() }
}

/// Returns the least that these pods need of the limits that have rejected one.
fn demand(job: &Job) -> Demand {
    let mut demand = Demand::new();
    for shortage in job.workloads.values().filter_map(|workload| workload.shortage.as_ref()) {
        for resource in shortage.requested.keys() {
            let limit = Limit { quota: shortage.quota.clone(), resource: resource.clone() };
            demand.entry(limit).or_insert_with(|| least_usage(job, resource));
        }
    }
    demand
}

fn least_usage(job: &Job, resource: &str) -> i64 {
    let mut needed = needed_pods(job);
    let mut workloads: Vec<_> =
        job.workloads.values().filter(|it| needed > 1 || it.shortage.is_some()).collect();
    workloads.sort_by_key(|workload| workload.quota_usage(resource));

    let mut usage: i64 = 0;
    for workload in workloads {
        let pods = workload.remaining.min(needed);
        needed -= pods;
        usage = usage.saturating_add(workload.quota_usage(resource).saturating_mul(pods as i64));
    }
    usage
}

/// The state of one review.
#[derive(Default)]
pub(super) struct Review {
    /// The room that is kept for jobs that are creating pods.
    claimed: Demand,
    /// Whether a job needs room that a stalled job may hold.
    is_contended: bool,
    now: Time,
}

impl Review {
    /// Decides whether a job's Jobs may have waiting pods. Returns whether that has changed.
    pub(super) fn decide(
        &mut self,
        key: &Key,
        admission: &Admission,
        jobs: &mut JobTable,
        groups: &Groups,
        effects: &mut Effects,
    ) -> bool {
        let Some(job) = jobs.get_mut(key) else { return false };
        let was_unknown = std::mem::take(&mut job.quota.is_unknown);
        let withheld = job.quota.withheld.take();
        let shortage = job.quota.shortage.take();
        self.allot(key, admission, jobs, groups, effects);

        let is_changed = |job: &Job| job.quota.withheld != withheld || job.quota.shortage != shortage;
        was_unknown || jobs.get(key).is_some_and(is_changed)
    }

    fn allot(
        &mut self,
        key: &Key,
        admission: &Admission,
        jobs: &mut JobTable,
        groups: &Groups,
        effects: &mut Effects,
    ) {
        let Some(job) = jobs.get(key).filter(|job| job.remaining_pods() > 0) else { return };
        let refusal = job.submission.as_ref().and_then(|it| admission.eligibility(jobs, key, it).err());
        let stalled = stalled(job, groups).filter(|_| self.is_contended);
        let demand = demand(job);
        let shortage = admission.quotas.shortage(key, &demand, &self.claimed);
        let is_incomplete = needed_pods(job) > 1;

        let Some(Job { quota: state, workloads, .. }) = jobs.get_mut(key) else { return };
        if !is_incomplete {
            state.attempts = 0;
        }
        if refusal.is_some() {
            state.withheld = refusal.filter(|_| admission.quotas.exist_in(&key.0));
            return;
        }

        let now = self.now;
        let mut review_at = |time| effects.timers.insert((time, Timer::Quotas(key.0.clone())));
        if let Some(stalled) = stalled {
            review_at(state.yielded.get_or_insert((now + YIELD_TIME, stalled.clone())).0);
            state.withheld = Some(stalled);
            return;
        }
        if demand.is_empty() || now < state.attempted + CLAIM_TIME {
            return;
        }

        // The demand is only a lower bound, so an attempt can fail again.
        let retry_at = state.attempted + retry_delay(state.attempts, MAX_BACKOFF);
        if shortage.is_none() && retry_at <= now {
            add(&mut self.claimed, &demand);
            self.is_contended |= state.yielded.is_none();
            state.claim = demand;
            state.attempted = now;
            state.attempts += 1;
            workloads.values_mut().for_each(|workload| workload.should_retry = true);
            review_at(now + CLAIM_TIME);
            return effects.outbox.publish_job(key, true);
        }

        let shortage = shortage.unwrap_or_else(|| {
            review_at(retry_at);
            let message = "A ResourceQuota rejected a pod of the job, which will be tried again.".to_owned();
            Block { phase: JobPhase::Waiting, reason: reason::RESOURCE_QUOTA, message }
        });
        self.is_contended |= shortage.phase == JobPhase::Waiting && state.yielded.is_none();
        state.withheld = is_incomplete.then(|| shortage.clone());
        state.shortage = Some(shortage);
    }
}

/// Returns why a job will not start soon.
fn stalled(job: &Job, groups: &Groups) -> Option<Block> {
    let waiting =
        job.grouping.groups().iter().filter_map(|id| groups.get(*id)).find(|group| group.is_waiting());
    let Some(reported) = waiting.and_then(|group| group.status.as_ref()) else {
        let is_incomplete = job.grouping.groups().is_empty() && job.has_pods();
        let rejected = job.rejection().filter(|it| is_incomplete && it.reason == reason::FAILED_CREATE);
        return rejected.or_else(|| job.quota.yielded.as_ref().map(|(_, block)| block.clone()));
    };

    let reason = STALLED.into_iter().find(|reason| *reason == reported.reason)?;
    let phase = if reason == CANNOT_FIT { JobPhase::Blocked } else { JobPhase::Waiting };
    Some(Block { phase, reason, message: reported.message.clone() })
}
