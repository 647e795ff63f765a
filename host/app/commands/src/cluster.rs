//! `orlop cluster`: manages all hosts of a cluster over SSH.

use super::{ApiAccess, Args, Directories, Effect, Output, block_on, terminal, upgrade};
use anyhow::{Context, Result, anyhow, ensure};
use clap::Parser;
use orlop_keys::wire::Change::RevokeUser;
use orlop_machines::query::Query;
use orlop_machines::{File, Options};
use orlop_roles::directories::Layout;
use orlop_roles::flags::duration::duration;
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
    /// Create or update a cluster to match a machines file: add, reconfigure and remove hosts
    Apply(Change),
    /// Remove the cluster and all its data from the hosts in a machines file
    Down(Change),
    /// Print the cluster's admin kubeconfig
    Kubeconfig {
        /// Machines file that describes the cluster
        #[arg(default_value = "machines.yaml")]
        file: PathBuf,
        #[command(flatten)]
        output: Output,
    },
    /// Process a request from `apply` or `upgrade` on standard input (used internally, on a master)
    #[command(hide = true)]
    Ask(ApiAccess),
    /// Print what an upgrade to this binary changes, as JSON (used internally, on a master)
    #[command(hide = true)]
    Warnings {
        #[command(flatten)]
        api: ApiAccess,
        /// Print them as text
        #[arg(long)]
        text: bool,
    },
    /// Print this binary's version if it can replace the one that runs on this host (used internally)
    #[command(hide = true)]
    Fits(Directories),
}

#[derive(clap::Args, Debug)]
struct Change {
    #[command(flatten)]
    machines: MachinesArgs,
    /// Do not ask for confirmation before deleting a host's data
    #[arg(long, short)]
    yes: bool,
    /// Number of hosts to change at the same time; masters always join and restart one at a time
    #[arg(long, value_name = "COUNT", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..))]
    parallel: u16,
}

/// The arguments of all commands that change hosts.
#[derive(clap::Args, Debug)]
pub(super) struct MachinesArgs {
    /// Machines file that describes the cluster
    #[arg(default_value = "machines.yaml")]
    pub(super) file: PathBuf,
    /// Print the plan without changing anything
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for a host to become ready or to be drained
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration)]
    timeout: Duration,
}

impl MachinesArgs {
    pub(super) fn options(&self) -> Options {
        Options { dry_run: self.dry_run, timeout: self.timeout, ..read_only_options() }
    }
}

impl Change {
    fn options(&self) -> Options {
        let confirm = if self.yes { |_: &str| Ok(()) } else { read_only_options().confirm };
        Options { parallel: self.parallel.into(), confirm, ..self.machines.options() }
    }
}

/// Returns the options for a read-only command.
pub(super) fn read_only_options() -> Options {
    Options {
        parallel: 16,
        timeout: Duration::ZERO,
        dry_run: true,
        confirm: |names| Ok(confirm(names)?),
        check_configuration: |role, files| Ok(super::config::validate_remote(role, files)?),
    }
}

fn confirm(names: &str) -> Result<()> {
    let loss = format!("the pods, keys and volumes of {names} would be permanently deleted");
    ensure!(std::io::stdin().is_terminal(), "{loss}; pass --yes to confirm");
    eprint!("Warning: {loss}. Continue? [y/N] ");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    ensure!(matches!(answer.trim(), "y" | "Y" | "yes"), "nothing was changed");
    Ok(())
}

/// Validates the flags of every host before any node is stopped to apply them.
fn check_flags(file: &File) -> Result<()> {
    for machine in &file.machines {
        let line = ["orlop", machine.role()].into_iter().chain(machine.flags.iter().map(String::as_str));
        if let Err(error) = Args::try_parse_from(line) {
            let error = error.to_string();
            let first = error.lines().next().unwrap_or_default().trim_start_matches("error: ");
            return Err(anyhow!(
                "invalid flags for {}: {first}; see `orlop {} --help`",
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
            block_on(async { Ok(orlop_machines::apply(&file, &change.options()).await?) })
        }
        ClusterCommand::Down(change) => {
            let file = File::read(&change.machines.file)?;
            block_on(async { Ok(orlop_machines::down(&file, &change.options()).await?) })
        }
        ClusterCommand::Kubeconfig { file, output } => {
            let file = File::read(file)?;
            let text =
                block_on(async { Ok(orlop_machines::kubeconfig(&file, &read_only_options()).await?) })?;
            let kubeconfig: serde_json::Value =
                orlop_yaml::from_str(&text).ok().context("the master's kubeconfig is damaged")?;
            output.print(&kubeconfig, || terminal::print(&format!("{text}\n")))
        }
        ClusterCommand::Ask(api) => {
            ensure!(
                api.data_dir().join("admin.kubeconfig").is_file(),
                "this master has not served the API yet"
            );
            let ask = serde_json::from_reader(std::io::stdin().take(16 << 20)).context("invalid request")?;
            api.run(Effect::Change, async |client| {
                // A host that could not be cleaned would otherwise register again.
                if let Query::Forget { node } = &ask {
                    super::certs::request(&client, Some(RevokeUser(format!("system:node:{node}")))).await?;
                }
                println!("{}", orlop_machines::query::answer(&client, ask).await?);
                Ok(())
            })
        }
        ClusterCommand::Warnings { api, text } => api.run(Effect::Read, async |client| {
            let modules = Layout::existing(api.data_dir())?.plugin_modules();
            let of_plugins = upgrade::plugins::findings(&client, Some(&modules)).await?;

            let mut warnings: Vec<_> = of_plugins.iter().map(ToString::to_string).collect();
            warnings.extend(upgrade::defaults::warnings(&client).await?);

            if *text {
                warnings.iter().for_each(|warning| println!("Warning: {warning}"));
            } else {
                println!("{}", serde_json::Value::from(warnings));
            }
            Ok(())
        }),
        ClusterCommand::Fits(directories) => upgrade::fits::run(&directories.data_dir),
    }
}
