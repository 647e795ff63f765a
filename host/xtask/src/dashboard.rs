//! The dashboard's files, which are built once per change of their sources and not once per build: whoever only builds
//! the program needs no Node.js. The tests see to it that they are those of the sources.

use crate::shell::{root, run, step, which};
use anyhow::{Result, ensure};
use std::process::Command;

/// Formats and checks `host/ops/dashboard/web`, and writes `host/ops/dashboard/dist` anew.
pub(crate) fn write() -> Result<()> {
    ensure!(
        which("node").and(which("npm")).is_some(),
        "building the dashboard's pages takes Node.js and npm (Debian: apt-get install nodejs npm); \
         the program builds without them, with the pages as they are in host/ops/dashboard/dist"
    );
    let web = root().join("host/ops/dashboard/web");
    step("building the dashboard's pages");
    run(Command::new("npm").args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]).current_dir(&web))?;
    run(Command::new("node").arg("build.mjs").current_dir(&web))
}
