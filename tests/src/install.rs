//! Installs the third-party programs that tests run.

use crate::{capture, repository, succeed};
use anyhow::{Context, Result};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the cache directory `name`, after `fill` has succeeded on it once. Concurrent callers wait for each other.
///
/// The cache is `ORLOP_TEST_CACHE`, or `target/test-cache`. Put a version into `name` if the content can change.
///
/// # Errors
/// The error of `fill`; the next call starts again with an empty directory.
pub fn cached(name: &str, fill: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let cache = cache()?;
    let _lock = lock(&cache, name)?;
    let directory = cache.join(name);
    let complete = cache.join(format!("{name}.complete"));
    if !(complete.exists() && directory.exists()) {
        if directory.exists() {
            fs::remove_dir_all(&directory)?;
        }
        fs::create_dir(&directory)?;
        fill(&directory).with_context(|| format!("cannot prepare {}", directory.display()))?;
        fs::write(complete, "")?;
    }
    Ok(directory)
}

/// Installs `packages` from conda-forge into a cached prefix, and returns the prefix.
///
/// # Errors
/// `micromamba` is missing or fails.
pub fn conda(name: &str, packages: &[&str]) -> Result<PathBuf> {
    let directory = cached(name, |directory| {
        let mut micromamba = Command::new("micromamba");
        micromamba.args([
            "create",
            "--quiet",
            "--yes",
            "--override-channels",
            "--channel=conda-forge",
            "--prefix",
        ]);
        succeed(micromamba.arg(directory.join("env")).args(packages))
            .context("this test installs programs from conda-forge, and needs micromamba on the PATH")?;
        Ok(())
    })?;
    Ok(directory.join("env"))
}

/// Installs those Debian `packages` that this machine lacks, without starting or enabling their services.
///
/// # Errors
/// `apt-get` is missing or fails.
pub fn apt(packages: &[&str]) -> Result<()> {
    let _lock = lock(&cache()?, "apt")?;
    let status =
        capture(Command::new("dpkg-query").args(["--show", "--showformat=${Status}\n"]).args(packages))?;
    if status.success && status.stdout.lines().all(|line| line == "install ok installed") {
        return Ok(());
    }
    succeed(Command::new(repository().join("host/xtask/apt/install")).args(packages))?;
    Ok(())
}

fn cache() -> Result<PathBuf> {
    let cache = std::env::var_os("ORLOP_TEST_CACHE")
        .map_or_else(|| repository().join("target/test-cache"), PathBuf::from);
    fs::create_dir_all(&cache)?;
    Ok(cache.canonicalize()?)
}

fn lock(cache: &Path, name: &str) -> Result<File> {
    let file = File::create(cache.join(format!("{name}.lock")))?;
    file.lock()?;
    Ok(file)
}
