//! A plugin that has the name of a built-in plugin.

use anyhow::{Result, ensure};
use orlop_plugin_fixtures::admission;
use orlop_tests::{Cluster, binary, capture};
use serde_json::Value;
use std::fs;

#[test]
fn a_built_in_plugin_is_replaced_only_on_purpose() -> Result<()> {
    let c = Cluster::dev(&["--nodes=1"])?;
    let orlop = |arguments: &[&str]| capture(c.command(binary()?).current_dir(c.dir()).args(arguments));
    let apply = |name: &str| {
        fs::write(c.dir().join("module.wasm"), admission::plugin(name, admission::ALLOW))?;
        orlop(&["plugin", "apply", "module.wasm"])
    };

    for (object, name) in [
        ("limit-ranger", "limit-ranger"),
        ("node-affinity", "node-affinity"),
        ("node-affinity", "NodeAffinity"),
    ] {
        c.wait_for(&["plugin", object], "{.status.state}", "Active")?;
        let out = apply(name)?;
        ensure!(!out.success && out.stderr.contains("belongs to the built-in"), "{out:?}");
        ensure!(c.jsonpath(&["plugin", object], "{.spec.source.builtin}")? == object);
    }
    let out = orlop(&["plugin", "enable", "node-affinity"])?;
    ensure!(out.success && out.stdout.contains("NodeAffinity is enabled"), "{out:?}");

    let replaces = "replaces the built-in admission plugin LimitRanger";
    let out = apply("LimitRanger")?;
    ensure!(out.success && out.stderr.contains(replaces), "{out:?}");
    for command in [&["plugin", "list"][..], &["plugin", "status", "limit-ranger"], &["doctor"]] {
        let out = orlop(command)?;
        ensure!(out.stdout.matches(replaces).count() == 1, "{command:?}: {out:?}");
    }

    // The usual name of this template's manifest would be `NodeAffinity`.
    let out = orlop(&["plugin", "new", "node-affinity", "--kind", "scheduler", "--raw"])?;
    ensure!(out.success && out.stderr.contains("built-in"), "{out:?}");
    let manifest: Value = serde_json::from_slice(&fs::read(c.dir().join("node-affinity/manifest.json"))?)?;
    ensure!(manifest["name"] == "CustomNodeAffinity", "{manifest}");
    Ok(())
}
