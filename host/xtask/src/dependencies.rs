//! Checks dependencies against `deny.toml` with cargo-deny.

use crate::shell::{output, root, run, step, which};
use crate::tools::Tool;
use anyhow::{Context, Result};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The release of cargo-deny that is installed if there is none.
const CARGO_DENY: Tool = Tool::new("cargo-deny", "0.19.0");
/// Seconds that the download of the advisory database may take.
const FETCH_TIMEOUT: &str = "60";

/// Checks licences, duplicate versions and sources. The result depends only on the commit.
pub(crate) fn check() -> Result<()> {
    let program = cargo_deny()?;
    step("checking the dependencies");
    deny(&program, vec!["licenses", "bans", "sources"])
}

/// Checks advisories, and fails if their database cannot be reached.
pub(crate) fn check_advisories() -> Result<()> {
    let program = cargo_deny()?;
    step("checking the dependencies for security advisories");
    fetch_advisories(&program).context(
        "cannot download the RustSec advisory database; `cargo xtask release --skip-advisories` omits this check",
    )?;
    deny(&program, vec!["advisories"])
}

fn fetch_advisories(program: &Path) -> Result<()> {
    let mut command = Command::new("timeout");
    output(command.arg(FETCH_TIMEOUT).arg(program).args(["fetch", "db"]).current_dir(root())).map(drop)
}

fn deny(program: &Path, mut checks: Vec<&str>) -> Result<()> {
    run(Command::new(program).args(["--workspace", "--locked", "check"]).args(&checks).current_dir(root()))?;

    // The Rego interpreter has its own workspace because it needs a banned feature. It uses only some of the licences.
    checks.retain(|check| *check != "bans");
    let args = [
        crate::rego::WORKSPACE,
        "--locked",
        "check",
        "--config=deny.toml",
        "--allow=license-not-encountered",
    ];
    run(Command::new(program).args(args).args(checks).current_dir(root()))
}

fn cargo_deny() -> Result<PathBuf> {
    which("cargo-deny").map_or_else(|| CARGO_DENY.install_or_compile(), Ok)
}
