//! `github`: the steps that only the GitHub workflows need.

use crate::shell::{self, root, step};
use crate::tools::Tool;
use crate::{acceptance, prerequisites};
use anyhow::{Result, ensure};
use std::env;
use std::process::Command;

const ACTIONLINT: Tool = Tool::new("actionlint", "1.7.12");
const SHELLCHECK: Tool = Tool::new("shellcheck", "0.11.0");

/// Where `xtask.yml` mounts the runner's SDKs for other languages.
const UNUSED_SDKS: &str = "/unused-sdks";

#[derive(clap::Subcommand)]
pub(crate) enum Step {
    /// Free disk space and set up a job's container, on a GitHub-hosted runner
    Prepare,
    /// Print the parts of the acceptance tier as a step output, for a job matrix
    Parts,
}

pub(crate) fn run(step: Step) -> Result<()> {
    match step {
        Step::Prepare => prepare(),
        Step::Parts => {
            println!("parts={}", serde_json::to_string(&acceptance::parts()?)?);
            Ok(())
        }
    }
}

fn prepare() -> Result<()> {
    ensure!(
        env::var("RUNNER_ENVIRONMENT").is_ok_and(|kind| kind == "github-hosted"),
        "this command deletes preinstalled software, so it runs only on a GitHub-hosted runner"
    );

    step("freeing disk space");
    shell::run(Command::new("find").args([UNUSED_SDKS, "-mindepth", "2", "-delete"]))?;
    shell::run(Command::new("df").arg("-h").arg(root()))?;

    // The checkout's directory belongs to the runner's user, and the job runs as root.
    shell::run(shell::git().args(["config", "--system", "--add", "safe.directory"]).arg(root()))?;

    // The kernel does not load this module on demand.
    prerequisites::programs(&[("modprobe".to_owned(), "kmod".to_owned())])?;
    shell::run(Command::new("modprobe").arg("br_netfilter"))
}

/// Checks the workflows with actionlint, and their `run` steps with ShellCheck.
pub(crate) fn check_workflows() -> Result<()> {
    let mut actionlint = Command::new(ACTIONLINT.install()?);
    actionlint.current_dir(root()).arg("-shellcheck").arg(SHELLCHECK.install()?);

    step("checking the GitHub workflows");
    shell::run(&mut actionlint)
}
