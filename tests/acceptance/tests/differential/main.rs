//! Sends the same requests to Orlop and to kube-apiserver, and compares the answers.
//!
//! `intended.txt` lists the differences that are accepted; any other fails a test.
//!
//! | variable | meaning |
//! |---|---|
//! | `ORLOP_MANIFESTS` | A directory with one subdirectory of manifests for each project. Default: `projects/` beside this file. |
//! | `ORLOP_SEED` | The first seed of the update sequences. Default: 0. |
//! | `ORLOP_SEQUENCES` | The number of sequences for each object. Default: 10. |

mod manifests;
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

fn number(variable: &str, default: u64) -> Result<u64> {
    std::env::var(variable).map_or(Ok(default), |text| Ok(text.parse()?))
}

#[test]
fn manifests_are_applied_alike() -> Result<()> {
    let directory = std::env::var_os("ORLOP_MANIFESTS").map_or_else(own_projects, PathBuf::from);
    let projects = objects::read_projects(&directory)?;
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
