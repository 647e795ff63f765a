//! `orlop cluster`: many machines at once.

use super::disk::duration;
use super::{ApiAccess, Args, Directories};
use anyhow::{Context, Result, anyhow, ensure};
use clap::Parser;
use orlop_machines::version::{Version, check_directory};
use orlop_machines::{File, Options};
use std::io::{IsTerminal, Read};
use std::path::PathBuf;
use std::time::Duration;

#[derive(clap::Args, Debug)]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(clap::Subcommand, Debug)]
enum ClusterCommand {
    /// Make the cluster as the file says: machines join, get other settings, or go
    Apply(Change),
    /// Remove the cluster and all its data from the machines of the file
    Down(Change),
    /// Print the administrator's kubeconfig
    Kubeconfig {
        /// The machines
        #[arg(default_value = "machines.yaml")]
        file: PathBuf,
    },
    /// On a master: answer a question of `apply` or `upgrade` from standard input
    #[command(hide = true)]
    Ask(ApiAccess),
    /// Print this program's version, unless it must not run on the data folder
    #[command(hide = true)]
    Fits(Directories),
}

#[derive(clap::Args, Debug)]
struct Change {
    #[command(flatten)]
    machines: MachinesArgs,
    /// Delete the data of machines without asking
    #[arg(long, short)]
    yes: bool,
    /// Machines that are worked on at a time; masters join and restart one after the other
    #[arg(long, value_name = "COUNT", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..))]
    parallel: u16,
}

/// What all commands are told that change machines.
#[derive(clap::Args, Debug)]
pub(super) struct MachinesArgs {
    /// The machines
    #[arg(default_value = "machines.yaml")]
    pub(super) file: PathBuf,
    /// Say what would be done, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// How long a machine may take to come up, or to be drained
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = duration)]
    timeout: Duration,
}

impl MachinesArgs {
    pub(super) fn options(&self) -> Options {
        Options { dry_run: self.dry_run, timeout: self.timeout, ..looking() }
    }
}

impl Change {
    fn options(&self) -> Options {
        let confirm = if self.yes { |_: &str| Ok(()) } else { confirm };
        Options { parallel: self.parallel.into(), confirm, ..self.machines.options() }
    }
}

/// For a command that only looks.
pub(super) fn looking() -> Options {
    Options { parallel: 16, timeout: Duration::ZERO, dry_run: true, confirm }
}

fn confirm(names: &str) -> Result<()> {
    let loss = format!("the pods, keys and volumes of {names} would be deleted for good");
    ensure!(std::io::stdin().is_terminal(), "{loss}; say --yes if you mean that");
    eprint!("Note that {loss}. Go on? [y/N] ");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    ensure!(matches!(answer.trim(), "y" | "Y" | "yes"), "nothing was changed");
    Ok(())
}

pub(super) fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}

/// A mistake in the flags is found here, and not by a node that was stopped for it.
fn check_flags(file: &File) -> Result<()> {
    for machine in &file.machines {
        let line = ["orlop", machine.role()].into_iter().chain(machine.flags.iter().map(String::as_str));
        if let Err(error) = Args::try_parse_from(line) {
            let error = error.to_string();
            let first = error.lines().next().unwrap_or_default().trim_start_matches("error: ");
            return Err(anyhow!(
                "the flags of {}: {first}; see `orlop {} --help`",
                machine.name,
                machine.role()
            ));
        }
    }
    Ok(())
}

pub(crate) fn run(args: &ClusterArgs) -> Result<()> {
    match &args.command {
        ClusterCommand::Apply(change) => {
            let file = File::read(&change.machines.file)?;
            check_flags(&file)?;
            block_on(orlop_machines::apply(&file, &change.options()))
        }
        ClusterCommand::Down(change) => {
            block_on(orlop_machines::down(&File::read(&change.machines.file)?, &change.options()))
        }
        ClusterCommand::Kubeconfig { file } => {
            println!("{}", block_on(orlop_machines::kubeconfig(&File::read(file)?, &looking()))?);
            Ok(())
        }
        ClusterCommand::Ask(api) => {
            // Root's own kubeconfig may be that of another cluster.
            ensure!(
                api.directories.data_dir.join("admin.kubeconfig").is_file(),
                "this master has not served yet"
            );
            let ask =
                serde_json::from_reader(std::io::stdin().take(16 << 20)).context("this is no question")?;
            api.run(async |client| {
                println!("{}", orlop_machines::api::answer(&client, ask).await?);
                Ok(())
            })
        }
        ClusterCommand::Fits(directories) => {
            check_directory(&directories.data_dir, Version::own())?;
            println!("{}", Version::own());
            Ok(())
        }
    }
}
