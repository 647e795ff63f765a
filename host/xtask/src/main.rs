//! `cargo xtask`: the commands to build, run and test the project on a fresh Debian host.
//!
//! It has few dependencies, because it is compiled before everything else.
#![forbid(unsafe_code)]

mod acceptance;
mod api_support;
mod architecture;
mod artifacts;
mod bench;
mod bindings;
mod book;
mod cluster;
mod dashboard;
mod dependencies;
mod fuzz;
mod github;
mod golang;
mod image;
mod interpreters;
mod layers;
mod lints;
mod modules;
mod package;
mod pgo;
mod prerequisites;
mod progress;
mod publishing;
mod rego;
mod release;
mod releases;
mod scripts;
mod shell;
mod string_paths;
mod suite;
mod third_party;
mod tidy;
mod timings;
mod tools;

use anyhow::Result;
use clap::{Parser, Subcommand};
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Builds, runs and tests Orlop")]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Install prerequisites, start a cluster in the background and deploy an example
    ///
    /// Without options, this host is the only node. Otherwise each node runs in a network namespace of this host.
    Up {
        #[command(flatten)]
        size: cluster::Size,
        /// Build and run the optimized binary, which takes much longer, instead of the one that the tests run
        #[arg(long)]
        release: bool,
    },
    /// Stop the cluster that `up` started, and remove everything that it created
    Down,
    /// Install prerequisites, then run all checks and the main test tier
    Test {
        /// Compile without incremental caches, which is the default, even if CARGO_INCREMENTAL is set
        #[arg(long, hide = true, conflicts_with = "filter")]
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
    /// Check formatting, lints and the direction of dependencies, without changing anything
    Verify,
    /// Check the dependencies against the RustSec advisory database, which needs access to the internet
    Advisories,
    /// Format the code and apply the lints' suggestions
    Fix,
    /// Build the WebAssembly plugins, the shim and the test image into target/orlop/
    Plugins {
        /// Skip the test image, which needs busybox
        #[arg(long)]
        no_image: bool,
        /// Also compile the plugins to native code, which first builds the WebAssembly compiler
        #[arg(long)]
        precompile: bool,
    },
    /// Build the interpreters that packages embed, and print the variable with which `cargo build` embeds them
    ///
    /// Run `cargo xtask plugins --precompile` first.
    Interpreters,
    /// Build a Debian package, an RPM and a tarball
    Package(package::Args),
    /// Build the packages, container image, Helm chart, SBOM, notices and checksums into target/release-files/
    Release(release::Args),
    /// Build the Helm chart and its image from a binary, for the acceptance part `attach`
    #[command(hide = true)]
    TestChart { binary: PathBuf, out: PathBuf },
    /// Build an earlier release from git without optimization, and print the path of its binary
    PreviousRelease {
        /// The release's commit
        #[arg(default_value = releases::PREVIOUS)]
        commit: String,
    },
    /// Regenerate the SDK's bindings after a change in wit/
    Bindings,
    /// Build the dashboard after a change in host/ops/dashboard/web or host/api/responses
    Dashboard,
    /// Regenerate the generated pages in docs/reference after a change to the API or the command line
    ApiSupport,
    /// Build the manual into a searchable site in target/book/site, and check its links
    Book,
    /// Run a step of the GitHub workflows
    #[command(subcommand)]
    Github(github::Step),
    /// Run the benchmarks against a release build and print the results
    Bench(bench::Args),
}

fn main() -> ExitCode {
    match tools::extend_path().and_then(|()| run(Args::parse().command)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("\nerror: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> Result<()> {
    match command {
        Command::Up { size, release: true } => cluster::up(size, artifacts::Profile::Release),
        Command::Up { size, release: false } => cluster::up(size, artifacts::Profile::Dev),
        Command::Down => cluster::down(),
        Command::Test { once: true, .. } => suite::test_once(),
        Command::Test { filter, .. } => timings::reported(|| suite::test(&filter)),
        Command::Acceptance { list: true, .. } => acceptance::list(),
        Command::Acceptance { part, filter, .. } => timings::reported(|| acceptance::run(part, &filter)),
        Command::Verify => suite::verify(),
        Command::Advisories => dependencies::check_advisories(),
        Command::Fix => suite::fix(),
        Command::Interpreters => {
            let interpreters = interpreters::Interpreters::build()?;
            interpreters.precompile(architecture::Architecture::HOST, &shell::target().join("debug"))?;

            let (name, directory) = interpreters.variable();
            println!("{name}={}", directory.display());
            Ok(())
        }
        Command::Package(args) => package::make(args),
        Command::Release(args) => release::make(&args),
        Command::TestChart { binary, out } => release::make_test_chart(&binary, &out),
        Command::Plugins { no_image, precompile } => {
            prerequisites::wasm_target()?;
            if no_image { artifacts::embedded_files() } else { artifacts::embedded() }?;
            if precompile {
                artifacts::precompile_with(shell::cargo().args(["build", "--package=orlop-plugin"]))?;
            }
            Ok(())
        }
        Command::PreviousRelease { commit } => {
            println!("{}", releases::build(&commit)?.display());
            Ok(())
        }
        Command::Bindings => bindings::write(),
        Command::Dashboard => dashboard::write(),
        Command::ApiSupport => api_support::write(),
        Command::Book => book::build(),
        Command::Github(step) => github::run(step),
        Command::Bench(args) => bench::run(args),
    }
}
