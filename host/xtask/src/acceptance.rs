//! `acceptance`: the slow test tier. Its parts are the modules of `tests/acceptance/tests`, the comparison with a
//! kubelet, fuzzing, publishing, the slowest end-to-end tests, and the long forms of three others.

use crate::shell::{self, root, step};
use crate::{artifacts, fuzz, prerequisites, publishing, releases, suite};
use anyhow::{Result, ensure};
use std::fs;

const CLUSTER: &str = "cluster";
const DIFFERENTIAL: &str = "differential";
const FLEET: &str = "fleet";
const FUZZ: &str = "fuzz";
const GROWTH: &str = "growth";
const NODE: &str = "node";
const PACKAGE: &str = "package";
const PUBLISHING: &str = "publishing";
const QUEUE: &str = "queue";
const SIMULATION: &str = "simulation";
const SLOW: &str = "slow";
/// Parts whose tests are light enough to run side by side.
const PARALLEL: [&str; 3] = [FLEET, "languages", SLOW];

pub(crate) fn parts() -> Result<Vec<String>> {
    let mut parts =
        [CLUSTER, FUZZ, GROWTH, NODE, PUBLISHING, QUEUE, SIMULATION, SLOW].map(String::from).to_vec();
    for entry in fs::read_dir(root().join("tests/acceptance/tests"))? {
        let file = entry?.file_name().to_string_lossy().into_owned();
        parts.extend(file.strip_suffix(".rs").filter(|name| *name != "main").map(str::to_owned));
    }
    parts.sort();
    Ok(parts)
}

pub(crate) fn list() -> Result<()> {
    println!("{}", parts()?.join("\n"));
    Ok(())
}

/// Runs one part, or all of them. A part that fails does not stop the others.
pub(crate) fn run(part: Option<String>, filter: &[String]) -> Result<()> {
    let mut parts = parts()?;
    if let Some(part) = part {
        ensure!(parts.contains(&part), "unknown part `{part}`; choose one of: {}", parts.join(", "));
        parts = vec![part];
    }
    if parts != [PUBLISHING] {
        suite::prepare()?;
        prerequisites::packages_to_accept()?;
    }
    let mut failed = Vec::new();
    for part in parts {
        step(&format!("acceptance: {part}"));
        if part == "arm64" {
            shell::run(shell::cargo().args(["xtask", "package", "--arch=arm64"]))?;
        }
        let result = match part.as_str() {
            FUZZ => fuzz::run_targets(filter),
            PUBLISHING => publishing::check(),
            _ => run_tests(&part, filter),
        };
        if let Err(error) = result {
            eprintln!("{error:#}");
            failed.push(part);
        }
    }
    ensure!(failed.is_empty(), "these parts failed: {}", failed.join(", "));
    Ok(())
}

fn run_tests(part: &str, filter: &[String]) -> Result<()> {
    let threads = if PARALLEL.contains(&part) { suite::processors() } else { 1 };
    let mut runner = suite::runner("acceptance", threads)?;
    if part == FLEET {
        runner.env("ORLOP_PREVIOUS_BIN", releases::build(releases::PREVIOUS)?);
    } else if part == PACKAGE {
        runner.env("ORLOP_BIN", artifacts::dev_with_interpreters()?);
    }

    if part == SIMULATION {
        runner.args(["--lib", "simulation::schedules"]).env("ORLOP_SCHEDULES", "5000");
    } else if part == GROWTH {
        runner.args(["--test", "e2e", "growth::"]).env("ORLOP_GROW", "");
    } else if part == QUEUE {
        runner.args(["--test", "e2e", "batch::seeded::"]).env("ORLOP_QUEUE_SEEDS", "0..64");
    } else if part == CLUSTER {
        runner.args(["--test", "e2e", "machines::seeded::"]).env("ORLOP_CLUSTER_SEEDS", "0..50");
    } else if part == SLOW {
        runner.args(["--test", "e2e", "--ignore-default-filter", "--filterset", "not default()"]);
    } else {
        let tests = match part {
            NODE => "test(/^differential::node::/)".to_owned(),
            DIFFERENTIAL => "test(/^differential::/) - test(/^differential::node::/)".to_owned(),
            _ => format!("test(/^{part}::/)"),
        };
        runner.args(["--test", "acceptance", "--filterset", &tests]);
    }
    shell::run(runner.args(filter))
}
