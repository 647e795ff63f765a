//! The same scripts and events on Debian's Slurm and on Orlop. `cases.sh` has them.

use anyhow::Result;
use orlop_tests::install::{apt, cached};
use orlop_tests::{guides, repository, succeed};
use std::fs;
use std::process::Command;

#[test]
fn scripts_and_events_have_the_same_results() -> Result<()> {
    let sources = repository().join("tests/acceptance/tests/slurm");
    apt(&["slurm-wlm", "munge", "environment-modules", "busybox-static", "openssl"])?;
    let image = cached("modules-image-1", |directory| {
        succeed(Command::new(sources.join("image.sh")).arg(directory)).map(drop)
    })?;

    let mut files = vec![("image-path", image.join("image.tar").into_os_string().into_encoded_bytes())];
    for name in ["cases.sh", "orlop.sh", "slurm.sh"] {
        files.push((name, fs::read(sources.join(name))?));
    }
    guides::run(include_str!("slurm/scenario.sh"), &files)
}
