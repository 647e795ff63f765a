//! `bench`: the benchmarks in `tests/bench`, and the comparison with Kubernetes.

pub(crate) mod versus;

use crate::artifacts::{self, Profile};
use crate::prerequisites;
use crate::shell::{self, cargo, root};
use anyhow::{Result, ensure};
use clap::builder::PossibleValuesParser;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The bench targets of `orlop-tests`.
const TARGETS: &[&str] =
    &["cluster", "machines", "network", "policies", "services", "size", "store", "traffic"];
/// The names that select benchmarks within those targets.
const NAMES: &[&str] = &[
    "pods", "memory", "reloads", "handlers", "machines", "network", "policies", "services", "size", "store",
    "large", "traffic",
];
/// The scheduler's benchmark, and its parts.
const SCHEDULER_NAMES: &[&str] = &["scheduler", "plugins", "class", "pod", "engine", "footprint"];

#[derive(clap::Args)]
pub(crate) struct Args {
    /// Measure this binary, such as a package's. Benchmarks that do not start a server still use a release build
    #[arg(long, value_name = "FILE", global = true, value_parser = existing_file)]
    binary: Option<PathBuf>,
    /// Names of the benchmarks to run; all of these by default
    #[arg(value_parser = PossibleValuesParser::new([NAMES, SCHEDULER_NAMES].concat()))]
    names: Vec<String>,
    #[command(subcommand)]
    comparison: Option<Comparison>,
}

#[derive(clap::Subcommand)]
enum Comparison {
    /// Run the same workloads on Orlop and Kubernetes in turns, and print a Markdown table
    Versus(versus::Options),
    /// Start new clusters of Orlop and Kubernetes in turns, and measure them until their first pods are ready
    Start(versus::StartOptions),
    /// Measure the latency that a Rego policy adds to a request, as a plugin and as a webhook in OPA
    Rego(versus::RegoOptions),
    /// Run kube-scheduler and `orlop attach` in turns on the same kube-apiserver
    Attach(versus::AttachOptions),
    /// Create pods under many small policies on Orlop and Kubernetes, and measure CPU time and memory
    ManyPolicies(versus::ManyPoliciesOptions),
}

fn existing_file(text: &str) -> Result<PathBuf> {
    let path = Path::new(text).canonicalize()?;
    ensure!(path.is_file(), "not a file");
    Ok(path)
}

pub(crate) fn run(args: Args) -> Result<()> {
    let Args { binary, names, comparison } = args;
    if let Some(comparison) = comparison {
        ensure!(
            names.is_empty(),
            "`versus`, `start`, `rego`, `attach` and `many-policies` cannot be combined with other benchmarks"
        );
        return match comparison {
            Comparison::Versus(options) => versus::run(binary, &options),
            Comparison::Start(options) => versus::run_start(binary, options),
            Comparison::Rego(options) => versus::run_rego(binary, &options),
            Comparison::Attach(options) => versus::run_attach(binary, options),
            Comparison::ManyPolicies(options) => versus::run_many_policies(binary, &options),
        };
    }

    prerequisites::packages_to_bench()?;
    prerequisites::wasm_target()?;
    if binary.is_some() { artifacts::embedded() } else { artifacts::build(Profile::Release) }?;
    let selects =
        |known: &[&str]| names.is_empty() || names.iter().any(|name| known.contains(&name.as_str()));

    if selects(NAMES) {
        let mut command = cargo();
        command.args(["bench", "--package=orlop-tests"]);
        command.args(TARGETS.iter().map(|name| format!("--bench={name}")));
        command.arg("--").args(&names);
        command.env("ORLOP_BIN", binary.unwrap_or_else(|| artifacts::binary(Profile::Release)));
        command.env("ORLOP_TEST_IMAGE", artifacts::image_file());
        shell::run(&mut command)?;
    }

    if selects(SCHEDULER_NAMES) {
        // This benchmark is an example of the binary's package, because it includes the binary's adapter.
        shell::run(cargo().args(["build", "--release", "--workspace", "--example", "scheduler_bench"]))?;
        shell::run(Command::new(artifacts::example("scheduler_bench")).current_dir(root()).args(&names))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    fn is_accepted(line: &str) -> bool {
        crate::Args::try_parse_from(["xtask", "bench"].into_iter().chain(line.split_whitespace())).is_ok()
    }

    #[test]
    fn bad_options_are_rejected_before_any_build() {
        for line in [
            "",
            "store engine",
            "attach --scale 5 --rounds 2",
            "start --binary /bin/sh --rounds 3",
            "many-policies --policies 5 --variants own-image,go --only-orlop",
            "--binary /bin/sh versus",
            "versus --binary /bin/sh --workloads spread,general",
        ] {
            assert!(is_accepted(line), "{line}");
        }
        for line in [
            "vs",
            "start --scale 5",
            "store --rounds 2",
            "--binary /",
            "many-policies --policies 0",
            "versus --rounds 0",
            "versus --scale 101",
            "versus --workloads none",
            "versus --kubernetes /",
        ] {
            assert!(!is_accepted(line), "{line}");
        }
    }
}
