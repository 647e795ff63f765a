//! `orlop queue`: shows and controls the batch queue. It acts with the user's permissions.

mod add_user;
mod api;
mod control;
mod directories;
mod explain;
mod extend;
mod in_job;
mod job_files;
mod list;
mod own_jobs;
mod reference;
mod shell;
mod submit;
mod submitter;
mod tasks;
mod tree;
mod usage;

use super::{ApiAccess, Effect, block_on, terminal};
use anyhow::Result;
use api::Api;
use control::Change;
use orlop_client::check_name;
pub(crate) use submit::arguments::separate as separate_arguments;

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
    async fn connect(&self, effect: Effect) -> Result<(Api, String)> {
        let kubeconfigs = self.api.kubeconfigs(effect).await?;
        let namespace = match &self.namespace {
            Some(namespace) => namespace.clone(),
            None => kubeconfigs.config().await?.default_namespace,
        };
        check_name("namespace", &namespace)?;

        let api = Api::connect(&kubeconfigs).await?;
        job_files::remove_ended(&api, &namespace, None).await;
        Ok((api, namespace))
    }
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
    // Errors can quote the names of users and owners.
    result.map_err(|error| {
        anyhow::Error::msg(
            format!("{error:#}").lines().map(terminal::printable).collect::<Vec<_>>().join("\n"),
        )
    })
}

/// Returns the text of a table cell, or `-` if there is none.
fn cell(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).filter(|text| !text.is_empty()).unwrap_or_else(|| "-".to_owned())
}
