//! `cargo xtask`: every command that the project needs, on a fresh Debian machine.
//!
//! Light on dependencies, because it is compiled before anything else is.
#![forbid(unsafe_code)]

mod acceptance;
mod api_support;
mod artifacts;
mod bindings;
mod cluster;
mod dashboard;
mod dependencies;
mod image;
mod layers;
mod lints;
mod package;
mod prerequisites;
mod progress;
mod shell;
mod suite;
mod tidy;
mod timings;

use anyhow::Result;
use clap::{Parser, Subcommand};
use std::process::ExitCode;

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Builds, runs and tests Orlop")]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Set up this machine, start a cluster in the background and run an example on it
    ///
    /// Without options this machine is its only node. Otherwise each node is a network namespace of this machine.
    Up {
        #[command(flatten)]
        size: cluster::Size,
    },
    /// Stop the cluster of `up` and remove everything that it made
    Down,
    /// Set up this machine, then run every check and the main tier of tests
    Test {
        /// All of it, by the shortest way for a machine that will not build this again, such as one of a CI
        #[arg(long, conflicts_with = "filter")]
        once: bool,
        /// Passed on to the test runner, such as the name of a test
        filter: Vec<String>,
    },
    /// Run the slow tests: third-party software, booted guests, the comparison with kube-apiserver, long simulations
    Acceptance {
        /// Print the names of the parts
        #[arg(long, conflicts_with = "part")]
        list: bool,
        /// The part to run; all of them by default
        part: Option<String>,
        /// Passed on to the test runner, such as the name of a test
        filter: Vec<String>,
    },
    /// Check formatting, lints and the rules of the tree; writes nothing
    Verify,
    /// Format the code and apply the lints' suggestions
    Fix,
    /// Build the WebAssembly plugins, the pod supervisor and the test image into target/orlop/
    Plugins {
        /// Without the image, which takes busybox
        #[arg(long)]
        no_image: bool,
    },
    /// Make a Debian package and a tarball
    Package(package::Args),
    /// Write the SDK's bindings, after a change in wit/
    Bindings,
    /// Build the pages of the dashboard, after a change in host/ops/dashboard/web
    Dashboard,
    /// Write docs/reference/api-support.md, after a change of what the API serves
    ApiSupport,
    /// Run the benchmarks against a release build and print their figures
    Bench {
        /// Names of benchmarks; all of them where none is given
        names: Vec<String>,
    },
}

fn main() -> ExitCode {
    match run(Args::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("\nerror: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> Result<()> {
    match command {
        Command::Up { size } => cluster::up(size),
        Command::Down => cluster::down(),
        Command::Test { once: true, .. } => timings::reported(suite::test_once),
        Command::Test { filter, .. } => timings::reported(|| suite::test(&filter)),
        Command::Acceptance { list: true, .. } => acceptance::list(),
        Command::Acceptance { part, filter, .. } => timings::reported(|| acceptance::run(part, &filter)),
        Command::Verify => suite::verify(),
        Command::Fix => suite::fix(),
        Command::Package(args) => package::make(args),
        Command::Plugins { no_image } => {
            prerequisites::wasm_target()?;
            if no_image { artifacts::carried() } else { artifacts::embedded() }
        }
        Command::Bindings => bindings::write(),
        Command::Dashboard => dashboard::write(),
        Command::ApiSupport => api_support::write(),
        Command::Bench { names } => suite::bench(&names),
    }
}
