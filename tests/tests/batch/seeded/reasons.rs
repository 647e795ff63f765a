//! Checks the reason of a job that has not ended, in a cluster where nothing else will change.
//!
//! Reasons such as `Resources` or `WaitingForPods` promise a later start, so they are never true in that state.

use super::schedule::{Action, JobFault, MAX_TIME_LIMIT_SECONDS, Schedule};
use crate::batch::kubelet::NODES;
use crate::batch::objects::{
    Snapshot, condition, find, gpus, is_complete, is_deleted, is_failed, is_finished, is_terminal, job_name,
    node_name, number, text, total,
};
use crate::batch::scenario::{QUEUES, Scenario};
use crate::batch::workload::{Dependency, Workload};
use anyhow::{Result, ensure};
use serde_json::Value;

pub(super) fn check(s: &Scenario<'_>, schedule: &Schedule, workload: &Workload) -> Result<()> {
    let job = s.snapshot.job(&workload.name);
    let status = s.snapshot.status(&workload.name);
    ensure!(status["outcome"].is_null(), "the Job has not ended, but has an outcome: {status}");
    ensure!(!status.is_null(), "the Job has not ended, and has no QueuedJob");

    let pods = gang_size(schedule, workload, job)?;
    let request = pods * workload.gpus;
    let dependency = workload.dependency.as_ref();
    let is_held = s.snapshot.queued_job(&workload.name)["spec"]["hold"] == true;

    let is_true = match text(&status["reason"]) {
        "Held" => is_held,
        "StartTimeout" => is_held && workload.program.image_is_missing,
        "Suspended" => job["spec"]["suspend"] == true,
        "UnknownQueue" => {
            find(&s.server.list(QUEUES)?, text(&job["metadata"]["labels"]["orlop.dev/queue"])).is_null()
        }
        "TimeLimitTooLong" => workload.time_limit_seconds > MAX_TIME_LIMIT_SECONDS,
        "CannotFit" => request > schedule.limit || pods > pods_that_fit(s, workload)?,
        "ResourceQuota" => exceeds_quota(s, request)?,
        "Dependency" => dependency.is_some_and(|it| !is_finished(s.snapshot.job(&it.job))),
        "DependencyNeverSatisfied" => dependency
            .is_some_and(|it| is_finished(s.snapshot.job(&it.job)) && !is_satisfied(&s.snapshot, it)),
        _ => false,
    };
    ensure!(
        is_true,
        "the reason is not true: {} {} {}",
        status["phase"],
        status["reason"],
        status["message"]
    );
    Ok(())
}

pub(super) fn is_satisfied(snapshot: &Snapshot, dependency: &Dependency) -> bool {
    let job = snapshot.job(&dependency.job);
    match dependency.after {
        "afterok" => is_complete(job),
        "afternotok" => is_failed(job),
        _ => is_finished(job),
    }
}

/// The most pods of a Job that may have to start together.
fn gang_size(schedule: &Schedule, workload: &Workload, job: &Value) -> Result<u64> {
    let became_gang = schedule.actions().any(|action| {
        matches!(action, Action::Job(name, JobFault::Parallelism(pods))
            if *name == workload.name && *pods == workload.completions)
    });
    if workload.parallelism < workload.completions && !became_gang {
        return Ok(1);
    }

    let mut ended = number(&job["status"]["succeeded"]);
    for range in text(&job["status"]["failedIndexes"]).split_terminator(',') {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        ended += last.parse::<u64>()? - first.parse::<u64>()? + 1;
    }
    Ok(workload.completions.saturating_sub(ended).min(number(&job["spec"]["parallelism"])))
}

fn pods_that_fit(s: &Scenario<'_>, workload: &Workload) -> Result<u64> {
    let nodes = s.server.list(NODES)?;
    let ready = nodes.iter().filter(|node| condition(node, "Ready").is_some());
    Ok(ready.map(|node| number(&node["status"]["allocatable"][&s.resource]) / workload.gpus).sum())
}

/// Pods of jobs that also wait for the quota do not count, because that would excuse a deadlock.
/// Neither do pods that are left on a lost node.
fn exceeds_quota(s: &Scenario<'_>, request: u64) -> Result<bool> {
    let waiting = s
        .snapshot
        .pods
        .iter()
        .filter(|pod| node_name(pod).is_empty() && !is_terminal(pod) && !is_deleted(pod));
    let used: u64 =
        waiting.filter(|pod| s.snapshot.status(job_name(pod))["reason"] != "ResourceQuota").map(gpus).sum();
    Ok(s.list("resourcequotas")?.iter().any(|quota| used + request > total(&quota["spec"]["hard"])))
}
