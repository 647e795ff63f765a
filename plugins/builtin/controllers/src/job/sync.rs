//! Reconciles one Job: evaluates its pods, decides whether it is finished and plans the writes.

use crate::job::attempt::{self, Step, restart_count};
use crate::job::backoff::{Record, all_failures, counted_failures, finished_at};
use crate::job::claims::{claims, forgotten};
use crate::job::indexes::Indexes;
use crate::job::model::{Job, Pod, Status, is_finished, time};
use crate::job::policies::{Verdict, verdict};
use crate::job::scaling::{self, Change};
use crate::job::timeouts::Timeouts;
use crate::job::{queue, tracking};
use orlop_sdk::apimachinery::Selector;
use orlop_sdk::controller::{Event, Failure, Item, Plan, Write, now_text};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Defined in `host/api/batch/src/submission.rs`.
const CANCELLED_INDEXES: &str = "orlop.dev/cancelled-indexes";

/// A Job, its pods and the state derived from them.
pub(crate) struct View<'a> {
    pub(crate) job: &'a Job,
    /// The Job's pods, sorted by index for an indexed Job.
    pub(crate) pods: &'a [Pod],
    pub(crate) now: i64,
    pub(crate) active: Vec<&'a Pod>,
    pub(crate) terminating: usize,
    /// The number of succeeded pods or indexes, including uncounted ones.
    pub(crate) succeeded: i64,
    failed: i64,
    pub(crate) succeeded_indexes: Indexes,
    pub(crate) failed_indexes: Option<Indexes>,
    /// The indexes that the user has cancelled. Those that have not succeeded count as failed.
    pub(crate) cancelled: Indexes,
    /// The most recently failed pod of each index that has no replacement yet.
    pub(crate) delayed: BTreeMap<i64, &'a Pod>,
    pub(crate) record: Record,
    /// The timeouts in the Job's status.
    pub(crate) recorded_timeouts: Timeouts,
    /// The same, with those that are not recorded yet.
    pub(crate) timeouts: Timeouts,
}

/// The outcome of a Job. It is reported immediately, and becomes final once all pods are counted.
pub(crate) struct End {
    pub(crate) is_success: bool,
    reason: String,
    message: String,
}

impl End {
    pub(crate) fn new(is_success: bool, reason: &str, message: impl Into<String>) -> Self {
        Self { is_success, reason: reason.into(), message: message.into() }
    }
}

pub(crate) fn plan(item: &Item<'_>, now: i64) -> Result<Plan, String> {
    let mut plan = Plan::writes(forgotten(item)?.into_iter().collect());
    let Some(mut job) = item.object::<Job>()? else { return Ok(plan) };
    job.spec.requeues_left = attempt::requeues_left(&job);
    if job.spec.is_managed_elsewhere() || is_finished(&job) {
        return Ok(plan);
    }
    let selector = Selector::from_label_selector(&job.spec.selector)
        .map_err(|error| format!("couldn't convert Job selector: {error}"))?;
    let mut pods: Vec<Pod> = item.input("pods")?;
    let claims = claims(&job, &selector, &pods, &item.input::<Pod>("orphans")?);
    if !claims.is_empty() {
        // The next reconciliation sees the result of these writes.
        plan.writes.extend(claims);
        plan.memo = item.memo.clone();
        return Ok(plan);
    }
    pods.retain(|pod| selector.matches(&pod.metadata.label_pairs()));
    for pod in pods.iter_mut().filter(|pod| pod.was_interrupted(&job.spec.template)) {
        pod.status.phase = "Failed".into();
    }
    if job.spec.is_indexed() {
        pods.sort_by_key(Pod::index);
    }

    let mut deletions = Vec::new();
    if job.spec.requeues_left.is_some() {
        for pod in &mut pods {
            pod.may_request_requeue = true;
        }
        deletions = attempt::delete_replaced(&job, &pods);
        // The failure policy must not see the pods whose ends an attempt has discarded.
        pods.retain(|pod| pod.is_tracked() || !pod.is_over());
    }

    let end = match attempt::review(&job, &mut pods) {
        Step::Continue => None,
        Step::Fail(end) => Some(end),
        Step::Write(writes) => {
            plan.writes.extend(writes);
            return Ok(plan);
        }
    };
    let view = View::new(&job, &pods, Record::read(&item.memo), Timeouts::read(&job)?, now);
    decide(&view, end, item.failure.as_ref(), &mut plan);
    plan.writes.extend(deletions);
    plan.memo = view.record.memo();
    Ok(plan)
}

