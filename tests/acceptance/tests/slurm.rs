//! The same scripts and events on Debian's Slurm and on Orlop. `cases.sh` has them.

use anyhow::Result;
use orlop_tests::install::{apt, cached};
use orlop_tests::{guides, repository, succeed};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Where `site.sh` mounts conda. Its scripts contain their own path, and the test's user may not reach the cache.
const CONDA_PREFIX: &str = "/srv/software/conda";

#[test]
fn scripts_and_events_have_the_same_results() -> Result<()> {
    let sources = repository().join("tests/acceptance/tests/slurm");
    apt(&["slurm-wlm", "munge", "environment-modules", "busybox-static", "openssl"])?;
    let image = cached("modules-image-2", |directory| {
        succeed(Command::new(sources.join("image.sh")).arg(directory)).map(drop)
    })?;
    let software = cached("slurm-conda-1", |directory| {
        install_environment(directory, "", &["conda", "python=3.12"])?;
        install_environment(directory, "/envs/fit", &["python=3.11"])
    })?;

    let mut files = vec![
        ("image-path", image.join("image.tar").into_os_string().into_encoded_bytes()),
        ("conda-path", software.join("conda").into_os_string().into_encoded_bytes()),
    ];
    for name in ["cases.sh", "orlop.sh", "site.sh", "slurm.sh"] {
        files.push((name, fs::read(sources.join(name))?));
    }
    guides::run(include_str!("slurm/scenario.sh"), &files)
}

/// Installs a conda environment at `suffix` below `directory/conda`, for use below [`CONDA_PREFIX`].
fn install_environment(directory: &Path, suffix: &str, packages: &[&str]) -> Result<()> {
    let mut micromamba = Command::new("micromamba");
    micromamba
        .args(["create", "--quiet", "--yes", "--override-channels", "--channel=conda-forge"])
        .arg(format!("--relocate-prefix={CONDA_PREFIX}{suffix}"))
        .arg("--prefix")
        .arg(directory.join(format!("conda{suffix}")))
        .args(packages);
    succeed(&mut micromamba).map(drop)
}
