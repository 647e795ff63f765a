//! Builds and checks the Rego interpreter, which has its own workspace.

use crate::artifacts::{self, write_compressed, write_if_changed};
use crate::lints::cargo_with_clippy;
use crate::progress;
use crate::shell::{cargo, run, step, target};
use anyhow::{Context, Result};
use orlop_preflight::WASM;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// The cargo argument that selects the workspace.
pub(crate) const WORKSPACE: &str = "--manifest-path=plugins/interpreters/rego/Cargo.toml";

/// Writes `rego.wasm` for the tests, and `rego.zst` for the binary.
pub(crate) fn build() -> Result<()> {
    step("building the Rego interpreter (WebAssembly)");
    let directory = format!("--target-dir={}", target_directory().display());
    progress::build("the Rego interpreter", &selection(), &["--release", "--locked", &directory])?;

    let built = target_directory().join(WASM).join("release/orlop_rego.wasm");
    let module = fs::read(&built).with_context(|| format!("cannot read {}", built.display()))?;
    write_if_changed(&artifacts::directory().join("rego.wasm"), &module)?;
    write_compressed(&artifacts::directory().join("rego.zst"), &module)
}

/// Runs clippy in an unoptimized build of the crate. Unlike `cargo clippy`, that reuses the dependencies of [`build`].
pub(crate) fn lint() -> Result<()> {
    step("running the lints of the Rego interpreter");
    let mut command = cargo_with_clippy(&["rustc", "--release", "--locked", "--crate-type=rlib"])?;
    command.args(selection()).arg("--target-dir").arg(target_directory());
    run(command.args(["--", "-Copt-level=0", "-Dwarnings"]))
}

pub(crate) fn formatter() -> Command {
    let mut command = cargo();
    command.args(["fmt", WORKSPACE]);
    command
}

fn selection() -> [String; 2] {
    [WORKSPACE.to_owned(), format!("--target={WASM}")]
}

/// Separate, so that this build does not wait for the lock of a release build.
fn target_directory() -> PathBuf {
    target().join("rego")
}
