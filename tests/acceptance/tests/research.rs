//! A researcher's programs on two nodes, submitted with `orlop queue submit` by a user who has only the role `edit`.

use anyhow::Result;
use orlop_tests::install::{apt, cached};
use orlop_tests::{guides, repository, succeed};
use std::fs;
use std::process::Command;

#[test]
fn torchrun_open_mpi_and_an_array_with_a_dependent_job() -> Result<()> {
    let sources = repository().join("tests/acceptance/tests/research");
    let image = cached("research-image-1", |directory| {
        apt(&["busybox-static", "openssl"])?;
        succeed(Command::new(sources.join("image.sh")).arg(directory)).map(drop)
    })?;

    let mut files = vec![("image-path", image.join("image.tar").into_os_string().into_encoded_bytes())];
    for name in ["torch.sh", "train.py", "mpi.sh"] {
        files.push((name, fs::read(sources.join(name))?));
    }
    guides::run(include_str!("research/scenario.sh"), &files)
}
