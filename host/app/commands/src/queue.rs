//! `orlop queue`: shows and controls the batch queue. It acts with the user's permissions.
//!
//! These modules parse and print. [`orlop_queue_admin`] does the work.

mod add_user;
mod control;
mod explain;
mod extend;
mod in_job;
mod list;
mod shell;
mod submit;
mod task_text;
mod tree;
mod usage;

use super::server_kind::require_orlop;
use super::{ApiAccess, Effect, block_on, terminal};
use anyhow::Result;
use orlop_client::{HttpsClient, check_name};
use orlop_dashboard::queues::Job;
use orlop_kubeconfig::Kubeconfigs;
use orlop_queue_admin::control::Change;
use orlop_queue_admin::reference::Ambiguous;
use orlop_queue_admin::{Submitter, job_files};
use std::io::Write;
use std::path::Path;
pub(crate) use submit::arguments::separate as separate_arguments;

/// The number of jobs that an error lists.
const MAX_CANDIDATES: usize = 20;

#[derive(clap::Subcommand, Debug)]
pub(crate) enum QueueCommand {
    /// List jobs in the order of the plan, and the results of finished jobs
    List(list::ListArgs),
    /// Show the hierarchy of queues, with their limits and remaining budgets, and the cluster's free capacity
    Tree(tree::TreeArgs),
    /// Explain why a job waits or how it ended, and what to do about it
    Explain(explain::ExplainArgs),
    /// Keep the waiting pods of jobs from starting; running pods continue
    Hold(control::JobsArgs),
    /// Allow held jobs to start again
    Release(control::JobsArgs),
    /// Lengthen a job's time limit, even above the queue's maximum (for administrators)
    Extend(extend::ExtendArgs),
    /// Cancel jobs by deleting their owners, or their pods if they have no owner
    Cancel(control::CancelArgs),
    /// Submit a script as a Job; it can have #SBATCH lines
    Submit(Box<submit::SubmitArgs>),
    /// Wait in the queue for an interactive shell, and release its resources when it ends
    Shell(Box<shell::ShellArgs>),
    /// Report the CPU, GPU and other resource hours of queues and users
    Usage(usage::UsageArgs),
    /// Give a user a namespace and a kubeconfig; the pods there run with the user's UID and home directory
    AddUser(add_user::AddUserArgs),
    /// The sbatch of a job
    #[command(hide = true)]
    Sbatch(Box<in_job::SbatchArgs>),
    /// The scancel of a job
    #[command(hide = true)]
    Scancel(in_job::ScancelArgs),
}

/// The flags that select a cluster and a namespace.
#[derive(clap::Args, Debug)]
struct Scope {
    /// Namespace of the jobs [default: the namespace of the kubeconfig's current context]
    #[arg(long, short)]
    namespace: Option<String>,
    #[command(flatten)]
    api: ApiAccess,
}

impl Scope {
    async fn connect(&self, effect: Effect) -> Result<(HttpsClient, String)> {
        let kubeconfigs = self.api.kubeconfigs(effect).await?;
        let namespace = match &self.namespace {
            Some(namespace) => namespace.clone(),
            None => kubeconfigs.config().await?.default_namespace,
        };
        check_name("namespace", &namespace)?;

        let client = connect(&kubeconfigs).await?;
        job_files::remove_ended(&client, &namespace, None).await;
        Ok((client, namespace))
    }

    /// Connects as the submitter of a job that inherits this process's environment.
    async fn submitter(&self) -> Result<Submitter> {
        let (client, namespace) = self.connect(Effect::Change).await?;
        let kubeconfigs = self.api.kubeconfigs(Effect::Change).await?;

        Ok(Submitter {
            client,
            kube: kubeconfigs.kube_client().await?,
            namespace,
            kubeconfigs: kubeconfigs.files().into_iter().map(Path::to_owned).collect(),
            current_context: kubeconfigs.read()?.current_context.unwrap_or_default(),
            variables: std::env::vars_os().collect(),
            enclosing: None,
            report,
        })
    }
}

async fn connect(kubeconfigs: &Kubeconfigs) -> Result<HttpsClient> {
    let client = kubeconfigs.https_client().await?;
    require_orlop(&client, "the batch queue").await?;
    Ok(client)
}

pub(crate) fn run(command: &QueueCommand) -> Result<()> {
    let result = block_on(async {
        match command {
            QueueCommand::Submit(args) => submit::run(args).await,
            QueueCommand::Shell(args) => shell::run(args).await,
            QueueCommand::List(args) => list::run(args).await,
            QueueCommand::Tree(args) => tree::run(args).await,
            QueueCommand::Explain(args) => explain::run(args).await,
            QueueCommand::Hold(args) => control::run(args, Change::Hold).await,
            QueueCommand::Release(args) => control::run(args, Change::Release).await,
            QueueCommand::Extend(args) => extend::run(args).await,
            QueueCommand::Cancel(args) => control::run_cancel(args).await,
            QueueCommand::Usage(args) => usage::run(args).await,
            QueueCommand::AddUser(args) => add_user::run(args).await,
            QueueCommand::Sbatch(args) => in_job::sbatch(args).await,
            QueueCommand::Scancel(args) => in_job::scancel(args).await,
        }
    });
    result.map_err(|error| anyhow::Error::msg(format_error(&error)))
}

/// Errors can quote the names of users and owners.
fn format_error(error: &anyhow::Error) -> String {
    let mut lines: Vec<_> = format!("{error:#}").lines().map(terminal::printable).collect();

    if let Some(Ambiguous { candidates, .. }) = error.downcast_ref() {
        let row = |job: &Job| {
            vec![format!("queuedjob/{}", job.name), job.owner(), format!("{:?}", job.status.phase)]
        };
        let rows = candidates.iter().take(MAX_CANDIDATES).map(row).collect();
        lines.extend(terminal::table(&["JOB", "OWNER", "PHASE"], rows));
    }
    lines.join("\n")
}

/// Writes a line to standard error. `eprintln!` would panic after the terminal has been closed.
fn report(line: &str) {
    let _ = writeln!(std::io::stderr(), "{}", terminal::printable(line));
}

/// Returns the text of a table cell, or `-` if there is none.
fn cell(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).filter(|text| !text.is_empty()).unwrap_or_else(|| "-".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_ambiguous_name_is_followed_by_its_candidates() {
        let candidates = [("train-2", "Job"), ("train-3", "JobSet")].map(|(name, kind)| {
            let status = json!({"phase": "Waiting", "owner": {"kind": kind, "name": "train"}});
            serde_json::from_value(json!({"metadata": {"name": name}, "status": status})).unwrap()
        });
        let error = Ambiguous { reference: "train".parse().unwrap(), candidates: candidates.into() };

        let expected = [
            "--dependency: train matches 2 jobs; pass one of them:",
            "JOB                 OWNER          PHASE",
            "queuedjob/train-2   Job/train      Waiting",
            "queuedjob/train-3   JobSet/train   Waiting",
        ];
        assert_eq!(format_error(&anyhow::Error::new(error).context("--dependency")), expected.join("\n"));
    }
}
