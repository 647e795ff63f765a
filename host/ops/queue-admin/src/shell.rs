//! An interactive shell: a Job that exists only as long as this process does.

mod waiting;

use crate::batch_job::{BatchJob, JobPod};
use crate::submitter::{Submitter, missing_environment};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use orlop_batch::reason;
use orlop_client::{DeleteOptions, Patch, Propagation};
use orlop_submit::{JobOptions, Plan, SHELL_LEASE};
use orlop_types::prelude::*;
use serde_json::json;
use std::time::{Duration, Instant};

const RENEW_INTERVAL: Duration = Duration::from_secs(10);
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(10);

/// Decides the Job of a shell, or of a command. Nothing is written.
pub async fn plan(submitter: &Submitter, options: &JobOptions, has_command: bool) -> Result<Plan> {
    submitter.plan(|context| Plan::shell(context, options.clone(), has_command)).await
}

/// Creates the Job, which expires unless [`run`] follows.
pub async fn create(submitter: &Submitter, plan: &mut Plan, has_command: bool) -> Result<()> {
    // The user of a shell reads this before any command runs.
    let without_environment = |error: anyhow::Error| {
        ensure!(!has_command, missing_environment(&error));
        submitter.report(&format!(
            "note: the shell gets only the variables that --export names, because {error:#}"
        ));
        Ok(())
    };
    let mut warnings = submitter.create_job(plan, without_environment).await?.warnings;

    // The API server warns that the lease counts the time in the queue, which is its purpose.
    warnings.retain(|warning| !warning.contains("activeDeadlineSeconds"));
    submitter.warn(&warnings);
    Ok(())
}

/// Waits for the Job's pod, calls `session` with the pod's name, and returns the session's exit code.
///
/// The Job is deleted when the session ends, or when `interrupted` returns the signal that this process has received.
pub async fn run(
    submitter: &Submitter,
    job: &str,
    session: impl AsyncFnOnce(&str) -> Result<i32>,
    interrupted: impl Future<Output = Signal>,
) -> Result<i32> {
    let result = tokio::select! {
        result = wait_and_connect(submitter, job, session) => result,
        error = renew_lease(submitter, job) => Err(error),
        signal = interrupted => Ok(exit_code(signal)),
    };

    delete(submitter, job).await;
    submitter.remove_files(job).await;
    result
}

fn exit_code(signal: Signal) -> i32 {
    128 + signal as i32
}

async fn wait_and_connect(
    submitter: &Submitter,
    job: &str,
    session: impl AsyncFnOnce(&str) -> Result<i32>,
) -> Result<i32> {
    let pod = waiting::until_running(submitter, job).await?;
    let code = session(&pod).await.with_context(|| format!("the session in {pod} failed"))?;
    if code != exit_code(Signal::SIGKILL) {
        return Ok(code);
    }

    if has_timed_out(submitter, &pod).await {
        submitter.report("The shell reached its time limit; request a longer one with --time.");
        // A Job that is deleted before it has failed is recorded as cancelled.
        let has_failed = |job: Option<BatchJob>| job.is_none_or(|job| job.failure().is_some()).then_some(());
        let _ =
            submitter.jobs().with_timeout(OUTCOME_TIMEOUT).wait_until(job, OUTCOME_TIMEOUT, has_failed).await;
    } else {
        submitter.report(&format!(
            "The shell was killed, perhaps at its time or memory limit; see `orlop queue explain {job}`."
        ));
    }
    Ok(code)
}

async fn has_timed_out(submitter: &Submitter, pod: &str) -> bool {
    let pod = submitter.api::<JobPod>().get(pod).await;
    pod.is_ok_and(|pod| pod.conditions().any(|condition| condition.reason == reason::TIME_LIMIT_EXCEEDED))
}

/// Returns only if the lease cannot be renewed any more.
async fn renew_lease(submitter: &Submitter, job: &str) -> anyhow::Error {
    let start = Instant::now();
    loop {
        tokio::time::sleep(RENEW_INTERVAL).await;

        let patch = json!({"spec": {"activeDeadlineSeconds": (start.elapsed() + SHELL_LEASE).as_secs()}});
        if let Err(error) = submitter.jobs().patch(job, Patch::merge(patch)).await
            && !error.is_transient()
        {
            return anyhow::Error::new(error).context(format!("cannot keep the Job {job} alive"));
        }
    }
}

async fn delete(submitter: &Submitter, job: &str) {
    // The default for a Job is to orphan its pods.
    let options = DeleteOptions { propagation: Some(Propagation::Background), ..DeleteOptions::default() };
    if let Err(error) = submitter.jobs().delete_with(job, &options).await {
        submitter
            .report(&format!("warning: cannot delete the Job {job}, which expires within a minute: {error}"));
    }
}
