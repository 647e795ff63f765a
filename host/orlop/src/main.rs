//! A Kubernetes-compatible cluster in one binary.
//!
//! This crate only wires: it parses the command line, opens what the parts need and joins them.
//! What decides is a WebAssembly plugin; what acts is one of the crates below.

mod address;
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
use clap::{CommandFactory, Parser};
use std::process::ExitCode;

/// The C library's allocator costs a third more CPU per write, and keeps what compilation needed for
/// a moment.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Few arenas, and memory that was not used for a second goes back.
#[expect(unsafe_code, reason = "the allocator reads a C string at this symbol, which nobody else defines")]
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_SETTINGS: &u8 =
    &c"narenas:4,background_thread:true,dirty_decay_ms:1000,muzzy_decay_ms:0".to_bytes_with_nul()[0];

fn main() -> ExitCode {
    let args = cli::Args::parse();
    match run(args) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: cli::Args) -> Result<ExitCode> {
    // The one TLS provider of the process; a second installation would be the same one.
    let _ = rustls::crypto::ring::default_provider().install_default();
    match args.command {
        cli::Command::Server(args) => roles::notes::server(args),
        cli::Command::Agent(args) => roles::notes::agent(&args),
        cli::Command::Check(args) => return Ok(cli::check::run(&args)),
        cli::Command::Kubeconfig(args) => cli::kubeconfig::run(&args),
        cli::Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut cli::Args::command(), "orlop", &mut script);
            Ok(std::io::Write::write_all(&mut std::io::stdout(), &script)?)
        }
        cli::Command::Man { directory } => Ok(clap_mangen::generate_to(cli::Args::command(), directory)?),
        cli::Command::Dashboard(args) => cli::dashboard::run(&args),
        cli::Command::Doctor(args) => return cli::doctor::run(&args),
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
        // Its exit codes say more than that it failed.
        cli::Command::Plugin(command) => return Ok(cli::plugin::run(command)),
        cli::Command::CompilePlugin { cache } => return Ok(orlop_plugin::compile_from_stdin(&cache)),
        cli::Command::Rejoin(args) => cli::rejoin::run(&args),
        cli::Command::Reset(args) => cli::reset::run(&args),
    }
    .map(|()| ExitCode::SUCCESS)
}
