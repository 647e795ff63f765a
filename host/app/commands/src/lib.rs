//! The command line: the tree of commands, and every command that is not a role.
#![forbid(unsafe_code)]

mod access;
mod attach;
mod backup;
mod browser;
mod certs;
mod check;
mod cluster;
mod config;
mod dashboard;
mod doctor;
mod dry_run;
mod help;
mod image;
mod kubeconfig;
mod login;
mod master;
mod output;
mod plugin;
mod prompt;
mod queue;
mod rejoin;
mod reset;
mod secret_args;
mod server_kind;
mod simulate;
mod stop;
mod store;
mod supervisor;
mod terminal;
mod token;
mod umask;
mod upgrade;
mod version;
mod volume;
mod why;

use access::{ApiAccess, Effect};
use anyhow::Result;
use clap::{Parser, Subcommand};
use futures::future::LocalBoxFuture;
use orlop_roles::flags::dev::DevArgs;
use orlop_roles::flags::{AgentArgs, Directories, ServerArgs};
use output::Output;
use std::path::PathBuf;
use std::process::ExitCode;

/// Orlop is a Kubernetes-compatible cluster in one binary, extensible with WebAssembly plugins.
#[derive(Parser, Debug)]
#[command(name = "orlop", version)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a master: the control plane (API server, store, scheduler, controllers) and a node
    Server(Box<ServerArgs>),
    /// Run a worker node that joins an existing cluster
    Agent(Box<AgentArgs>),
    /// Run a development cluster with simulated nodes, without root
    Dev(Box<DevArgs>),
    /// Use Orlop's plugins on an existing Kubernetes cluster, without root
    #[command(subcommand)]
    Attach(attach::AttachCommand),
    /// Run a management host outside the cluster for administrator logins, audit logs and backups
    Supervisor(Box<supervisor::SupervisorArgs>),
    /// Check that this host meets the requirements of a node, and show how to install what is missing
    Check(check::CheckArgs),
    /// Add this master's admin credentials to your kubeconfig
    Kubeconfig(kubeconfig::KubeconfigArgs),
    /// Log in to a supervisor and save short-lived credentials in your kubeconfig
    Login(login::LoginArgs),
    /// Open the cluster's dashboard in a browser with a short-lived login
    Dashboard(dashboard::DashboardArgs),
    /// Diagnose problems in a cluster and suggest fixes
    Doctor(doctor::DoctorArgs),
    /// Explain why a pod is pending, why it is on its node, or why it is not running
    Why(why::WhyArgs),
    /// Submit, list, explain, hold and cancel batch jobs, and report the usage of queues
    #[command(subcommand)]
    Queue(queue::QueueCommand),
    /// Create, change and remove a cluster over SSH
    Cluster(cluster::ClusterArgs),
    /// Upgrade the hosts of a cluster over SSH, one at a time
    Upgrade(upgrade::UpgradeArgs),
    /// Manage the tokens with which hosts join the cluster
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// List and remove control plane members, and transfer leadership
    #[command(subcommand)]
    Master(master::MasterCommand),
    /// List, renew, rotate and revoke certificates and keys
    Certs(certs::CertsArgs),
    /// Create, verify and restore cluster backups in a directory or an S3 bucket
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Manage the datastore: snapshots, etcd API access, encryption at rest and migration
    #[command(subcommand)]
    Store(store::StoreCommand),
    /// Manage the container images on this node
    #[command(subcommand)]
    Image(image::ImageCommand),
    /// Bring back deleted volumes, and move volumes between nodes
    #[command(subcommand)]
    Volume(volume::VolumeCommand),
    /// Develop, install and operate WebAssembly plugins
    #[command(subcommand)]
    Plugin(plugin::PluginCommand),
    /// Try a scheduling policy on a workload in virtual time, and compare it with others
    Simulate(Box<simulate::SimulateArgs>),
    /// Answer DNS queries while the node is stopped (used internally by the node)
    #[command(hide = true)]
    DnsStandby,
    /// Compile a plugin from standard input into the plugin cache (used internally by the server)
    #[command(hide = true)]
    CompilePlugin {
        /// Cache directory for compiled plugins
        cache: PathBuf,
    },
    /// Stop this node together with its pods, and unmount their volumes
    Stop(stop::StopArgs),
    /// Make a stopped node join its cluster again with a new store and new certificates, keeping its volumes
    Rejoin(rejoin::RejoinArgs),
    /// Remove the containers, pulled images, mounts, network devices, iptables rules and cgroups of a stopped node,
    /// keeping the cluster's data
    Reset(reset::ResetArgs),
    /// Print the version, the commit, the Kubernetes version and the platform of this binary
    Version(version::VersionArgs),
    /// Print a shell completion script
    Completion {
        /// Shell to generate the script for
        shell: clap_complete::Shell,
    },
    /// Write the man pages to a directory
    #[command(hide = true)]
    Man {
        /// Output directory
        directory: PathBuf,
    },
}

