//! A fixed set of cases for every target. For longer runs, see `docs/internals/contributing.md`.

use anyhow::Result;
use orlop_fuzz::{Until, run, seeds, targets};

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
fn the_manifests_of_bundles_and_of_single_plugins_are_seeds() -> Result<()> {
    let mut names = Vec::new();
    for manifest in seeds::manifests()? {
        names.push(orlop_plugin::Manifest::parse(&manifest)?.name);
    }

    for name in ["NodeName", "NamespaceLifecycle", "replicaset-controller", "DynamicResources"] {
        anyhow::ensure!(names.iter().any(|found| found == name), "{name} is not in {names:?}");
    }
    Ok(())
}

#[test]
fn configuration_schemas() -> Result<()> {
    bounded("schema", 4_000)
}

#[test]
fn plugin_files() -> Result<()> {
    bounded("inspect", 1_500)
}

#[test]
fn admission_reviews() -> Result<()> {
    bounded("review", 1_000)
}

#[test]
fn chunks() -> Result<()> {
    bounded("chunk", 100)
}

#[test]
fn rego_files() -> Result<()> {
    bounded("rego", 4_000)
}

#[test]
fn source_sections() -> Result<()> {
    bounded("source", 4_000)
}

#[test]
fn plugin_loading_and_calls() -> Result<()> {
    bounded("load", 1_500)
}

#[test]
fn controller_responses() -> Result<()> {
    bounded("answer", 4_000)
}

#[test]
fn device_allocation() -> Result<()> {
    bounded("devices", 2000)
}

#[test]
fn planner_responses() -> Result<()> {
    bounded("plan", 500)
}

#[test]
fn request_bodies() -> Result<()> {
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
fn etcd_client_transactions() -> Result<()> {
    bounded("etcd", 20_000)
}

#[test]
fn store_member_messages() -> Result<()> {
    bounded("members", 20_000)
}

#[test]
fn dns_queries() -> Result<()> {
    bounded("dns", 20_000)
}

#[test]
fn expressions() -> Result<()> {
    bounded("expression", 4_000)
}

#[test]
fn cdi_specifications() -> Result<()> {
    bounded("cdi", 2_000)
}

#[test]
fn simulator_inputs() -> Result<()> {
    bounded("trace", 2_000)
}

#[test]
fn batch_scripts() -> Result<()> {
    bounded("script", 1_000)
}

#[test]
fn image_layers() -> Result<()> {
    bounded("layer", 500)
}

#[test]
fn image_manifests() -> Result<()> {
    bounded("image", 2_000)
}

#[test]
fn image_signatures() -> Result<()> {
    bounded("signature", 1_000)
}

#[test]
fn tokens() -> Result<()> {
    bounded("token", 500)
}

#[test]
fn list_options() -> Result<()> {
    bounded("list", 4_000)
}
