//! Submits a script as a Job, and waits for its exit code.

mod dependency;

use crate::submitter::{JOBS, PODS, Submitter, condition, is_transient, missing_environment, pods_of};
use anyhow::{Context, Result, bail, ensure};
use orlop_apimachinery::json::pointer::{number, text};
use orlop_apimachinery::{Gvr, Reason};
use orlop_client::{ApiClient, WriteOptions};
use orlop_submit::{BatchOptions, Plan, Script};
use serde_json::Value;
use std::time::Duration;

static SERVICES: Gvr = Gvr::new("", "v1", "services");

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

async fn ensure_service(submitter: &Submitter, service: &Value) -> Result<()> {
    let name = text(service, "/metadata/name");
    if let Some(existing) = submitter.get(&SERVICES, name).await? {
        let is_same =
            ["clusterIP", "selector"].iter().all(|field| existing["spec"][field] == service["spec"][field]);
        ensure!(is_same, "another Service has the name {name}; delete or rename it");
        return Ok(());
    }

    let at = submitter.at(&SERVICES, name);
    match submitter.api.0.create(at, service.to_string().into(), &WriteOptions::default()).await {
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
            Err(error) if !is_transient(&error) => return Err(error),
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
    let job = submitter.get(&JOBS, name).await.ok()??;
    let record_name = job["metadata"]["labels"][orlop_batch::JOB_LABEL].as_str()?;
    let record = submitter.get(&orlop_batch::QUEUED_JOBS, record_name).await.ok()??;
    (text(&record, "/status/phase") == "Blocked").then(|| text(&record, "/status/message").to_owned())
}

/// Returns the highest exit code of a Job's pods, once it has finished.
async fn exit_code(submitter: &Submitter, name: &str) -> Result<Option<i32>> {
    let job = submitter.get(&JOBS, name).await?.with_context(|| format!("the Job {name} was deleted"))?;
    if condition(&job, "Complete").is_some() {
        return Ok(Some(0));
    }
    if condition(&job, "Failed").is_none() {
        return Ok(None);
    }

    // Pods that were stopped from outside do not show why the script failed.
    let pods = submitter.list(&PODS, &pods_of(name), "status.phase=Failed").await?;
    let codes = pods
        .iter()
        .filter(|pod| {
            pod["metadata"]["deletionTimestamp"].is_null() && condition(pod, "DisruptionTarget").is_none()
        })
        .map(|pod| number(pod, "/status/containerStatuses/0/state/terminated/exitCode"));
    let cause = condition(&job, "Failed").map_or("", |failed| text(failed, "/message"));
    submitter.report(&format!("{name} failed; see `orlop queue explain {name}`. {cause}"));
    Ok(Some(codes.fold(1, i64::max).min(255).try_into()?))
}
