//! Fixed scenarios on fake nodes, each for one event that must not leave a job or its queue stuck.

use super::objects::{is_deleted, is_failed, is_terminal, number, text};
use super::scenario::Scenario;
use super::server::Server;
use super::workload::{Dependency, Workload};
use anyhow::{Result, ensure};
use serde_json::{Value, json};

type Steps = fn(&mut Scenario<'_>) -> Result<()>;

const SCENARIOS: &[(&str, Steps)] = &[
    ("failed-index", an_evicted_gang_does_not_wait_for_a_failed_index),
    ("lost-node", a_pod_on_a_lost_node_is_released),
    ("quota", two_gangs_take_turns_in_one_quota),
    ("indexed-tasks", |s| tasks_at_their_time_limit_fail_once(s, true)),
    ("plain-tasks", |s| tasks_at_their_time_limit_fail_once(s, false)),
    ("missing-image", a_gang_without_its_image_releases_its_nodes),
    ("changed-limit", a_changed_time_limit_takes_effect),
    ("extended-limit", an_administrator_extends_a_job),
    ("dependencies", dependent_jobs_wait_without_quota),
];

#[test]
fn the_queue_makes_progress() -> Result<()> {
    let server = Server::start()?;
    server.run_all(SCENARIOS, |(name, steps)| {
        Scenario::run(&server, name, |s| {
            s.add_node(4)?;
            steps(s)?;
            s.wait_until(Scenario::check_released)
        })
    })
}

fn an_evicted_gang_does_not_wait_for_a_failed_index(s: &mut Scenario<'_>) -> Result<()> {
    s.add_queue("", json!({}))?;
    s.submit(&Workload { indexed: true, per_index: true, ..Workload::endless("sweep", 3) })?;
    wait_for_job(s, "sweep", "ready", 3)?;
    s.exit_one("sweep", 7);
    wait_for_job(s, "sweep", "failedIndexes", "0")?;

    s.submit(&Workload { gpus: 4, urgent: true, ..Workload::short("urgent", 1) })?;
    wait_for_job(s, "urgent", "succeeded", 1)?;
    wait_for_job(s, "sweep", "ready", 2)?;

    s.exit_one("sweep", 0);
    s.exit_one("sweep", 0);
    wait_for_status(
        s,
        "sweep",
        json!({"outcome": "Failed", "exitCode": 7, "succeededPods": 2, "failedPods": 1}),
    )
}

fn a_pod_on_a_lost_node_is_released(s: &mut Scenario<'_>) -> Result<()> {
    s.add_queue("", json!({"limit": {&s.resource: 4}}))?;
    s.submit(&Workload::endless("limited", 1))?;
    s.submit(&Workload { failure_policy: true, ..Workload::endless("moved", 1) })?;
    wait_for_job(s, "limited", "ready", 1)?;
    wait_for_job(s, "moved", "ready", 1)?;

    s.kubelets[0].disconnect();
    set_time_limit(s, "limited", "1s")?;
    s.kubelets[0].mark_unreachable()?;
    s.add_node(8)?;

    // With a podFailurePolicy, a Job replaces only pods that have ended, which the lost node cannot report.
    s.wait_until(|s| {
        let is_replaced = s.kubelets[1].containers.values().any(|container| container.job == "moved");
        ensure!(is_replaced, "the pod on the lost node was not replaced");
        Ok(())
    })?;
    s.delete_job("moved")?;

    s.submit(&Workload { gpus: 4, ..Workload::short("large", 1) })?;
    wait_for_job(s, "large", "succeeded", 1)?;
    wait_for_status(s, "limited", json!({"phase": "Finished"}))
}

fn two_gangs_take_turns_in_one_quota(s: &mut Scenario<'_>) -> Result<()> {
    s.add_queue("", json!({}))?;
    s.set_quota(4)?;
    s.submit(&Workload::endless("first", 2))?;
    wait_for_job(s, "first", "ready", 2)?;

    s.submit(&Workload::short("a", 4))?;
    wait_for_status(s, "a", json!({"reason": "ResourceQuota"}))?;
    s.delete_job("first")?;
    s.submit(&Workload::short("b", 4))?;

    wait_for_job(s, "a", "succeeded", 4)?;
    wait_for_job(s, "b", "succeeded", 4)?;
    wait_for_status(s, "first", json!({"outcome": "Cancelled"}))
}

fn tasks_at_their_time_limit_fail_once(s: &mut Scenario<'_>, indexed: bool) -> Result<()> {
    s.add_queue("", json!({}))?;
    let mut array = Workload {
        completions: 3,
        indexed,
        per_index: indexed,
        failure_policy: indexed,
        backoff_limit: 1,
        time_limit_seconds: 2,
        ..Workload::endless("array", 2)
    };
    array.program.sigterm_exit_code = Some(0);
    s.submit(&array)?;

    wait_for_status(s, "array", json!({"outcome": "TimedOut", "failedPods": 3}))?;
    s.wait_until(|s| {
        let job = s.snapshot.job("array");
        ensure!(is_failed(job) && number(&job["status"]["succeeded"]) == 0, "{}", job["status"]);

        let kept = s.snapshot.pods.iter().filter(|pod| is_terminal(pod) && !is_deleted(pod)).count();
        let started = s.containers("array").count();
        ensure!(started == 3 && kept == 3, "{started} pods were started, and {kept} were kept");
        Ok(())
    })
}

fn a_gang_without_its_image_releases_its_nodes(s: &mut Scenario<'_>) -> Result<()> {
    s.add_queue("", json!({}))?;
    s.add_queue("-timeout", json!({"startTimeout": "2s"}))?;
    let mut typo = Workload::endless("typo", 4);
    typo.program.image_is_missing = true;

    s.submit(&typo)?;
    wait_for_status(s, "typo", json!({"reason": "ContainersNotStarted"}))?;
    s.wait_until(|s| {
        let message = text(&s.snapshot.status("typo")["message"]);
        ensure!(message.contains("ImagePullBackOff"), "the message does not name the cause: {message}");
        Ok(())
    })?;
    s.delete_job("typo")?;

    s.submit(&Workload { name: "again".to_owned(), queue_suffix: "-timeout", ..typo })?;
    wait_for_status(s, "again", json!({"reason": "StartTimeout"}))?;
    s.submit(&Workload::short("next", 4))?;
    wait_for_job(s, "next", "succeeded", 4)
}

fn a_changed_time_limit_takes_effect(s: &mut Scenario<'_>) -> Result<()> {
    s.add_queue("", json!({"maxTimeLimit": "2h"}))?;
    s.submit(&Workload { time_limit_seconds: 3 * 3600, ..Workload::endless("train", 2) })?;
    wait_for_status(s, "train", json!({"reason": "TimeLimitTooLong"}))?;

    set_time_limit(s, "train", "1h")?;
    wait_for_job(s, "train", "ready", 2)?;
    set_time_limit(s, "train", "2h")?;
    wait_for_status(s, "train", json!({"phase": "Running", "timeLimit": "2h"}))?;
    set_time_limit(s, "train", "1s")?;
    wait_for_status(s, "train", json!({"outcome": "TimedOut"}))
}

fn an_administrator_extends_a_job(s: &mut Scenario<'_>) -> Result<()> {
    s.add_queue("", json!({"maxTimeLimit": "2h"}))?;
    s.submit(&Workload::endless("train", 1))?;
    wait_for_job(s, "train", "ready", 1)?;
    wait_for_status(s, "train", json!({"phase": "Running"}))?;

    s.patch_queued_job("train", &json!({"timeLimit": "5h"}))?;
    wait_for_status(s, "train", json!({"timeLimit": "5h"}))?;

    // When the later job times out, the Job's own limit has passed too.
    set_time_limit(s, "train", "1s")?;
    s.submit(&Workload { time_limit_seconds: 2, ..Workload::endless("later", 1) })?;
    wait_for_status(s, "later", json!({"outcome": "TimedOut"}))?;

    s.exit_one("train", 0);
    wait_for_status(s, "train", json!({"outcome": "Succeeded"}))
}

fn dependent_jobs_wait_without_quota(s: &mut Scenario<'_>) -> Result<()> {
    s.add_queue("", json!({}))?;
    s.submit(&Workload::endless("first", 1))?;
    wait_for_job(s, "first", "ready", 1)?;

    for after in ["afterok", "afternotok", "afterany"] {
        let dependency = Some(Dependency { after, job: "first".to_owned() });
        s.submit(&Workload { dependency, ..Workload::short(after, 2) })?;
        wait_for_status(s, after, json!({"reason": "Dependency"}))?;
    }
    ensure!(s.snapshot.pods.len() == 1, "a dependent job has pods, which a quota would count");

    s.exit_one("first", 0);
    wait_for_status(s, "afterok", json!({"outcome": "Succeeded"}))?;
    wait_for_status(s, "afterany", json!({"outcome": "Succeeded"}))?;
    wait_for_status(s, "afternotok", json!({"reason": "DependencyNeverSatisfied"}))?;
    ensure!(s.containers("afternotok").count() == 0, "a job ran although its dependency failed");
    Ok(())
}

fn set_time_limit(s: &Scenario<'_>, job: &str, limit: &str) -> Result<()> {
    s.patch_job(job, &json!({"metadata": {"annotations": {"orlop.dev/time-limit": limit}}}))
}

/// Waits for a field of a Job's status.
fn wait_for_job(s: &mut Scenario<'_>, job: &str, field: &str, wanted: impl Into<Value>) -> Result<()> {
    let wanted: Value = wanted.into();
    s.wait_until(|s| {
        let status = &s.snapshot.job(job)["status"];
        ensure!(status[field] == wanted, "Job {job}: expected {field} to be {wanted} in {status}");
        Ok(())
    })
}

/// Waits until the status of a Job's QueuedJob has all fields of `wanted`.
fn wait_for_status(s: &mut Scenario<'_>, job: &str, wanted: Value) -> Result<()> {
    s.wait_until(|s| {
        let status = s.snapshot.status(job);
        let matches = wanted.as_object().into_iter().flatten().all(|(field, value)| status[field] == *value);
        ensure!(matches, "QueuedJob of {job}: expected {wanted} in {status}");
        Ok(())
    })
}
