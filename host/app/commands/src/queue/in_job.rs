//! `sbatch` and `scancel` inside a job. The job's own commands call these, with the kubeconfig of its submitter.

use super::reference::{Reference, resolve_tasks};
use super::submitter::{PODS, Submitter, pods_of};
use super::{Scope, control, submit, tasks};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::AttachParams;
use orlop_apimachinery::json::pointer::text;
use orlop_dashboard::queues::Job;
use orlop_submit::{CONTAINER, Enclosing, SIGNAL_COMMAND, Sbatch};
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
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

    let environment = fs::read(&args.environment).context("cannot read the variables of the script")?;
    let variables = environment.split(|byte| *byte == 0).filter_map(|entry| {
        let (name, value) = entry.split_at(entry.iter().position(|byte| *byte == b'=')?);
        Some((OsStr::from_bytes(name).to_owned(), OsStr::from_bytes(&value[1..]).to_owned()))
    });
    let submitter = Submitter {
        variables: variables.collect(),
        enclosing: Some(args.enclosing.clone()),
        ..connect(&args.scope).await?
    };

    let mut plan = submit::plan(&submitter, &line.options, &script, arguments.unwrap_or_default()).await?;
    submit::create(&submitter, &mut plan).await?;
    fs::write(&args.receipt, "").context("cannot record the submission")?;
    submit::finish(&submitter, &plan).await
}

pub(super) async fn scancel(args: &ScancelArgs) -> Result<()> {
    let submitter = connect(&args.scope).await?;

    for (job, task) in resolve_tasks(&submitter.api, &submitter.namespace, &args.jobs).await? {
        let result = match (&args.signal, task) {
            (Some(signal), _) => send_signal(&submitter, &job, task, [&args.target, signal]).await,
            (None, Some(task)) => tasks::cancel(&submitter.api, &job, task).await,
            (None, None) => control::cancel(&submitter.api, &job, false).await.map(drop),
        };

        // As in Slurm, a job that has ended is no error.
        match result {
            Err(error) if error.is::<control::HasEnded>() => {}
            result => result.with_context(|| format!("cannot cancel or signal {}", job.owner()))?,
        }
    }
    Ok(())
}

async fn connect(scope: &Scope) -> Result<Submitter> {
    Submitter::connect(scope).await.context(
        "the job cannot use the kubeconfig with which it was submitted; that file must be in your home, and must \
         work on the nodes",
    )
}

/// A job that is still waiting has no process to signal.
async fn send_signal(
    submitter: &Submitter,
    job: &Job,
    task: Option<u32>,
    arguments: [&str; 2],
) -> Result<()> {
    let names: Vec<String> = if task.is_some() {
        let tasks = tasks::read(&submitter.api, job, task).await?;
        tasks
            .into_iter()
            .filter(|task| task.state == tasks::State::Running)
            .filter_map(|task| task.pod)
            .collect()
    } else {
        let pods = submitter.list(&PODS, &pods_of(&job.status.owner.name), "status.phase=Running").await?;
        pods.iter().map(|pod| text(pod, "/metadata/name").to_owned()).collect()
    };

    // The first pod to get the signal can be the one in which this runs, so all requests are sent at once.
    let pods = kube::Api::<Pod>::namespaced(submitter.kube.clone(), &submitter.namespace);
    let parameters = AttachParams::default().container(CONTAINER);
    let signal = async |name: &String| {
        let mut process = pods.exec(name, SIGNAL_COMMAND.into_iter().chain(arguments), &parameters).await?;
        let status = process.take_status().context("it has no streams")?.await.unwrap_or_default();
        ensure!(
            status.status.as_deref() == Some("Success"),
            "{name}: {}",
            status.message.unwrap_or_default()
        );
        Ok(())
    };
    futures::future::join_all(names.iter().map(signal)).await.into_iter().collect()
}
