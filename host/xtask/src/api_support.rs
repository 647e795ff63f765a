//! `docs/reference/api-support.md`: what is served of Kubernetes' API.
//!
//! The types know it, so a test of theirs writes the page and compares it.

use crate::shell::{cargo, run, step};
use anyhow::Result;
use std::process::Command;

/// Makes the test write what it would compare.
const WRITE: &str = "ORLOP_WRITE_API_SUPPORT";

fn test() -> Command {
    let mut command = cargo();
    command.args(["test", "--quiet", "-p", "orlop-registry", "--lib", "support::"]);
    command
}

/// Writes the page anew.
pub(crate) fn write() -> Result<()> {
    step("writing docs/reference/api-support.md");
    run(test().env(WRITE, "1"))
}

/// Fails where the page says something else than what is served.
pub(crate) fn check() -> Result<()> {
    step("comparing docs/reference/api-support.md with what is served");
    run(&mut test())
}
