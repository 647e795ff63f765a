//! Submits a script as a Job, and waits for its exit code.

mod dependency;

use crate::submitter::{Submitter, missing_environment};
use anyhow::{Context, Result, bail, ensure};
use orlop_apimachinery::Reason;
use orlop_batch::{JOB_LABEL, JobPhase, QueuedJob};
use orlop_client::ApiError;
use orlop_submit::{BatchOptions, Plan, Script};
use orlop_types::core::v1::Service;
use orlop_types::prelude::*;
use serde_json::Value;
use std::time::Duration;

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(250);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Decides the objects of a submission, and finds the jobs that it depends on. Nothing is written.
pub async fn plan(
    submitter: &Submitter,
    options: &BatchOptions,
    script: &Script,
    arguments: &[String],
) -> Result<Plan> {
    let make = |context| Plan::batch(context, options.clone(), script.clone(), arguments.to_vec());
    let mut plan = submitter.plan(make).await?;

    for dependency in &mut plan.dependencies {
        let found = dependency::find(submitter, &dependency.job).await;
        let found = found.context("--dependency, which takes whole jobs and not the tasks of an array")?;
        dependency.job = found.name;
        plan.predecessors.push(found.job);
    }
    Ok(plan)
}

/// Creates the Job, and the Service of its nodes if it has one.
pub async fn create(submitter: &Submitter, plan: &mut Plan) -> Result<()> {
    if let Some(service) = plan.service() {
        ensure_service(submitter, &service).await.context("cannot give the job's nodes DNS names")?;
    }

    let created = submitter.create_job(plan, |error| bail!(missing_environment(&error))).await?;
    submitter.warn(&created.warnings);
    Ok(())
}

/// An `--output` or `--error` that was meant for the script can name its input. The arguments tell which of
/// them follow the script.
pub fn protect_files(plan: &mut Plan, output: bool, error: bool) -> Result<()> {
    if !output && !error {
        return Ok(());
    }

    for file in plan.protect_output(output, error) {
        ensure!(
            !file.is_file(),
            "the job's output would go to {}, which exists; write `--` before options that are for the script, or \
             put the job's options before the script",
            file.display()
        );
    }
    Ok(())
}

async fn ensure_service(submitter: &Submitter, manifest: &Value) -> Result<()> {
    let services = submitter.api::<Service>();
    let wanted = Service::from_manifest(manifest)?;
    let name = wanted.name();

    if let Some(existing) = services.get_opt(name).await? {
        let is_same = existing.spec().cluster_ip == wanted.spec().cluster_ip
            && existing.spec().selector == wanted.spec().selector;
        ensure!(is_same, "another Service has the name {name}; delete or rename it");
        return Ok(());
    }

    match services.create(manifest).await {
        Err(error) if !error.is(Reason::AlreadyExists) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Waits until the Job has finished, removes its files, and returns its exit code.
pub async fn wait(submitter: &Submitter, name: &str) -> Result<i32> {
    let code = until_finished(submitter, name).await;
    submitter.remove_files(name).await;
    code
}

async fn until_finished(submitter: &Submitter, name: &str) -> Result<i32> {
    let mut interval = MIN_POLL_INTERVAL;
    let mut is_connected = true;
    let mut reported: Option<String> = None;
    loop {
        match exit_code(submitter, name).await {
            Ok(Some(code)) => return Ok(code),
            Ok(None) => {
                is_connected = true;
                let blocked = why_blocked(submitter, name).await;
                if blocked != reported
                    && let Some(message) = &blocked
                {
                    submitter.report(&format!("warning: still waiting, but {name} cannot start: {message}"));
                }
                reported = blocked;
            }
            Err(error) if !error.downcast_ref().is_some_and(ApiError::is_transient) => return Err(error),
            Err(error) if is_connected => {
                submitter.report(&format!("warning: {error:#}; still waiting"));
                is_connected = false;
            }
            Err(_) => {}
        }

        tokio::time::sleep(interval).await;
        interval = MAX_POLL_INTERVAL.min(interval + interval / 4);
    }
}

/// Returns the scheduler's message if the job cannot start unless something changes.
async fn why_blocked(submitter: &Submitter, name: &str) -> Option<String> {
    let job = submitter.jobs().undecoded().get(name).await.ok()?;
    let QueuedJob { status, .. } = submitter.api().get(job.label(JOB_LABEL)?).await.ok()?;
    (status.phase == JobPhase::Blocked).then_some(status.message)
}

/// Returns the highest exit code of a Job's pods, once it has finished.
async fn exit_code(submitter: &Submitter, name: &str) -> Result<Option<i32>> {
    let job = submitter.jobs().get_opt(name).await?.with_context(|| format!("the Job {name} was deleted"))?;
    if job.is_condition_true("Complete") {
        return Ok(Some(0));
    }
    let Some(cause) = job.failure() else { return Ok(None) };

    // Pods that were stopped from outside do not show why the script failed.
    let mut pods = submitter.pods_of(name, "status.phase=Failed").await?;
    pods.retain(|pod| !pod.is_being_deleted() && !pod.is_condition_true("DisruptionTarget"));
    let codes = pods.iter().filter_map(|pod| Some(pod.exit()?.exit_code));

    submitter.report(&format!("{name} failed; see `orlop queue explain {name}`. {cause}"));
    Ok(Some(codes.fold(1, i32::max).min(255)))
}
