//! `orlop attach`: Orlop's plugins on an existing Kubernetes cluster.

mod observe;
mod permissions;
mod uninstall;

use crate::{block_on, upgrade};
use anyhow::Result;
use orlop_attach::installation::DEFAULT_NAMESPACE;
use orlop_kubeconfig::ClusterFlags;
use orlop_roles::flags::attach::{self, Feature, features, namespace};
use std::process::ExitCode;

#[derive(clap::Subcommand, Debug)]
pub(crate) enum AttachCommand {
    /// Record a cluster's scheduling history to a file for `orlop simulate`, with read access only
    Observe(observe::Args),
    /// Run controller, admission and scheduler plugins against a cluster
    Run(Box<attach::Args>),
    /// Print the RBAC objects that `observe` or `run` needs
    Permissions(permissions::Args),
    /// Remove what Orlop has installed in a cluster, leaving workloads running
    Uninstall(uninstall::Args),
    /// Fail if this binary would not run the cluster's plugins (used internally, by the Helm chart)
    #[command(hide = true)]
    Fits(ClusterFlags),
}

pub(crate) fn run(command: AttachCommand) -> ExitCode {
    match command {
        AttachCommand::Observe(args) => observe::run(args),
        AttachCommand::Run(args) => exit_code(orlop_roles::attach::run(&args)),
        AttachCommand::Permissions(args) => exit_code(permissions::print(&args)),
        AttachCommand::Uninstall(args) => uninstall::run(args),
        AttachCommand::Fits(cluster) => exit_code(block_on(async {
            let client = cluster.kubeconfigs().https_client().await?;
            upgrade::plugins::ensure_none_in_use(&upgrade::plugins::findings(&client, None).await?)
        })),
    }
}

fn exit_code(result: Result<()>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("error: {error:#}");
    ExitCode::FAILURE
}
