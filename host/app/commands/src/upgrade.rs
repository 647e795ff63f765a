//! `orlop upgrade`: installs another version on each host in turn.

pub(super) mod defaults;
pub(super) mod fits;
pub(super) mod plugins;
mod settings;

use super::block_on;
use super::cluster::MachinesArgs;
use orlop_machines::{File, Target, Upgrade};
use std::path::PathBuf;

#[derive(clap::Args, Debug)]
pub(crate) struct UpgradeArgs {
    #[command(flatten)]
    machines: MachinesArgs,
    /// Binary or Debian package to install [default: `program` in the machines file, or this binary]
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Return to the version that each host ran before the last upgrade
    #[arg(long, conflicts_with = "to")]
    rollback: bool,
    /// Drain each worker first; by default, pods keep running during the restart
    #[arg(long)]
    drain: bool,
    /// Number of workers to upgrade at the same time; masters are always upgraded one at a time
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    parallel: u16,
    /// Comma-separated names of the only hosts to upgrade
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    only: Vec<String>,
}

pub(crate) fn run(args: &UpgradeArgs) -> anyhow::Result<()> {
    let target = if args.rollback { Target::Previous } else { Target::Program(args.to.clone()) };
    let upgrade = Upgrade { target, drain: args.drain, width: args.parallel.into(), only: args.only.clone() };
    let file = File::read(&args.machines.file)?;
    block_on(async { Ok(orlop_machines::upgrade(&file, &args.machines.options(), &upgrade).await?) })
}
