//! `orlop attach`: Orlop's plugins on an existing Kubernetes cluster.

mod observe;
mod permissions;
pub(crate) mod run;
mod uninstall;

use anyhow::{Result, ensure};
use orlop_attach::Features;
use orlop_attach::installation::DEFAULT_NAMESPACE;
use std::process::ExitCode;

#[derive(clap::Subcommand, Debug)]
pub(crate) enum AttachCommand {
    /// Record a cluster's scheduling history to a file for `orlop simulate`, with read access only
    Observe(observe::Args),
    /// Run controller, admission and scheduler plugins against a cluster
    Run(Box<run::Args>),
    /// Print the RBAC objects that `observe` or `run` needs
    Permissions(permissions::Args),
    /// Remove what Orlop has installed in a cluster, leaving workloads running
    Uninstall(uninstall::Args),
}

/// A value of `--enable`.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum Feature {
    Controllers,
    Admission,
    Scheduler,
}

pub(crate) fn run(command: AttachCommand) -> ExitCode {
    match command {
        AttachCommand::Observe(args) => observe::run(args),
        AttachCommand::Run(args) => exit_code(crate::roles::attach::run(&args)),
        AttachCommand::Permissions(args) => exit_code(permissions::print(&args)),
        AttachCommand::Uninstall(args) => uninstall::run(args),
    }
}

fn exit_code(result: Result<()>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("error: {error:#}");
    ExitCode::FAILURE
}

fn features(enabled: &[Feature]) -> Features {
    Features {
        controllers: enabled.contains(&Feature::Controllers),
        admission: enabled.contains(&Feature::Admission),
        scheduler: enabled.contains(&Feature::Scheduler),
    }
}

fn dns_label(text: &str) -> Result<String> {
    let is_valid = orlop_apimachinery::names::dns1123_label(text).is_empty();
    ensure!(is_valid, "expected up to 63 lowercase letters, digits and hyphens");
    Ok(text.to_owned())
}

fn namespace(text: &str) -> Result<String> {
    ensure!(
        !text.starts_with("kube-"),
        "Orlop needs its own namespace, because it may write all Leases there"
    );
    dns_label(text)
}
