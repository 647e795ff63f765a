//! Sends the same requests to Orlop and to kube-apiserver, and compares the answers. The module `node`, which is an
//! acceptance part of its own, compares the node with a kubelet.
//!
//! `intended.txt` lists the differences that are accepted; any other fails a test.
//!
//! | variable | meaning |
//! |---|---|
//! | `ORLOP_MANIFESTS` | A directory with one subdirectory of manifests for each project. Default: `projects/` beside this file. |
//! | `ORLOP_SEED` | The first seed of the update sequences, or of the generated pods. Default: 0. |
//! | `ORLOP_SEQUENCES` | The number of sequences for each object. Default: 10. |
//! | `ORLOP_PODS` | The number of generated pods. Default: 60. |
//! | `ORLOP_SCENARIO` | Runs only the pods whose scenario has this text in its name, and prints those that differ. |
//! | `ORLOP_DRIVER` | The runtime of Orlop's node: `runc` or `containerd`. Default: `runc`. |

mod manifests;
mod node;
mod normalize;
mod objects;
mod report;
mod sequences;
mod servers;
mod variations;

use anyhow::Result;
use report::Report;
use servers::{Controllers, Servers};
use std::path::PathBuf;

fn own_file(name: &str) -> PathBuf {
    orlop_tests::repository().join("tests/acceptance/tests/differential").join(name)
}

fn own_projects() -> PathBuf {
    own_file("projects")
}

fn manifests_directory() -> PathBuf {
    std::env::var_os("ORLOP_MANIFESTS").map_or_else(own_projects, PathBuf::from)
}

fn number(variable: &str, default: u64) -> Result<u64> {
    std::env::var(variable).map_or(Ok(default), |text| Ok(text.parse()?))
}

#[test]
fn manifests_are_applied_alike() -> Result<()> {
    let projects = objects::read_projects(&manifests_directory())?;
    let mut report = Report::new()?;
    manifests::compare(&Servers::start(Controllers::Running)?, projects, &mut report)?;
    report.finish()
}

#[test]
fn variations_of_each_field_are_judged_alike() -> Result<()> {
    let servers = Servers::start(Controllers::Stopped)?;
    let mut report = Report::new()?;
    for object in objects::install(&servers, &own_projects())? {
        variations::compare(&servers, &object, &mut report)?;
    }
    report.finish()
}

#[test]
fn sequences_of_updates_end_alike() -> Result<()> {
    let first = number("ORLOP_SEED", 0)?;
    let seeds = first..first + number("ORLOP_SEQUENCES", 10)?;
    let servers = Servers::start(Controllers::Stopped)?;
    let mut report = Report::new()?;
    for object in
        objects::install(&servers, &own_projects())?.iter().filter(|object| sequences::is_subject(object))
    {
        for seed in seeds.clone() {
            sequences::compare(&servers, object, seed, &mut report)?;
        }
    }
    report.finish()
}
