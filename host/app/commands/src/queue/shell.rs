//! `orlop queue shell`: a Job that exists only as long as this process does.

mod session;
mod waiting;

use super::Scope;
use super::submitter::{JOBS, PODS, Submitter, condition, is_transient, missing_environment, report, warn};
use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use orlop_apimachinery::json::pointer::items;
use orlop_batch::reason;
use orlop_client::{ApiClient, DeleteOptions, PatchType, Propagation, WriteOptions};
use orlop_submit::{JobOptions, Plan, SHELL_LEASE};
use serde_json::json;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

const RENEW_INTERVAL: Duration = Duration::from_secs(10);
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(clap::Args, Debug)]
#[command(args_override_self = true)]
pub(crate) struct ShellArgs {
    /// Command to run [default: bash, or sh if the image has no bash]
    #[arg(trailing_var_arg = true)]
    command: Vec<String>,
    #[command(flatten)]
    options: JobOptions,
    #[command(flatten)]
    scope: Scope,
}

pub(super) async fn run(args: &ShellArgs) -> Result<()> {
    let submitter = Submitter::connect(&args.scope).await?;
    let mut plan = submitter
        .plan(|context| Plan::shell(context, args.options.clone(), !args.command.is_empty()))
        .await?;

    // The handlers are installed before the Job is created, so that it is always deleted.
    let mut hangup = signal(SignalKind::hangup())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;

    // The user of a shell reads this before any command runs.
    let without_environment = |error: anyhow::Error| {
        ensure!(args.command.is_empty(), missing_environment(&error));
        report(&format!("note: the shell gets only the variables that --export names, because {error:#}"));
        Ok(())
    };
    let mut warnings = submitter.create_job(&mut plan, without_environment).await?.warnings;

    // The API server warns that the lease counts the time in the queue, which is its purpose.
    warnings.retain(|warning| !warning.contains("activeDeadlineSeconds"));
    warn(&warnings);
    report(&format!("Submitted {}. Press Ctrl-C to stop waiting.", plan.name));

    let result = tokio::select! {
        result = wait_and_connect(&submitter, &plan.name, &args.command) => result,
        error = renew_lease(&submitter, &plan.name) => Err(error),
        _ = hangup.recv() => Ok(exit_code(Signal::SIGHUP)),
        _ = interrupt.recv() => Ok(exit_code(Signal::SIGINT)),
        _ = terminate.recv() => Ok(exit_code(Signal::SIGTERM)),
    };

    delete(&submitter, &plan.name).await;
    submitter.remove_files(&plan.name).await;

    // `main` cannot print an error to a terminal that has been closed.
    std::process::exit(result.inspect_err(|error| report(&format!("error: {error:#}"))).unwrap_or(1))
}

fn exit_code(signal: Signal) -> i32 {
    128 + signal as i32
}

async fn wait_and_connect(submitter: &Submitter, job: &str, command: &[String]) -> Result<i32> {
    let pod = waiting::until_running(submitter, job).await?;
    let code = session::run(submitter, &pod, command)
        .await
        .with_context(|| format!("the session in {pod} failed"))?;
    if code != exit_code(Signal::SIGKILL) {
        return Ok(code);
    }

    if has_timed_out(submitter, &pod).await {
        report("The shell reached its time limit; request a longer one with --time.");
        // A Job that is deleted before it has failed is recorded as cancelled.
        let _ = tokio::time::timeout(OUTCOME_TIMEOUT, until_failed(submitter, job)).await;
    } else {
        report(&format!(
            "The shell was killed, perhaps at its time or memory limit; see `orlop queue explain {job}`."
        ));
    }
    Ok(code)
}

async fn has_timed_out(submitter: &Submitter, pod: &str) -> bool {
    let Ok(Some(pod)) = submitter.get(&PODS, pod).await else { return false };
    items(&pod, "/status/conditions").any(|condition| condition["reason"] == reason::TIME_LIMIT_EXCEEDED)
}

async fn until_failed(submitter: &Submitter, name: &str) {
    while let Ok(Some(job)) = submitter.get(&JOBS, name).await
        && condition(&job, "Failed").is_none()
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns only if the lease cannot be renewed any more.
async fn renew_lease(submitter: &Submitter, job: &str) -> anyhow::Error {
    let start = Instant::now();
    let options = WriteOptions::default();
    loop {
        tokio::time::sleep(RENEW_INTERVAL).await;

        let patch = json!({"spec": {"activeDeadlineSeconds": (start.elapsed() + SHELL_LEASE).as_secs()}});
        let request = submitter.api.0.patch(
            submitter.at(&JOBS, job),
            PatchType::Merge,
            patch.to_string().into(),
            &options,
        );
        if let Err(error) = request.await.with_context(|| format!("cannot keep the Job {job} alive"))
            && !is_transient(&error)
        {
            return error;
        }
    }
}

async fn delete(submitter: &Submitter, job: &str) {
    // The default for a Job is to orphan its pods.
    let options = DeleteOptions { propagation: Some(Propagation::Background), ..DeleteOptions::default() };
    if let Err(error) = submitter.api.0.delete(submitter.at(&JOBS, job), &options).await
        && !error.is_not_found()
    {
        report(&format!("warning: cannot delete the Job {job}, which expires within a minute: {error}"));
    }
}