/// Parses the command line of the process, and runs the command.
pub fn main() -> ExitCode {
    // This fails only if the same provider is already installed.
    let _ = orlop_pki::crypto_provider().install_default();
    if let Some(code) = orlop_roles::dev::envtest::run_stand_in(plugin::watch::start) {
        return code;
    }

    match secret_args::hide().and_then(|()| run(help::parse()?)) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: Args) -> Result<ExitCode> {
    umask::set_for(&args.command);

    match args.command {
        Command::Server(args) if args.node.dry_run => orlop_roles::master::dry_run(*args),
        Command::Agent(args) if args.node.dry_run => orlop_roles::agent::dry_run(&args),
        Command::Server(args) => orlop_roles::notes::server(args),
        Command::Agent(args) => orlop_roles::notes::agent(args),
        Command::Dev(args) => return Ok(orlop_roles::dev::run(&args, plugin::watch::start)),
        Command::Attach(command) => return Ok(attach::run(command)),
        Command::Check(args) => return check::run(&args),
        Command::Kubeconfig(args) => kubeconfig::run(&args),
        Command::Version(args) => version::run(&args),
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut help::command(), "orlop", &mut script);
            Ok(std::io::Write::write_all(&mut std::io::stdout(), &script)?)
        }
        Command::Man { directory } => Ok(clap_mangen::generate_to(help::command(), directory)?),
        Command::Dashboard(args) => dashboard::run(&args),
        Command::Doctor(args) => return doctor::run(&args),
        Command::Why(args) => why::run(&args),
        Command::Queue(command) => queue::run(&command),
        Command::Simulate(args) => simulate::run(&args),
        Command::Cluster(args) => cluster::run(&args),
        Command::Upgrade(args) => upgrade::run(&args),
        Command::Certs(args) => certs::run(args),
        Command::Backup(command) => backup::run(command),
        Command::Supervisor(args) => supervisor::run(*args),
        Command::Login(args) => login::run(&args),
        Command::Token(command) => token::run(command),
        Command::Master(command) => master::run(command),
        Command::Store(command) => store::run(command),
        Command::Image(command) => image::run(command),
        Command::Volume(command) => volume::run(&command),
        // Plugin commands have their own exit codes.
        Command::Plugin(command) => return Ok(plugin::run(command)),
        Command::DnsStandby => orlop_roles::run_dns_standby(),
        Command::CompilePlugin { cache } => {
            // A large module takes minutes, and the server may be stopped meanwhile.
            let _ = nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL);
            return Ok(orlop_plugin::compile_from_stdin(&cache));
        }
        Command::Stop(args) => stop::run(&args),
        Command::Rejoin(args) => rejoin::run(&args),
        Command::Reset(args) => reset::run(&args),
    }
    .map(|()| ExitCode::SUCCESS)
}

/// Runs a command's async work on the current thread.
fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    // Boxed, so that the runtime is not compiled again for each command.
    let work: LocalBoxFuture<'_, Result<T>> = Box::pin(work);
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work)
}
