//! A Kubernetes-compatible cluster in one binary.
//!
//! This crate only parses the command line, opens the resources that the components need, and connects them.
//! WebAssembly plugins make the decisions, and the other crates carry them out.

mod address;
mod allocator;
mod cidrs;
mod cli;
mod codes;
mod directories;
mod driver;
mod embedded;
mod image_service;
mod rejoin;
mod requirements;
mod roles;

use anyhow::Result;
use std::process::ExitCode;

fn main() -> ExitCode {
    match cli::help::parse().map_err(anyhow::Error::from).and_then(run) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: cli::Args) -> Result<ExitCode> {
    // This fails only if the same provider is already installed.
    let _ = orlop_pki::crypto_provider().install_default();
    match args.command {
        cli::Command::Server(args) if args.node.dry_run => roles::master::dry_run(*args),
        cli::Command::Agent(args) if args.node.dry_run => roles::agent::dry_run(&args),
        cli::Command::Server(args) => roles::notes::server(args),
        cli::Command::Agent(args) => roles::notes::agent(&args),
        cli::Command::Dev(args) => return Ok(roles::dev::run(&args)),
        cli::Command::Attach(command) => return Ok(cli::attach::run(command)),
        cli::Command::Check(args) => return Ok(cli::check::run(&args)),
        cli::Command::Kubeconfig(args) => cli::kubeconfig::run(&args),
        cli::Command::Version(args) => cli::version::run(&args),
        cli::Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut cli::help::command(), "orlop", &mut script);
            Ok(std::io::Write::write_all(&mut std::io::stdout(), &script)?)
        }
        cli::Command::Man { directory } => Ok(clap_mangen::generate_to(cli::help::command(), directory)?),
        cli::Command::Dashboard(args) => cli::dashboard::run(&args),
        cli::Command::Doctor(args) => return cli::doctor::run(&args),
        cli::Command::Why(args) => cli::why::run(&args),
        cli::Command::Queue(command) => cli::queue::run(&command),
        cli::Command::Simulate(args) => cli::simulate::run(&args),
        cli::Command::Cluster(args) => cli::cluster::run(&args),
        cli::Command::Upgrade(args) => cli::upgrade::run(&args),
        cli::Command::Certs(args) => cli::certs::run(args),
        cli::Command::Backup(command) => cli::backup::run(command),
        cli::Command::Supervisor(args) => cli::supervisor::run(*args),
        cli::Command::Login(args) => cli::login::run(&args),
        cli::Command::Token(command) => cli::token::run(command),
        cli::Command::Master(command) => cli::master::run(command),
        cli::Command::Store(command) => cli::store::run(command),
        cli::Command::Image(command) => cli::image::run(command),
        // Plugin commands have their own exit codes.
        cli::Command::Plugin(command) => return Ok(cli::plugin::run(command)),
        cli::Command::CompilePlugin { cache } => {
            // A large module takes minutes, and the server may be stopped meanwhile.
            let _ = nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL);
            return Ok(orlop_plugin::compile_from_stdin(&cache));
        }
        cli::Command::Rejoin(args) => cli::rejoin::run(&args),
        cli::Command::Reset(args) => cli::reset::run(&args),
    }
    .map(|()| ExitCode::SUCCESS)
}
