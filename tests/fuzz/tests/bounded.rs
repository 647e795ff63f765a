//! Some cases of every target, the same in every run; for more see `docs/internals/contributing.md`.

use anyhow::Result;
use orlop_fuzz::{Until, run, targets};

fn bounded(name: &str, cases: u64) -> Result<()> {
    let target = targets::ALL.iter().find(|t| t.name == name);
    let target = target.ok_or_else(|| anyhow::anyhow!("there is no target {name}"))?;
    run(target, 0, Until::Cases(cases), None).map(drop)
}

#[test]
fn manifests() -> Result<()> {
    bounded("manifest", 4_000)
}

#[test]
fn schemas_of_configurations() -> Result<()> {
    bounded("schema", 4_000)
}

#[test]
fn files_of_plugins() -> Result<()> {
    bounded("inspect", 1_500)
}

#[test]
fn plugins_from_bytes_to_answers() -> Result<()> {
    bounded("load", 1_500)
}

#[test]
fn answers_of_controllers() -> Result<()> {
    bounded("answer", 4_000)
}

#[test]
fn bodies_of_requests() -> Result<()> {
    bounded("document", 4_000)
}

#[test]
fn yaml() -> Result<()> {
    bounded("yaml", 6_000)
}

#[test]
fn patches() -> Result<()> {
    bounded("patch", 4_000)
}

#[test]
fn selectors_and_quantities() -> Result<()> {
    bounded("text", 20_000)
}

#[test]
fn scheduler_configurations() -> Result<()> {
    bounded("configuration", 2_000)
}

#[test]
fn watches() -> Result<()> {
    bounded("watch", 6_000)
}

#[test]
fn transactions_of_etcds_clients() -> Result<()> {
    bounded("etcd", 20_000)
}

#[test]
fn words_of_members_of_the_store() -> Result<()> {
    bounded("members", 20_000)
}

#[test]
fn questions_of_pods() -> Result<()> {
    bounded("dns", 20_000)
}

#[test]
fn expressions() -> Result<()> {
    bounded("expression", 4_000)
}
