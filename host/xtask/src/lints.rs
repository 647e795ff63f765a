//! Runs clippy, either separately or while cargo compiles the workspace for the tests.
//!
//! A separate run must compile the metadata of all dependencies again. A one-off build avoids that. For developers it
//! would cost more than it saves, because cargo does not share output between builds with and without clippy.

use crate::shell::{cargo, output, root, run, step};
use anyhow::{Result, ensure};
use std::path::Path;
use std::process::Command;

/// Runs clippy separately.
pub(crate) fn check() -> Result<()> {
    step("running the lints");
    run(cargo().args(["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"]))
}

/// Makes cargo lint while it compiles.
#[derive(Clone)]
pub(crate) struct Alongside {
    wrapper: String,
}

impl Alongside {
    /// Finds clippy-driver.
    pub(crate) fn new() -> Result<Self> {
        let sysroot = output(Command::new("rustc").args(["--print", "sysroot"]).current_dir(root()))?;
        let driver = Path::new(sysroot.trim()).join("bin/clippy-driver");
        ensure!(driver.is_file(), "{} is missing: `rustup component add clippy`", driver.display());
        Ok(Self { wrapper: format!("build.rustc-workspace-wrapper={:?}", driver.display().to_string()) })
    }

    /// Adds the equivalent of `cargo clippy -- -D warnings` to a cargo command. It uses arguments rather than
    /// variables, so the packages that tests build are not affected.
    pub(crate) fn tell<'c>(&self, command: &'c mut Command) -> &'c mut Command {
        command.args(["--config", &self.wrapper]);
        command.env("CLIPPY_ARGS", "-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__")
    }
}
