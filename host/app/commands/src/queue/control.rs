//! `orlop queue hold`, `release` and `cancel`.

use super::Scope;
use crate::terminal::{self, printable};
use crate::{Effect, prompt};
use anyhow::{Result, ensure};
use orlop_dashboard::queues::Job;
use orlop_queue_admin::control::{self, Change, Confirm};
use orlop_queue_admin::own_jobs;
use orlop_queue_admin::reference::Reference;
use std::io::IsTerminal;

#[derive(clap::Args, Debug)]
pub(crate) struct JobsArgs {
    /// Name of a QueuedJob or of its owner, KIND/NAME such as `job/train`, or to cancel one task of an array, JOB_TASK
    #[arg(value_name = "JOB", required = true)]
    jobs: Vec<Reference>,
    #[command(flatten)]
    scope: Scope,
}

#[derive(clap::Args, Debug)]
#[command(mut_arg("jobs", |jobs| jobs.required(false).required_unless_present("me")))]
pub(crate) struct CancelArgs {
    #[command(flatten)]
    jobs: JobsArgs,
    /// Cancel all unfinished jobs that you have submitted in the namespace
    #[arg(long, conflicts_with = "jobs")]
    me: bool,
    /// Do not ask before deleting an owner that is not a Job, a JobSet or a PodGroup
    #[arg(long, short)]
    yes: bool,
}

pub(super) async fn run(args: &JobsArgs, change: Change) -> Result<()> {
    let (client, namespace) = args.scope.connect(Effect::Change).await?;

    let mut report = Report::default();
    control::apply(&client, &namespace, &args.jobs, change, |job, verb, result| {
        report.add(job, verb, result)
    })
    .await?;
    report.finish()
}

pub(super) async fn run_cancel(args: &CancelArgs) -> Result<()> {
    let confirm: Confirm = if args.yes { |_| Ok(()) } else { confirm };
    if !args.me {
        return run(&args.jobs, Change::Cancel(confirm)).await;
    }

    let (client, namespace) = args.jobs.scope.connect(Effect::Change).await?;
    let user = own_jobs::user_name(&client).await?;
    let jobs = own_jobs::list(&client, &namespace, &user).await?;
    if jobs.is_empty() {
        eprintln!("No unfinished jobs of {} found in namespace {namespace}.", printable(&user));
    }

    let mut report = Report::default();
    control::cancel_all(&client, &jobs, confirm, |job, verb, result| report.add(job, verb, result)).await?;
    report.finish()
}

pub(super) fn confirm(job: &Job) -> Result<()> {
    let owner = printable(&format!("{} ({})", job.owner(), job.status.owner.api_version));
    ensure!(std::io::stdin().is_terminal(), "that would delete {owner}; pass --yes to confirm");
    let answer = prompt::line(&format!("Delete {owner} in namespace {}? [y/N]", job.namespace))?;
    ensure!(matches!(answer.trim(), "y" | "Y" | "yes"), "not confirmed");
    Ok(())
}

/// Prints each success at once, and the failures at the end.
#[derive(Default)]
struct Report {
    errors: Vec<String>,
}

impl Report {
    fn add(&mut self, job: &Job, verb: &str, result: Result<String>) -> Result<()> {
        match result {
            Ok(outcome) => {
                terminal::print(&(printable(&format!("queuedjob/{} {outcome}", job.name)) + "\n"))?
            }
            Err(error) => self.errors.push(printable(&format!("cannot {verb} {}: {error:#}", job.name))),
        }
        Ok(())
    }

    fn finish(self) -> Result<()> {
        ensure!(self.errors.is_empty(), "{}", self.errors.join("\n"));
        Ok(())
    }
}
