//! Runs clippy as the compiler of the workspace's crates, so that one build serves the tests and the lints.
//!
//! `cargo clippy` does not reuse a build, and would compile the metadata of all dependencies again.

use crate::progress::HUGE_PAGES;
use crate::shell::{cargo, output, root};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::path::Path;
use std::process::Command;

/// Returns a cargo command that lints what it compiles. Cargo keeps the warnings, and repeats them in later builds.
pub(crate) fn cargo_with_clippy(args: &[&str]) -> Result<Command> {
    let sysroot = output(Command::new("rustc").args(["--print", "sysroot"]).current_dir(root()))?;
    let driver = Path::new(sysroot.trim()).join("bin/clippy-driver");
    ensure!(driver.is_file(), "{} is missing: `rustup component add clippy`", driver.display());

    // A variable would also apply to the packages that tests build.
    let script = root().join("host/xtask/clippy-wrapper");
    let wrapper = format!("--config=build.rustc-workspace-wrapper={:?}", script.display().to_string());
    let mut command = cargo();
    command.args(args).arg(wrapper).env("ORLOP_CLIPPY_DRIVER", driver).envs([HUGE_PAGES]);
    Ok(command)
}

/// Runs a `cargo build` from [`cargo_with_clippy`], and fails if it has warnings. Executables that are not up to date
/// are linted, but not built.
pub(crate) fn deny_warnings(build: &mut Command) -> Result<()> {
    build.env("ORLOP_LINT_ONLY", "1").args(["--quiet", "--keep-going", "--message-format=json"]);
    let result = build.output().context("cannot run cargo")?;

    let warnings = warnings(&String::from_utf8_lossy(&result.stdout));
    ensure!(warnings.is_empty(), "fix these warnings and errors:\n\n{}", warnings.concat());
    ensure!(result.status.success(), "cargo failed: {}", String::from_utf8_lossy(&result.stderr));
    Ok(())
}

/// Returns the text of each distinct warning or error in cargo's JSON output.
fn warnings(messages: &str) -> Vec<String> {
    let mut warnings: Vec<String> = messages
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter(|line| matches!(line["message"]["level"].as_str(), Some("warning" | "error")))
        .map(|line| line["message"]["rendered"].as_str().unwrap_or_default().to_owned())
        .collect();

    // A library and its unit tests report the same ones.
    warnings.sort();
    warnings.dedup();
    warnings
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_warning_is_reported_once() {
        let warning = r#"{"reason":"compiler-message","message":{"level":"warning","rendered":"unused"}}"#;
        let messages = [r#"{"reason":"compiler-artifact"}"#, warning, warning].join("\n");
        assert_eq!(super::warnings(&messages), ["unused"]);
    }
}
