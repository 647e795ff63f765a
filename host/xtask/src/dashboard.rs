//! Builds the dashboard. The output is committed, so that building Orlop does not need Node.js. A test checks that it
//! matches the sources.

use crate::shell::{cargo, root, run, step, which};
use anyhow::{Result, ensure};
use std::process::Command;

/// Generates the types of the responses, formats and checks `host/ops/dashboard/web`, and regenerates
/// `host/ops/dashboard/dist`.
pub(crate) fn write() -> Result<()> {
    ensure!(
        which("node").and(which("npm")).is_some(),
        "building the dashboard requires Node.js and npm (Debian: apt-get install nodejs npm); orlop itself \
         builds without them, using the files in host/ops/dashboard/dist"
    );

    step("generating the TypeScript types of the responses");
    let generate = ["test", "--quiet", "-p", "orlop-responses", "--lib", "typescript::"];
    run(cargo().args(generate).env("ORLOP_WRITE_TYPESCRIPT", "1"))?;

    let web = root().join("host/ops/dashboard/web");
    step("building the dashboard");
    run(Command::new("npm").args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]).current_dir(&web))?;
    run(Command::new("node").arg("build.mjs").current_dir(&web))
}