/// Plans the Job's next step. Unless the last plan had a `failure`, the status already reflects this plan's writes.
fn decide(view: &View<'_>, end: Option<End>, failure: Option<&Failure>, plan: &mut Plan) {
    let (job, spec, now) = (view.job, &view.job.spec, view.now);
    let mut status = job.status.clone();
    if status.start_time.is_none() && !spec.is_suspended() {
        status.start_time = Some(now_text(now));
    }
    // The deadline applies to the time for which a Job runs without being suspended.
    let resumes = !spec.is_suspended() && status.holds("Suspended").is_some();
    let start = if resumes { Some(now) } else { time(status.start_time.as_ref()) };
    let deadline = spec.active_deadline_seconds.filter(|_| !spec.is_suspended()).zip(start);
    let left = deadline.map(|(seconds, start)| start + seconds * 1000 - now);
    let mut end = end.or_else(|| view.end(left));
    let mut events = Vec::new();
    let mut change = Change::default();
    if end.is_some() {
        change = scaling::end(view);
    } else {
        let is_managed = !job.metadata.is_being_deleted();
        if is_managed {
            change = queue::restrict(view, scaling::scale(view), failure, &mut status);
        }
        let none_active = view.active.len() + change.created == change.deleted;
        let has_enough = spec.completions.map_or(view.succeeded > 0, |wanted| view.succeeded >= wanted);
        if none_active && has_enough && view.timeouts.pods == 0 {
            end = Some(End::new(true, "CompletionsReached", "Reached expected number of succeeded pods"));
        } else if is_managed {
            events.extend(note_suspension(spec.is_suspended(), &mut status, now));
        }
        if let Some(left) = left {
            plan.look_again(left);
        }
    }
    let going = tracking::count(view, end.as_ref(), &mut status);
    let (more, fewer, unready) =
        if failure.is_none() { (change.created, change.deleted, change.ready) } else { (0, 0, 0) };
    let number = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
    status.active = number(view.active.len() + more - fewer);
    status.ready = Some(number(view.active.iter().filter(|p| p.is_ready()).count() - unready));
    status.terminating = Some(number(view.terminating + fewer));
    if let Some(end) = end {
        queue::clear(&mut status);
        status.set(
            if end.is_success { "SuccessCriteriaMet" } else { "FailureTarget" },
            true,
            &end.reason,
            &end.message,
            now,
        );
        let is_counted =
            status.uncounted_terminated_pods.iter().all(|u| u.succeeded.is_empty() && u.failed.is_empty());
        let has_pods = !view.active.is_empty() || view.terminating > 0;
        if is_counted && going.is_empty() && change.writes.is_empty() && !has_pods {
            events.extend(finish(&end, spec.completions, &mut status, now));
        }
    }
    if let Some(wait) = change.wait {
        plan.look_again(wait);
    }
    if status != job.status {
        plan.writes.push(report(job, &status));
    }
    plan.writes.extend(events.into_iter().map(Write::event));
    plan.writes.extend(going);
    plan.writes.extend(change.writes);
}

fn note_suspension(is_suspended: bool, status: &mut Status, now: i64) -> Option<Event> {
    let (reason, message) =
        if is_suspended { ("JobSuspended", "Job suspended") } else { ("JobResumed", "Job resumed") };
    if !status.set("Suspended", is_suspended, reason, message, now) {
        return None;
    }
    if !is_suspended {
        status.start_time = Some(now_text(now));
    }
    Some(Event::normal(if is_suspended { "Suspended" } else { "Resumed" }, message))
}

fn finish(end: &End, completions: Option<i64>, status: &mut Status, now: i64) -> Vec<Event> {
    let condition = if end.is_success { "Complete" } else { "Failed" };
    status.set(condition, true, &end.reason, &end.message, now);
    if !end.is_success {
        return vec![Event::warning(&end.reason, end.message.as_str())];
    }
    status.completion_time = Some(now_text(now));
    let too_many = completions.is_some_and(|wanted| status.succeeded > wanted);
    let warning = "Too many succeeded pods running after completion count reached";
    let warning = too_many.then(|| Event::warning("TooManySucceededPods", warning));
    warning.into_iter().chain([Event::normal("Completed", "Job completed")]).collect()
}

