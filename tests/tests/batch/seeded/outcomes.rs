//! Compares the statuses of Jobs and QueuedJobs with what the containers did on the fake nodes.

use super::reasons::is_satisfied;
use crate::batch::container::{Cause, Container, Exit, State};
use crate::batch::objects::{is_complete, is_failed, is_finished, number, text};
use crate::batch::scenario::Scenario;
use crate::batch::workload::{FATAL_EXIT_CODE, Workload};
use anyhow::{Result, ensure};
use std::collections::BTreeSet;

/// Checks what must be true of a Job in every round.
pub(super) fn check_job(s: &Scenario<'_>, workload: &Workload, is_disrupted: bool) -> Result<()> {
    let job = s.snapshot.job(&workload.name);
    let containers = || s.containers(&workload.name);

    if let Some(dependency) = workload.dependency.as_ref().filter(|it| !is_satisfied(&s.snapshot, it)) {
        ensure!(s.snapshot.pods_of(&workload.name).count() == 0, "it has pods before {dependency:?}");
        let is_hopeless = is_finished(s.snapshot.job(&dependency.job));
        ensure!(!is_finished(job) || is_failed(job) && is_hopeless, "it ended before {dependency:?}");
        return Ok(());
    }

    let succeeded = count_tasks(workload, containers().filter(|it| it.exit().is_some_and(is_success)));
    let claimed = if is_complete(job) { workload.completions } else { number(&job["status"]["succeeded"]) };
    ensure!(claimed <= succeeded, "only {succeeded} tasks succeeded");

    let timed_out = || containers().filter(|it| has_reported_deadline(it));
    let is_rerun = timed_out().count() as u64 > count_tasks(workload, timed_out());
    ensure!(!is_rerun, "a task ran again after its deadline");

    let can_finish = workload.program.run_millis.is_some() && !workload.program.image_is_missing;
    ensure!(!can_finish || timed_out().count() == 0, "a pod was stopped before its time limit");

    if is_failed(job) && can_finish && !is_disrupted {
        let exits = containers().filter_map(Container::exit);
        let failures: Vec<Exit> =
            exits.filter(|exit| exit.cause == Cause::Program && exit.code != 0).collect();
        let is_fatal = workload.failure_policy && failures.iter().any(|exit| exit.code == FATAL_EXIT_CODE);
        ensure!(
            is_fatal || failures.len() as u64 > workload.backoff_limit,
            "it failed after only {failures:?}"
        );
    }
    Ok(())
}

/// Checks the final QueuedJob of a Job that has ended or was deleted.
pub(super) fn check_queued_job(s: &Scenario<'_>, workload: &Workload) -> Result<()> {
    let job = s.snapshot.job(&workload.name);
    let status = s.snapshot.status(&workload.name);
    if job.is_null() && status.is_null() {
        // The Job may have been deleted before the scheduler saw it.
        return Ok(());
    }
    ensure!(status["phase"] == "Finished", "the Job has ended, but its QueuedJob is {status}");

    let containers = || s.containers(&workload.name);
    let exits = || containers().filter_map(Container::exit);
    let successes = exits().filter(|exit| is_success(*exit)).count() as u64;

    let is_endless = workload.program.run_millis.is_none();
    let may_have_failed = job.is_null() || is_failed(job);
    let is_true = match text(&status["outcome"]) {
        "Succeeded" if job.is_null() => successes >= workload.completions,
        "Succeeded" => is_complete(job) && status["exitCode"] == 0,
        "TimedOut" => may_have_failed && is_endless,
        "Failed" => may_have_failed && !(is_endless && containers().any(has_reported_deadline)),
        "Cancelled" => job.is_null(),
        _ => false,
    };
    ensure!(
        is_true && status["endTime"].is_string(),
        "wrong outcome: {status} for the Job {}",
        job["status"]
    );

    if is_complete(job) && containers().any(|container| !container.pod_is_deleted) {
        let is_recorded = ["startTime", "nodes"].iter().all(|field| !status[field].is_null());
        ensure!(is_recorded, "the run is not recorded: {status}");
    }
    if let Some(code) = status["exitCode"].as_u64() {
        ensure!(exits().any(|exit| exit.code == code), "no container exited with {code}: {status}");
    }

    ensure!(
        (number(&job["status"]["succeeded"])..=successes).contains(&number(&status["succeededPods"])),
        "wrong number of succeeded pods: {status} for the Job {}",
        job["status"]
    );
    Ok(())
}

/// As in Kubernetes, a deleted pod that exits with 0 may count as succeeded, unless the queue stopped it.
fn is_success(exit: Exit) -> bool {
    exit.code == 0 && matches!(exit.cause, Cause::Program | Cause::Deleted)
}

/// A Job does not count a pod that it deletes in its grace period, such as for a suspension.
fn has_reported_deadline(container: &Container) -> bool {
    !container.pod_is_deleted
        && matches!(container.reported, Some(State::Terminated(Exit { cause: Cause::Deadline, .. })))
}

/// The most different tasks that these containers can have run.
fn count_tasks<'a>(workload: &Workload, containers: impl Iterator<Item = &'a Container>) -> u64 {
    if workload.indexed {
        containers.map(|container| container.index).collect::<BTreeSet<_>>().len() as u64
    } else {
        workload.completions.min(containers.count() as u64)
    }
}
