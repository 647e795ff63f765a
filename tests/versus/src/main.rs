//! Runs the same workloads on Orlop and Kubernetes in turns, and prints a Markdown table. Run by
//! `cargo xtask bench versus`, `start`, `rego`, `attach` and `many-policies`.
//!
//! Invariant: `workloads` does not know which system it measures.
#![forbid(unsafe_code)]

mod attach;
mod client;
mod cluster;
mod extensions;
mod host;
mod kubernetes;
mod limit;
mod many_policies;
mod objects;
mod options;
mod orlop;
mod process;
mod rego;
mod report;
mod start;
mod wait;
mod workloads;

use anyhow::{Context, Result, bail, ensure};
use clap::{Parser, ValueEnum};
use cluster::Cluster;
use extensions::Extension;
use options::{Options, System, Workload};
use report::Report;
use std::path::PathBuf;
use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};
use workloads::Size;

#[derive(Parser)]
enum Benchmark {
    /// Measure workloads on running clusters
    Versus(Args),
    /// Measure the start of new clusters
    Start(start::Args),
    /// Measure the latency of a Rego policy as a plugin and as a webhook
    Rego(rego::Args),
    /// Measure kube-scheduler and `orlop attach` on the same API server
    Attach(attach::Args),
    /// Measure the cost of creating pods under many small policies
    ManyPolicies(many_policies::Args),
}

#[derive(clap::Args)]
struct Args {
    #[command(flatten)]
    options: Options,
    /// The Orlop binary
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Cache directory for Orlop's compiled plugins
    #[arg(long, value_name = "DIR")]
    plugin_cache: PathBuf,
    /// Directory for the logs of each system's latest cluster
    #[arg(long, value_name = "DIR")]
    logs: PathBuf,
}

// Everything runs on one thread, because a network namespace is entered by a thread.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let benchmark = Benchmark::parse();

    // A signal cancels the run, whose destructors remove the cluster. The handlers are installed first.
    let result = tokio::select! {
        biased;
        result = interruption() => result,
        result = run(&benchmark) => result,
    };

    if let Err(error) = result {
        eprintln!("\nerror: {error:#}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn interruption() -> Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;

    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        _ = hangup.recv() => {}
    }
    bail!("interrupted")
}

async fn run(benchmark: &Benchmark) -> Result<()> {
    ensure!(
        nix::unistd::geteuid().is_root(),
        "the benchmark creates network namespaces, which requires root"
    );
    match benchmark {
        Benchmark::Versus(args) => run_workloads(args).await,
        Benchmark::Start(args) => start::run(args).await,
        Benchmark::Rego(args) => rego::run(args).await,
        Benchmark::Attach(args) => attach::run(args).await,
        Benchmark::ManyPolicies(args) => many_policies::run(args).await,
    }
}

async fn run_workloads(args: &Args) -> Result<()> {
    let options = &args.options;
    options.validate()?;

    let mut systems = System::value_variants().to_vec();
    systems.retain(|system| options.measures(*system));
    let mut workloads = Workload::value_variants().to_vec();
    workloads.retain(|workload| options.workloads.contains(workload));
    let size = Size::scaled(options.scale);
    let versions = systems.iter().map(|system| version(args, *system)).collect::<Result<Vec<_>>>()?;
    let machine = host::describe()?;

    let projects = tempfile::tempdir()?;
    if options.measures(System::Orlop) {
        let extensions = workloads.iter().filter_map(|workload| Extension::of(*workload));
        for extension in extensions.filter(|_| options.module.is_none()) {
            extension.build(&location(args, System::Orlop)?, projects.path())?;
        }

        eprintln!("starting Orlop once, so that its plugins are compiled");
        drop(start(args, System::Orlop).await?);
    }

    let mut report = Report::default();
    for round in 1..=options.rounds {
        for &workload in &workloads {
            for &system in &systems {
                eprintln!("round {round} of {}: {workload:?} on {system:?}", options.rounds);
                let mut cluster = start(args, system).await?;
                let location = location(args, system)?;
                match Extension::of(workload) {
                    Some(extension) if system == System::Orlop => {
                        let module =
                            options.module.clone().unwrap_or_else(|| extension.module(projects.path()));
                        extension.add_to_orlop(&cluster, &location, &module).await?;
                    }
                    Some(extension) => extension.add_to_kubernetes(&mut cluster, &location).await?,
                    None => {}
                }

                let samples = cluster.host.supervise(workloads::run(&cluster, workload, size)).await?;

                for sample in samples {
                    eprintln!("    {sample}");
                    report.add(system, sample);
                }
            }
        }
    }

    println!("- Machine: {machine}");
    println!("- Versions: {}", versions.join("; "));
    println!("- Size: {size}");
    println!("- Rounds: {}", options.rounds);
    println!("\n{}", report.table());
    Ok(())
}

fn version(args: &Args, system: System) -> Result<String> {
    match system {
        System::Orlop => orlop::version(&location(args, system)?),
        System::Kubernetes => kubernetes::version(&location(args, system)?),
    }
}

async fn start(args: &Args, system: System) -> Result<Cluster> {
    let location = location(args, system)?;
    let host = host::Host::new(&args.logs)?;
    match system {
        System::Orlop => orlop::start(host, &location, &std::path::absolute(&args.plugin_cache)?).await,
        System::Kubernetes => kubernetes::start(host, &location).await,
    }
}

/// Orlop's binary, or the directory of Kubernetes' binaries.
fn location(args: &Args, system: System) -> Result<PathBuf> {
    match system {
        System::Orlop => Ok(std::path::absolute(args.binary.as_ref().context("--binary is required")?)?),
        System::Kubernetes => args.options.kubernetes.clone().context("--kubernetes is required"),
    }
}
