//! Builds earlier releases from the repository's history, for the upgrade tests and for fixtures.

use crate::artifacts;
use crate::shell::{cargo, git, run, step, target};
use anyhow::{Context, Result};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// The commit of the latest release, from which this version must upgrade.
pub(crate) const PREVIOUS: &str = "b2a961a0";

/// Returns the development binary of a commit, which is built only once.
pub(crate) fn build(commit: &str) -> Result<PathBuf> {
    let revision = format!("{commit}^{{commit}}");
    let hash = crate::shell::output(git().args(["rev-parse", "--verify", "--short=12", &revision]))
        .with_context(|| format!("cannot find {commit}; in a shallow clone, run `git fetch --unshallow`"))?;
    let hash = hash.trim();

    let directory = std::path::absolute(target())?.join("releases").join(hash);
    let binary = directory.join("orlop");
    if binary.is_file() {
        return Ok(binary);
    }

    step(&format!("building the release {commit}"));
    let source = directory.join("source");
    let archive = source.join("source.tar");
    fs::create_dir_all(&source)?;
    run(git().arg("archive").arg("--output").arg(&archive).arg(hash))?;
    run(Command::new("tar").arg("-xf").arg(&archive).current_dir(&source))?;

    let output = source.join("target");
    for arguments in [&["xtask", "plugins"][..], &["build", "--locked", "--workspace", "--bin", "orlop"]] {
        let mut command = cargo();
        command.args(arguments).current_dir(&source).env("CARGO_TARGET_DIR", &output);
        command.env("CARGO_INCREMENTAL", "0").env("CARGO_PROFILE_DEV_DEBUG", "none");
        run(command.env("ORLOP_GIT_COMMIT", hash))?;
    }

    let built = output.join("debug/orlop");
    artifacts::compile_plugins(&built, &output.join("orlop"), &artifacts::plugin_cache())?;

    fs::rename(built, &binary)?;
    fs::remove_dir_all(source)?;
    Ok(binary)
}
