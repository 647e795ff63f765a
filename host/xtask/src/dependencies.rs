//! Checks dependencies against `deny.toml` with cargo-deny.

use crate::shell::{cargo, output, root, run, step, target, which};
use anyhow::Result;
use std::path::PathBuf;
use std::process::Command;

/// The release of cargo-deny that is installed if there is none.
const VERSION: &str = "0.19.0";
/// Seconds that the download of the advisory database may take.
const FETCH_TIMEOUT: &str = "60";

/// Checks licences, duplicate versions and sources, and advisories if their database can be reached.
pub(crate) fn check() -> Result<()> {
    let program = cargo_deny()?;
    step("checking the dependencies");
    let mut checks = vec!["licenses", "bans", "sources"];
    match output(
        Command::new("timeout").arg(FETCH_TIMEOUT).arg(&program).args(["fetch", "db"]).current_dir(root()),
    ) {
        Ok(_) => checks.push("advisories"),
        Err(_) => eprintln!(
            "warning: the RustSec advisory database is not reachable, so advisories were not checked"
        ),
    }
    run(Command::new(program).args(["--workspace", "--locked", "check"]).args(checks).current_dir(root()))
}

/// Debian has no package of it. conda-forge's build saves several minutes of compiling.
fn cargo_deny() -> Result<PathBuf> {
    let prefix = target().join("cargo-deny");
    let installed = prefix.join("bin/cargo-deny");
    if let Some(program) = which("cargo-deny").or_else(|| installed.is_file().then(|| installed.clone())) {
        return Ok(program);
    }
    step("installing cargo-deny");
    let from_conda = which("micromamba").is_some_and(|micromamba| {
        let package = format!("cargo-deny={VERSION}");
        run(Command::new(micromamba)
            .args(["create", "-yq", "-c", "conda-forge", &package, "-p"])
            .arg(&prefix))
        .is_ok()
    });
    if !from_conda {
        run(cargo()
            .args(["install", "--locked", "cargo-deny", "--version", VERSION, "--root"])
            .arg(&prefix))?;
    }
    Ok(installed)
}
