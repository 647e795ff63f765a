//! The operating and batch guides. The acceptance part `guides` has the slow scenarios.

use anyhow::{Result, ensure};
use orlop_plugin_fixtures::admission;
use orlop_tests::{guides, repository};
use std::collections::BTreeSet;
use std::fs;

/// The blocks that no scenario uses, and why.
const EXEMPT: [(&str, &str); 5] = [
    ("add-ons#coredns", "needs a chart and an image from the internet"),
    ("add-ons#metrics-server", "needs a chart and an image from the internet"),
    ("metrics#history.2", "a shortened response"),
    ("metrics#traces.2", "a diagram"),
    ("firewalls#host-firewalls", "the acceptance part `guest` loads it into a host's firewall"),
];

#[test]
fn one_master() -> Result<()> {
    let plugin = admission::plugin("Quota", admission::ALLOW);
    let scheduler_plugin = orlop_tests::fixture::Guard::default().build()?;
    guides::run(include_str!("guides/master.sh"), &[("quota.wasm", plugin), ("guard.wasm", scheduler_plugin)])
}

#[test]
fn users_and_home_directories() -> Result<()> {
    guides::run(include_str!("guides/users.sh"), &[])
}

#[test]
fn workers_and_the_batch_queue() -> Result<()> {
    guides::run(include_str!("guides/batch.sh"), &[])
}

#[test]
fn scripts_and_shells() -> Result<()> {
    guides::run(include_str!("guides/slurm.sh"), &[])
}

#[test]
fn requeues_and_cancelled_dependencies() -> Result<()> {
    guides::run(include_str!("guides/requeue.sh"), &[])
}

#[test]
fn jobs_inherit_the_environment() -> Result<()> {
    guides::run(include_str!("guides/environment.sh"), &[])
}

#[test]
fn postgresql_survives_a_deleted_namespace_and_the_loss_of_all_machines() -> Result<()> {
    let postgresql = orlop_tests::install::conda("postgresql-1", &["postgresql=17"])?;
    let path = postgresql.into_os_string().into_encoded_bytes();
    guides::run(include_str!("guides/backups.sh"), &[("postgresql", path)])
}

#[test]
fn every_block_is_in_a_scenario_or_exempt() -> Result<()> {
    let mut scenarios = String::new();
    for directory in ["tests/tests/guides", "tests/acceptance/tests/guides"] {
        for entry in fs::read_dir(repository().join(directory))? {
            scenarios += &fs::read_to_string(entry?.path())?;
        }
    }
    let mut covered: BTreeSet<&str> = guides::blocks_in(&scenarios).collect();

    let blocks = guides::blocks()?;
    for (name, reason) in EXEMPT {
        ensure!(covered.insert(name), "{name} is in a scenario, and also exempt: {reason}");
        let runs_orlop = blocks.get(name).is_some_and(|block| block.lines.concat().contains("orlop "));
        ensure!(!runs_orlop, "{name} has an `orlop` command, so it cannot be exempt");
    }

    let untested: Vec<_> = blocks.keys().filter(|name| !covered.contains(name.as_str())).collect();
    ensure!(untested.is_empty(), "add these blocks to a scenario, or to EXEMPT: {untested:?}");
    covered.retain(|name| !blocks.contains_key(*name));
    ensure!(covered.is_empty(), "no guide has these blocks: {covered:?}");
    Ok(())
}
