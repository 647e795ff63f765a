//! Finds problems in the batch queue. Pure.

use crate::Report;
use crate::finding::Severity::{Error, Warning};
use crate::views::PodHealth;
use jiff::{SignedDuration, Timestamp};
use orlop_batch::{BatchQueue, JobPhase, Outcome, QueueReason, QueuedJob};
use orlop_types::pods::PodPhase;
use orlop_types::prelude::*;
use std::collections::BTreeMap;

/// Finished jobs and their pods are kept for days, but their failures are reported only for this long.
const RECENT: SignedDuration = SignedDuration::from_hours(1);

/// Reports a BatchQueue that is not ready. A failed planner affects all queues, and is reported once.
pub(crate) fn queue(queue: &BatchQueue, report: &mut Report) {
    let Some(ready) = queue.condition("Ready").filter(|it| it.is_false()) else { return };

    let name = queue.name();
    let cause = format!("{}: {}", ready.reason, ready.message);
    let (severity, code, remedy) = match QueueReason::from(ready.reason) {
        QueueReason::PlannerFailed if report.has("planner-failing") => return,
        QueueReason::PlannerFailed => (
            Error,
            "planner-failing",
            "no job in any queue can start; `orlop plugin list` shows the planner's state".to_owned(),
        ),
        _ => (
            Warning,
            "queue-not-ready",
            format!(
                "its jobs cannot start; fix it with `kubectl edit batchqueue {name}`, or fix its ancestors"
            ),
        ),
    };
    report.add(severity, code, &format!("batchqueue {name}"), &cause, &remedy);
}

/// Groups the blocked QueuedJobs with the same reason into one finding.
#[derive(Default)]
pub(crate) struct BlockedJobs {
    /// By reason: the first job, and the number of jobs.
    by_reason: BTreeMap<String, (QueuedJob, usize)>,
}

impl BlockedJobs {
    pub(crate) fn observe(&mut self, job: QueuedJob) {
        if job.status.phase == JobPhase::Blocked {
            self.by_reason.entry(job.status.reason.clone()).or_insert((job, 0)).1 += 1;
        }
    }

    pub(crate) fn add_findings(self, report: &mut Report) {
        for (reason, (job, count)) in self.by_reason {
            let namespace = job.namespace();
            let name = job.name();
            let more = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
            report.warning(
                "job-blocked",
                &format!("queuedjob {namespace}/{name}{more}"),
                &format!("{reason}: {}", job.status.message),
                &format!("`orlop queue explain {name} -n {namespace}` shows what to change"),
            );
        }
    }
}

/// Returns whether a pod of a queued job failed, and is only kept for its output.
pub(crate) fn is_retained(pod: &PodHealth, now: Timestamp) -> bool {
    let since = pod.status.start_time.as_ref().map(|time| time.0).or_else(|| pod.creation_timestamp());
    pod.label(orlop_batch::JOB_LABEL).is_some()
        && pod.status.phase == Some(PodPhase::Failed)
        && !pod.is_being_deleted()
        && !is_recent(since, now)
}

fn is_recent(time: Option<Timestamp>, now: Timestamp) -> bool {
    time.is_some_and(|time| now.duration_since(time) < RECENT)
}

/// Groups the QueuedJobs that recently failed or timed out into one finding, which describes the latest.
#[derive(Default)]
pub(crate) struct FailedJobs {
    latest: QueuedJob,
    count: usize,
}

impl FailedJobs {
    pub(crate) fn observe(&mut self, job: QueuedJob, now: Timestamp) {
        let end = job.status.end_time;
        if matches!(job.status.outcome, Some(Outcome::Failed | Outcome::TimedOut)) && is_recent(end, now) {
            self.count += 1;
            if end > self.latest.status.end_time {
                self.latest = job;
            }
        }
    }

    pub(crate) fn add_finding(self, report: &mut Report) {
        let Self { latest: job, count: count @ 1.. } = self else { return };
        let namespace = job.namespace();
        let name = job.name();
        let more = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };

        let Some(outcome) = job.status.outcome else { return };
        let mut cause = format!("it ended in the last hour as {outcome:?}");
        if let Some(code) = job.status.exit_code {
            cause += &format!(", with exit code {code}");
        }
        if !job.status.message.is_empty() {
            cause += &format!(": {}", job.status.message);
        }

        report.warning(
            "job-failed",
            &format!("queuedjob {namespace}/{name}{more}"),
            &cause,
            &format!("`orlop queue explain {name} -n {namespace}` shows its run time, usage and how to get its output"),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::decoded;
    use serde_json::json;

    #[test]
    fn only_recent_failures_are_reported() {
        let minute = |minute: i64| Timestamp::from_second(minute * 60).unwrap();
        let mut jobs = FailedJobs::default();
        for (name, outcome, end) in
            [("a", "Failed", 0), ("b", "TimedOut", 70), ("c", "Failed", 80), ("d", "Cancelled", 85)]
        {
            let status = json!({"outcome": outcome, "endTime": minute(end)});
            jobs.observe(
                decoded(json!({"metadata": {"namespace": "n", "name": name}, "status": status})),
                minute(90),
            );
        }

        let mut report = Report::default();
        jobs.add_finding(&mut report);
        assert_eq!(report.findings[0].subject, "queuedjob n/c and 1 more");

        let status = json!({"phase": "Failed", "startTime": minute(0)});
        let pod = decoded(json!({"metadata": {"labels": {orlop_batch::JOB_LABEL: "a"}}, "status": status}));
        assert!(!is_retained(&pod, minute(10)) && is_retained(&pod, minute(90)));
    }

    #[test]
    fn only_broken_queues_and_blocked_jobs_are_reported() {
        let mut report = Report::default();
        let failed = ("False", "PlannerFailed");
        for (name, (status, reason)) in
            [("a", ("True", "")), ("b", ("False", "Cycle")), ("c", failed), ("d", failed)]
        {
            let conditions = json!([{"type": "Ready", "status": status, "reason": reason}]);
            queue(
                &decoded(json!({"metadata": {"name": name}, "status": {"conditions": conditions}})),
                &mut report,
            );
        }
        let mut jobs = BlockedJobs::default();
        for (name, phase) in [("e", "Waiting"), ("f", "Blocked"), ("g", "Held"), ("h", "Blocked")] {
            let status = json!({"phase": phase, "reason": "CannotFit"});
            jobs.observe(decoded(json!({"metadata": {"namespace": "n", "name": name}, "status": status})));
        }
        jobs.add_findings(&mut report);
        let found: Vec<_> = report.findings.iter().map(|it| format!("{} {}", it.code, it.subject)).collect();
        let expected = [
            "queue-not-ready batchqueue b",
            "planner-failing batchqueue c",
            "job-blocked queuedjob n/f and 1 more",
        ];
        assert_eq!(found, expected);
    }
}
