//! The SDK's bindings, which are written once per change of an interface and not once per build.
//!
//! `host/tools/bindings` makes them; beside them lies a digest of the interfaces that they were made of.

use crate::shell::{cargo, root, run, step, target};
use anyhow::{Context, Result, ensure};
use sha2::{Digest, Sha256};
use std::fs;
use std::path::{Path, PathBuf};

fn sdk() -> PathBuf {
    root().join("plugins/sdk/rust-raw/src")
}

fn noted() -> PathBuf {
    sdk().join("wit.sha256")
}

/// Writes the bindings anew.
pub(crate) fn write() -> Result<()> {
    step("writing the SDK's bindings");
    let mut command = cargo();
    command.args(["run", "--manifest-path", "host/tools/bindings/Cargo.toml", "--target-dir"]);
    run(command
        .arg(target().join("bindings"))
        .arg("--")
        .arg(root().join("wit"))
        .arg(root().join("plugins")))?;
    run(cargo().args(["fmt", "-p", "orlop-sdk", "-p", "orlop-handlers", "-p", "orlop-bundle"]))?;
    crate::golang::fix()?;
    fs::write(noted(), format!("{}\n", digest()?)).context("cannot note what the bindings were made of")
}

/// Fails where an interface has changed since.
pub(crate) fn check() -> Result<()> {
    let noted = fs::read_to_string(noted()).unwrap_or_default();
    ensure!(
        noted.trim() == digest()?,
        "wit/ has changed: write the SDK's bindings with `cargo xtask bindings`"
    );
    Ok(())
}

fn digest() -> Result<String> {
    let mut files = Vec::new();
    list(&root().join("wit"), &mut files)?;
    files.sort();
    let mut digest = Sha256::new();
    for file in files {
        digest.update(fs::read(&file).with_context(|| format!("cannot read {}", file.display()))?);
    }
    Ok(hex::encode(digest.finalize()))
}

fn list(directory: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(directory).with_context(|| format!("cannot read {}", directory.display()))? {
        let path = entry?.path();
        if path.is_dir() {
            list(&path, files)?;
        } else {
            files.push(path);
        }
    }
    Ok(())
}
