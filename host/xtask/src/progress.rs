//! Build progress. Cargo's own progress bar does not work with several parallel invocations.

use crate::shell::{cargo, output};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Time between two lines.
const INTERVAL: Duration = Duration::from_secs(10);

/// Lets the compiler's allocator use huge pages, which saves about 5 % of its CPU time.
pub(crate) const HUGE_PAGES: (&str, &str) = ("MALLOC_CONF", "thp:always,metadata_thp:always");

/// Runs `cargo build` with `packages` (`-p …`, `--target …`) and `more`. See [`follow`].
pub(crate) fn build(what: &str, packages: &[String], more: &[&str]) -> Result<()> {
    follow(what, packages, cargo().arg("build").args(packages).args(more))
}

/// Runs a `cargo build`, and periodically prints how many of the crates that `packages` need are done.
pub(crate) fn follow(what: &str, packages: &[String], command: &mut Command) -> Result<()> {
    let tree = output(cargo().args(["tree", "--edges=normal,build", "--prefix=none"]).args(packages))?;
    let crates = tree.lines().filter(|line| !line.is_empty()).map(|line| line.trim_end_matches(" (*)"));
    let total = crates.collect::<BTreeSet<_>>().len();

    command.args(["--quiet", "--message-format=json-render-diagnostics"]).envs([HUGE_PAGES]);
    let mut child = command.stdout(Stdio::piped()).spawn().context("cannot run cargo")?;
    let (begun, mut said, mut done) = (Instant::now(), Instant::now(), BTreeSet::new());
    for line in BufReader::new(child.stdout.take().context("cannot read cargo's output")?).lines() {
        let message: Value = serde_json::from_str(&line?).unwrap_or_default();
        let is_crate =
            message["reason"] == "compiler-artifact" && message["target"]["kind"][0] != "custom-build";
        if is_crate && done.insert(message["package_id"].to_string()) && said.elapsed() >= INTERVAL {
            said = Instant::now();
            let (seconds, name) =
                (begun.elapsed().as_secs(), message["target"]["name"].as_str().unwrap_or_default());
            eprintln!(
                "    {:2}:{:02}  {what}: {} of {total} crates ({name})",
                seconds / 60,
                seconds % 60,
                done.len().min(total)
            );
        }
    }
    ensure!(child.wait()?.success(), "cannot build {what}");
    Ok(())
}
