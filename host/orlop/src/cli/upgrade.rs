//! `orlop upgrade`: another version, machine by machine.

use super::cluster::{MachinesArgs, block_on};
use orlop_machines::{File, Target, Upgrade};
use std::path::PathBuf;

#[derive(clap::Args, Debug)]
pub(crate) struct UpgradeArgs {
    #[command(flatten)]
    machines: MachinesArgs,
    /// The program or Debian package that the machines get [default: `program` of the file, else this program]
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// Go back to what the machines ran before the last upgrade
    #[arg(long, conflicts_with = "to")]
    rollback: bool,
    /// Move the pods off each worker first; without this they run on through the restart
    #[arg(long)]
    drain: bool,
    /// Workers at a time; masters go one after the other
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    parallel: u16,
    /// Only these machines; separated by commas
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    only: Vec<String>,
}

pub(crate) fn run(args: &UpgradeArgs) -> anyhow::Result<()> {
    let target = if args.rollback { Target::Previous } else { Target::Program(args.to.clone()) };
    let upgrade = Upgrade { target, drain: args.drain, width: args.parallel.into(), only: args.only.clone() };
    block_on(orlop_machines::upgrade(&File::read(&args.machines.file)?, &args.machines.options(), &upgrade))
}
