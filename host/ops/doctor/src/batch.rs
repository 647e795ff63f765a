//! Finds problems in the batch queue. Pure.

use crate::Report;
use crate::cluster::condition;
use crate::finding::Severity::{Error, Warning};
use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::json::pointer::text;
use orlop_batch::reason;
use serde_json::Value;
use std::collections::BTreeMap;

/// Finished jobs and their pods are kept for days, but their failures are reported only for this long.
const RECENT: SignedDuration = SignedDuration::from_hours(1);

/// Reports a BatchQueue that is not ready. A failed planner affects all queues, and is reported once.
pub(crate) fn queue(queue: &Value, report: &mut Report) {
    let (name, ready) = (text(queue, "/metadata/name"), condition(queue, "Ready"));
    let cause = format!("{}: {}", text(ready, "/reason"), text(ready, "/message"));
    let (severity, code, remedy) = match text(ready, "/reason") {
        _ if ready["status"] != "False" => return,
        reason::PLANNER_FAILED if report.has("planner-failing") => return,
        reason::PLANNER_FAILED => (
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
    by_reason: BTreeMap<String, (Value, usize)>,
}

impl BlockedJobs {
    pub(crate) fn observe(&mut self, job: &Value) {
        if job["status"]["phase"] == "Blocked" {
            let reason = text(job, "/status/reason").to_owned();
            self.by_reason.entry(reason).or_insert_with(|| (job.clone(), 0)).1 += 1;
        }
    }

    pub(crate) fn add_findings(self, report: &mut Report) {
        for (reason, (job, count)) in self.by_reason {
            let (namespace, name) = (text(&job, "/metadata/namespace"), text(&job, "/metadata/name"));
            let more = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
            report.warning(
                "job-blocked",
                &format!("queuedjob {namespace}/{name}{more}"),
                &format!("{reason}: {}", text(&job, "/status/message")),
                &format!("`orlop queue explain {name} -n {namespace}` shows what to change"),
            );
        }
    }
}

/// Returns whether a pod of a queued job failed, and is only kept for its output.
pub(crate) fn is_retained(pod: &Value, now: Timestamp) -> bool {
    let since = pod["status"]["startTime"].as_str().unwrap_or(text(pod, "/metadata/creationTimestamp"));
    pod["metadata"]["labels"][orlop_batch::JOB_LABEL].is_string()
        && pod["status"]["phase"] == "Failed"
        && pod["metadata"]["deletionTimestamp"].is_null()
        && !is_recent(since, now)
}

fn is_recent(time: &str, now: Timestamp) -> bool {
    time.parse().is_ok_and(|time| now.duration_since(time) < RECENT)
}

/// Groups the QueuedJobs that recently failed or timed out into one finding, which describes the latest.
#[derive(Default)]
pub(crate) struct FailedJobs {
    latest: Value,
    count: usize,
}

impl FailedJobs {
    pub(crate) fn observe(&mut self, job: &Value, now: Timestamp) {
        let end = text(job, "/status/endTime");
        if matches!(text(job, "/status/outcome"), "Failed" | "TimedOut") && is_recent(end, now) {
            self.count += 1;
            if end > text(&self.latest, "/status/endTime") {
                self.latest = job.clone();
            }
        }
    }

    pub(crate) fn add_finding(self, report: &mut Report) {
        let Self { latest: job, count: count @ 1.. } = self else { return };
        let namespace = text(&job, "/metadata/namespace");
        let name = text(&job, "/metadata/name");
        let more = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };

        let mut cause = format!("it ended in the last hour as {}", text(&job, "/status/outcome"));
        if let Some(code) = job["status"]["exitCode"].as_i64() {
            cause += &format!(", with exit code {code}");
        }
        if let Some(message) = job["status"]["message"].as_str() {
            cause += &format!(": {message}");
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
                &json!({"metadata": {"namespace": "n", "name": name}, "status": status}),
                minute(90),
            );
        }

        let mut report = Report::default();
        jobs.add_finding(&mut report);
        assert_eq!(report.findings[0].subject, "queuedjob n/c and 1 more");

        let status = json!({"phase": "Failed", "startTime": minute(0)});
        let pod = json!({"metadata": {"labels": {orlop_batch::JOB_LABEL: "a"}}, "status": status});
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
            queue(&json!({"metadata": {"name": name}, "status": {"conditions": conditions}}), &mut report);
        }
        let mut jobs = BlockedJobs::default();
        for (name, phase) in [("e", "Waiting"), ("f", "Blocked"), ("g", "Held"), ("h", "Blocked")] {
            let status = json!({"phase": phase, "reason": "CannotFit"});
            jobs.observe(&json!({"metadata": {"namespace": "n", "name": name}, "status": status}));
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
