//! Finds problems in the batch queue. Pure.

use crate::Report;
use crate::cluster::condition;
use crate::finding::Severity::{Error, Warning};
use orlop_apimachinery::json::pointer::text;
use orlop_batch::reason;
use serde_json::Value;
use std::collections::BTreeMap;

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

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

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