fn report(job: &Job, status: &Status) -> Write {
    let unless = |is_default: bool, value: Value| if is_default { Value::Null } else { value };
    let count = |n: i64| unless(n == 0, json!(n));
    let list = |uids: &[String]| unless(uids.is_empty(), json!(uids));
    let uncounted = status.uncounted_terminated_pods.clone().unwrap_or_default();
    let body = json!({"status": {
        "conditions": unless(status.conditions.is_empty(), json!(status.conditions)),
        "startTime": status.start_time,
        "completionTime": status.completion_time,
        "active": count(status.active),
        "succeeded": count(status.succeeded),
        "failed": count(status.failed),
        "ready": status.ready,
        "terminating": status.terminating,
        "completedIndexes": unless(status.completed_indexes.is_empty(), json!(status.completed_indexes)),
        "failedIndexes": status.failed_indexes,
        "uncountedTerminatedPods": {"succeeded": list(&uncounted.succeeded), "failed": list(&uncounted.failed)},
    }});
    Write::patch("batch/v1", "jobs", &job.metadata, body).subresource("status").at_revision(&job.metadata)
}

impl<'a> View<'a> {
    fn new(job: &'a Job, pods: &'a [Pod], mut record: Record, recorded_timeouts: Timeouts, now: i64) -> Self {
        let spec = &job.spec;
        let uncounted = job.status.uncounted_terminated_pods.clone().unwrap_or_default();
        let known: BTreeSet<&String> = uncounted.succeeded.iter().chain(&uncounted.failed).collect();
        let counts = |pod: &&Pod| pod.is_tracked() && (!spec.is_indexed() || spec.index_of(pod).is_some());
        let new: Vec<&Pod> =
            pods.iter().filter(counts).filter(|p| !known.contains(&p.metadata.uid)).collect();
        let succeeded: Vec<&Pod> = new.iter().copied().filter(|p| p.has_succeeded()).collect();
        let failed: Vec<&Pod> = new.into_iter().filter(|p| p.has_failed(spec) && !p.is_requeued()).collect();
        let retried: Vec<&Pod> = failed.iter().copied().filter(|p| !p.is_timed_out()).collect();
        record.note(&succeeded, &retried, &spec.template);
        let counted = failed.iter().filter(|p| verdict(spec, p) != Verdict::Ignore).count();
        let total =
            |before: i64, new: usize, uids: &[String]| before + i64::try_from(new + uids.len()).unwrap_or(0);
        let mut view = Self {
            job,
            pods,
            now,
            active: pods.iter().filter(|p| p.is_active()).collect(),
            terminating: pods.iter().filter(|p| p.is_terminating()).count(),
            succeeded: total(job.status.succeeded, succeeded.len(), &uncounted.succeeded),
            failed: total(job.status.failed, counted, &uncounted.failed),
            succeeded_indexes: Indexes::default(),
            failed_indexes: None,
            cancelled: Indexes::default(),
            delayed: BTreeMap::new(),
            record,
            timeouts: recorded_timeouts.with(spec, &failed),
            recorded_timeouts,
        };
        if spec.is_indexed() {
            view.evaluate_indexes();
        }
        view
    }

    fn evaluate_indexes(&mut self) {
        let (spec, status) = (&self.job.spec, &self.job.status);
        let completions = spec.completions.unwrap_or(0);
        let tracked = || self.pods.iter().filter(|p| p.is_tracked());
        let before = Indexes::parse(status.failed_indexes.as_deref().unwrap_or_default(), completions);
        let succeeded = tracked().filter(|p| p.has_succeeded()).filter_map(|p| spec.index_of(p));
        let succeeded = succeeded.filter(|index| !before.has(*index)).collect();
        let succeeded = Indexes::parse(&status.completed_indexes, completions).with(&succeeded);
        self.succeeded = succeeded.count();
        if let Some(limit) = spec.backoff_limit_per_index {
            let fails = |pod: &&Pod| {
                pod.has_failed(spec)
                    && match verdict(spec, pod) {
                        Verdict::FailIndex => true,
                        Verdict::Ignore => false,
                        Verdict::Count | Verdict::FailJob(_) => counted_failures(pod) >= limit,
                    }
            };
            let failed = tracked().filter(fails).filter_map(|p| spec.index_of(p)).collect();
            let cancelled = self.job.metadata.annotation(CANCELLED_INDEXES).unwrap_or_default();
            self.cancelled = Indexes::parse(cancelled, completions).without(&succeeded);
            let failed = before.with(&failed).with(&self.cancelled);
            let active: BTreeSet<i64> = self.active.iter().filter_map(|p| p.index()).collect();
            let bound = self.active.iter().filter(|p| !p.spec.node_name.is_empty());
            let bound: BTreeSet<i64> = bound.filter_map(|p| p.index()).collect();
            let mut delayed: BTreeMap<i64, &'a Pod> = BTreeMap::new();
            for pod in self.pods.iter().filter(|p| p.is_tracked() && p.has_failed(spec)) {
                let Some(index) = spec.index_of(pod) else { continue };
                // A replacement that waits in a queue can be withdrawn, and the request would be lost with it.
                let replaced = if pod.requests_requeue() { &bound } else { &active };
                if succeeded.has(index) || failed.has(index) || replaced.contains(&index) {
                    continue;
                }
                let rank = |pod: &Pod| {
                    (all_failures(pod), restart_count(&pod.metadata), finished_at(pod, &spec.template))
                };
                if delayed.get(&index).is_none_or(|known| rank(known) <= rank(pod)) {
                    delayed.insert(index, pod);
                }
            }
            self.delayed = delayed;
            self.failed_indexes = Some(failed);
        }
        self.succeeded_indexes = succeeded;
    }

