//! `bench versus` and `bench start`: install Kubernetes, build Orlop and the generator in `tests/versus`, and run that.

#[path = "../../../../tests/versus/src/options.rs"]
mod options;

use crate::artifacts::{self, Profile};
use crate::shell::{self, step, target, which};
use crate::tools::Tool;
use crate::{prerequisites, progress};
use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use options::System;
pub(crate) use options::{AttachOptions, ManyPoliciesOptions, Options, RegoOptions, StartOptions};
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The version that the acceptance tier compares with.
const KUBERNETES: &str = "1.34";
const OPA: Tool = Tool::new("opa", "1.17.0");

pub(crate) fn run(binary: Option<PathBuf>, options: &Options) -> Result<()> {
    ensure!(binary.is_none() || options.measures(System::Orlop), "--binary conflicts with --only kubernetes");
    ensure!(
        options.kubernetes.is_none() || options.measures(System::Kubernetes),
        "--kubernetes conflicts with --only orlop"
    );
    options.validate()?;
    ensure_root()?;

    let mut command = generator(Profile::Release, &artifacts::plugin_cache());
    command.args(flags(options));
    if options.measures(System::Kubernetes) {
        command.arg("--kubernetes").arg(options.kubernetes.clone().map_or_else(install_kubernetes, Ok)?);
    }

    prerequisites::packages_to_run()?;
    if options.measures(System::Orlop) {
        command.arg("--binary").arg(binary.map_or_else(build_orlop, Ok)?);
    }
    build_and_exec(command)
}

pub(crate) fn run_start(binary: Option<PathBuf>, options: StartOptions) -> Result<()> {
    let StartOptions { rounds, plugin_cache, kubernetes } = options;
    ensure_root()?;

    let mut command = benchmark(Profile::Release, "start");
    command.arg(format!("--rounds={rounds}"));
    command.arg("--kubernetes").arg(kubernetes.map_or_else(install_kubernetes, Ok)?);
    if let Some(directory) = plugin_cache {
        command.arg("--plugin-cache").arg(directory);
    }

    prerequisites::packages_to_run()?;
    command.arg("--binary").arg(binary.map_or_else(build_orlop, Ok)?);
    artifacts::test_image()?;
    command.arg("--image").arg(artifacts::image_file());
    build_and_exec(command)
}

pub(crate) fn run_rego(binary: Option<PathBuf>, options: &RegoOptions) -> Result<()> {
    ensure_root()?;

    let mut command = benchmark(Profile::Release, "rego");
    command.args([format!("--rounds={}", options.rounds), format!("--pods={}", options.pods)]);
    command.arg("--opa").arg(OPA.install()?);
    command.arg("--plugin-cache").arg(artifacts::plugin_cache());

    prerequisites::packages_to_run()?;
    command.arg("--binary").arg(binary.map_or_else(build_orlop, Ok)?);
    build_and_exec(command)
}

pub(crate) fn run_attach(binary: Option<PathBuf>, options: AttachOptions) -> Result<()> {
    let AttachOptions { rounds, scale, kubernetes } = options;
    ensure_root()?;

    let mut command = benchmark(Profile::Release, "attach");
    command.args([format!("--rounds={rounds}"), format!("--scale={scale}")]);
    command.arg("--kubernetes").arg(kubernetes.map_or_else(install_kubernetes, Ok)?);

    prerequisites::packages_to_run()?;
    command.arg("--binary").arg(binary.map_or_else(build_orlop, Ok)?);
    build_and_exec(command)
}

