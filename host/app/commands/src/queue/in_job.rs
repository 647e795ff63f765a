//! `sbatch` and `scancel` inside a job. The job's own commands call these, with the kubeconfig of its submitter.

use super::{Scope, control, submit};
use anyhow::{Context, Result};
use orlop_queue_admin::Submitter;
use orlop_queue_admin::in_job::{self, Signal};
use orlop_queue_admin::reference::Reference;
use orlop_queue_admin::submit::{create, plan};
use orlop_submit::{Enclosing, Sbatch};
use std::fs;
use std::path::{Path, PathBuf};

#[derive(clap::Args, Debug)]
pub(crate) struct SbatchArgs {
    /// Command line of sbatch
    arguments: Vec<String>,
    #[command(flatten)]
    enclosing: Enclosing,
    /// File with the variables of the caller, in the format of /proc/PID/environ
    #[arg(long, value_name = "FILE")]
    environment: PathBuf,
    /// File to create once the job is submitted
    #[arg(long, value_name = "FILE")]
    receipt: PathBuf,
    #[command(flatten)]
    scope: Scope,
}

#[derive(clap::Args, Debug)]
pub(crate) struct ScancelArgs {
    /// IDs of jobs or tasks
    jobs: Vec<Reference>,
    /// Signal to send instead of cancelling
    #[arg(long)]
    signal: Option<String>,
    /// Processes that get the signal
    #[arg(long, default_value = "steps", value_parser = ["steps", "batch", "full"])]
    target: String,
    #[command(flatten)]
    scope: Scope,
}

pub(super) async fn sbatch(args: &SbatchArgs) -> Result<()> {
    let line = Sbatch::parse(&args.arguments)?;
    let (path, arguments) = line.script.split_first().unzip();
    let script = submit::read_script(line.wrap.as_deref(), path.map(Path::new))?;

    let variables = in_job::read_environment(&args.environment)?;
    let submitter =
        Submitter { variables, enclosing: Some(args.enclosing.clone()), ..connect(&args.scope).await? };

    let mut plan = plan(&submitter, &line.options, &script, arguments.unwrap_or_default()).await?;
    create(&submitter, &mut plan).await?;
    fs::write(&args.receipt, "").context("cannot record the submission")?;
    submit::finish(&submitter, &plan).await
}

pub(super) async fn scancel(args: &ScancelArgs) -> Result<()> {
    let submitter = connect(&args.scope).await?;

    let signal = args.signal.as_deref().map(|name| Signal { name, target: &args.target });
    in_job::scancel(&submitter, &args.jobs, signal, control::confirm).await
}

async fn connect(scope: &Scope) -> Result<Submitter> {
    scope.submitter().await.context(
        "the job cannot use the kubeconfig with which it was submitted; that file must be in your home, and must \
         work on the nodes",
    )
}