    /// Returns the number of completions that need no further pod.
    pub(crate) fn done(&self) -> i64 {
        match &self.failed_indexes {
            Some(failed) => self.succeeded_indexes.with(failed).count(),
            None if self.job.spec.is_indexed() => self.succeeded_indexes.with(&self.timeouts.indexes).count(),
            None => self.succeeded + self.timeouts.pods,
        }
    }

    /// The first indexes that need a pod.
    pub(crate) fn pending_indexes(&self, limit_count: usize) -> Vec<i64> {
        let spec = &self.job.spec;
        let waits = |pod: &&Pod| pod.is_active() || spec.replaces_only_failed() && pod.is_terminating();
        let taken: Indexes = self.pods.iter().filter(waits).filter_map(Pod::index).collect();
        let taken = self.succeeded_indexes.with(&taken).with(&self.timeouts.indexes);
        let taken = self.failed_indexes.as_ref().map_or(taken.clone(), |failed| taken.with(failed));
        taken.first_missing(spec.completions.unwrap_or(0), limit_count)
    }

    /// Returns the Job's outcome, if its pods or the time `left` determine one. An outcome that is already in the
    /// status is final.
    fn end(&self, left: Option<i64>) -> Option<End> {
        let (spec, status) = (&self.job.spec, &self.job.status);
        for (kind, is_success) in [("SuccessCriteriaMet", true), ("FailureTarget", false)] {
            if let Some(said) = status.holds(kind) {
                return Some(End::new(is_success, &said.reason, said.message.as_str()));
            }
        }
        let failed = self.pods.iter().filter(|p| p.has_failed(spec));
        let mut verdicts = failed.map(|p| verdict(spec, p));
        if let Some(message) =
            verdicts.find_map(|v| if let Verdict::FailJob(why) = v { Some(why) } else { None })
        {
            return Some(End::new(false, "PodFailurePolicy", message));
        }
        if self.failed - self.timeouts.pods > spec.backoff_limit.unwrap_or(6) || self.restarts_too_often() {
            return Some(End::new(
                false,
                "BackoffLimitExceeded",
                "Job has reached the specified backoff limit",
            ));
        }
        if left.is_some_and(|left| left <= 0) {
            return Some(End::new(
                false,
                "DeadlineExceeded",
                "Job was active longer than specified deadline",
            ));
        }
        let completions = spec.completions.unwrap_or(0);
        let is_exhausted = || self.timeouts.ends_gang(self.job) || self.done() >= completions;
        if self.timeouts.pods > 0 && self.active.is_empty() && is_exhausted() {
            return Some(End::new(false, "DeadlineExceeded", "Job has pods that exceeded their time limit"));
        }
        if let Some(failed) = self.failed_indexes.as_ref().map(Indexes::count) {
            if spec.max_failed_indexes.is_some_and(|limit_count| failed > limit_count) {
                let message = "Job has exceeded the specified maximal number of failed indexes";
                return Some(End::new(false, "MaxFailedIndexesExceeded", message));
            }
            if failed > 0 && failed + self.succeeded >= completions {
                return Some(End::new(false, "FailedIndexes", "Job has failed indexes"));
            }
        }
        let rule = spec.success_policy.as_ref()?.met(&self.succeeded_indexes, completions)?;
        Some(End::new(true, "SuccessPolicy", format!("Matched rules at index {rule}")))
    }

    /// Whether container restarts within the pods exceed the backoff limit.
    fn restarts_too_often(&self) -> bool {
        let spec = &self.job.spec;
        if spec.template.pointer("/spec/restartPolicy").is_none_or(|policy| policy != "OnFailure") {
            return false;
        }
        let living = self.pods.iter().filter(|p| matches!(p.status.phase.as_str(), "Running" | "Pending"));
        let statuses =
            living.flat_map(|p| p.status.init_container_statuses.iter().chain(&p.status.container_statuses));
        let restarts: i64 = statuses.map(|c| c.restart_count).sum();
        restarts >= spec.backoff_limit.unwrap_or(6).max(1)
    }
}