pub(crate) fn run_many_policies(binary: Option<PathBuf>, options: &ManyPoliciesOptions) -> Result<()> {
    let ManyPoliciesOptions { variants, policies, pods, only_orlop: _, kubernetes } = options;
    ensure_root()?;

    let mut command = benchmark(Profile::Release, "many-policies");
    let names = variants.iter().filter_map(ValueEnum::to_possible_value);
    command.args(names.map(|variant| format!("--variants={}", variant.get_name())));
    command.args([format!("--policies={policies}"), format!("--pods={pods}")]);
    command.arg("--plugin-cache").arg(artifacts::plugin_cache());

    if variants.iter().any(|variant| options.measures_kubernetes(*variant)) {
        command.arg("--kubernetes").arg(kubernetes.clone().map_or_else(install_kubernetes, Ok)?);
    } else {
        command.arg("--only-orlop");
    }

    prerequisites::packages_to_run()?;
    command.arg("--binary").arg(binary.map_or_else(build_orlop, Ok)?);
    build_and_exec(command)
}

fn ensure_root() -> Result<()> {
    ensure!(
        prerequisites::is_root()?,
        "the benchmark creates network namespaces, which requires root; run it with sudo -E"
    );
    Ok(())
}

fn build_and_exec(mut command: Command) -> Result<()> {
    step("building the load generator");
    // With the packages of the release selected, the dependencies have the same features and are not compiled again.
    let mut packages = artifacts::release_packages()?;
    packages.push("--package=orlop-versus".to_owned());
    progress::build("the load generator", &packages, &["--release", "--bin=orlop-versus"])?;

    // The generator replaces this process, so that the prompt returns after Ctrl-C only when it has cleaned up.
    step("running the benchmark");
    Err(command.exec()).context("cannot run the load generator")
}

/// The command of a load generator that was built with `profile`.
pub(crate) fn generator(profile: Profile, plugin_cache: &Path) -> Command {
    let mut command = benchmark(profile, "versus");
    command.arg("--plugin-cache").arg(plugin_cache);
    command
}

fn benchmark(profile: Profile, name: &str) -> Command {
    let mut command = Command::new(artifacts::binary(profile).with_file_name("orlop-versus"));
    command.arg(name).arg("--logs").arg(target().join("versus/logs"));
    command
}

fn flags(options: &Options) -> Vec<String> {
    let Options { workloads, rounds, scale, module, only, kubernetes: _ } = options;
    let workloads = workloads.iter().filter_map(ValueEnum::to_possible_value);
    let only = only.and_then(|system| system.to_possible_value());

    let mut flags = vec![format!("--rounds={rounds}"), format!("--scale={scale}")];
    flags.extend(workloads.map(|workload| format!("--workloads={}", workload.get_name())));
    flags.extend(module.iter().map(|module| format!("--module={}", module.display())));
    flags.extend(only.map(|system| format!("--only={}", system.get_name())));
    flags
}

fn build_orlop() -> Result<PathBuf> {
    prerequisites::wasm_target()?;
    artifacts::build(Profile::Release)?;
    Ok(artifacts::binary(Profile::Release))
}

/// Returns the directory of the binaries.
fn install_kubernetes() -> Result<PathBuf> {
    let prefix = std::path::absolute(target().join(format!("versus/kubernetes-{KUBERNETES}")))?;
    let complete = prefix.join("complete");
    if complete.exists() {
        return Ok(prefix.join("bin"));
    }

    let micromamba = which("micromamba").context(
        "installing Kubernetes from conda-forge needs micromamba on the PATH. Install it, or pass --kubernetes DIR \
         with a directory that contains etcd, kube-apiserver, kube-controller-manager and kube-scheduler",
    )?;
    step(&format!("installing Kubernetes {KUBERNETES} from conda-forge"));
    if prefix.exists() {
        fs::remove_dir_all(&prefix).with_context(|| format!("cannot remove {}", prefix.display()))?;
    }

    let mut command = Command::new(micromamba);
    command.args(["create", "--quiet", "--yes", "--override-channels", "--channel=conda-forge", "--prefix"]);
    shell::output(command.arg(&prefix).args([&format!("kubernetes-server={KUBERNETES}"), "etcd"]))?;
    fs::write(complete, "")?;
    Ok(prefix.join("bin"))
}
