//! The generated pages in `docs/reference`: API support, differences from Kubernetes, `orlop.dev` types and the CLI.
//!
//! Unit tests of the crates that hold the definitions generate each page, and compare it with the committed file.

use crate::shell::{cargo, run, step};
use anyhow::Result;
use std::process::Command;

/// Makes the tests write the pages instead of comparing them.
const WRITE: &str = "ORLOP_WRITE_API_SUPPORT";

fn registry_tests() -> Command {
    let mut command = cargo();
    command.args(["test", "--quiet", "-p", "orlop-registry", "--lib", "support::"]);
    command
}

/// Regenerates all pages.
pub(crate) fn write() -> Result<()> {
    step("writing the generated pages in docs/reference");
    run(registry_tests().env(WRITE, "1"))?;
    run(cargo()
        .args(["test", "--quiet", "-p", "orlop-commands", "--lib", "help::reference::"])
        .env(WRITE, "1"))
}

/// Fails if a page about the API is out of date. The CLI reference needs the whole binary, so only the tests check it.
pub(crate) fn check() -> Result<()> {
    step("checking the generated pages in docs/reference");
    run(&mut registry_tests())
}
