//! Runs the benchmark on Orlop alone, at its smallest scale.

use anyhow::{Context, Result, ensure};
use std::path::PathBuf;
use std::process::Command;

fn artifact(variable: &str) -> Result<PathBuf> {
    std::env::var_os(variable).map(PathBuf::from).context("run this test with `cargo xtask test`")
}

fn check(workload: &str, row: &str) -> Result<()> {
    let logs = tempfile::tempdir()?;
    let mut command = Command::new(env!("CARGO_BIN_EXE_orlop-versus"));
    command.args(["versus", "--only=orlop", "--scale=1", "--workloads", workload]);
    command.arg("--binary").arg(artifact("ORLOP_BIN")?);
    command.arg("--plugin-cache").arg(artifact("ORLOP_PLUGINS")?.with_file_name("plugin-cache"));
    command.arg("--logs").arg(logs.path());

    let output = command.output()?;
    let errors = String::from_utf8(output.stderr)?;
    ensure!(output.status.success(), "{errors}\nthe logs are kept in {}", logs.keep().display());

    let table = String::from_utf8(output.stdout)?;
    ensure!(table.contains(row), "{table}");
    Ok(())
}

#[test]
fn versus_measures_pods() -> Result<()> {
    check("distinct", "| Distinct pods: bound per second |")
}

#[test]
fn versus_measures_general_work() -> Result<()> {
    check("general", "| Delete their namespace: CPU time, ms |")
}
