//! Modules that were built earlier for a current world still work.

use anyhow::{Result, ensure};
use flate2::read::GzDecoder;
use orlop_tests::{Cluster, binary, capture, eventually, repository};
use std::fs;
use std::io;
use std::process::Command;

/// Replaces a built-in plugin with a frozen one.
fn install(c: &Cluster, name: &str) -> Result<()> {
    let frozen = repository().join(format!("tests/fixtures/frozen/0.4.0/{name}.wasm.gz"));
    let file = c.dir().join(format!("{name}.wasm"));
    io::copy(&mut GzDecoder::new(fs::File::open(frozen)?), &mut fs::File::create(&file)?)?;
    let out = capture(c.command(binary()?).args(["plugin", "apply"]).arg(&file))?;
    ensure!(out.success && out.stdout.contains("is active"), "{name}: {out:?}");
    Ok(())
}

#[test]
fn frozen_plugins_decide_as_before() -> Result<()> {
    let c = Cluster::dev(&["--nodes=1"])?;
    // A custom plugin receives only what it was granted.
    let grants =
        r#"{"spec":{"grants":[{"apiGroups":[""],"resources":["namespaces"],"verbs":["list","watch"]}]}}"#;
    c.wait_for(&["plugin", "namespace-lifecycle"], "{.status.state}", "Active")?;
    c.kubectl(&["patch", "plugin", "namespace-lifecycle", "--type=merge", "--patch", grants])?;
    for name in ["node-name", "default-toleration-seconds", "namespace-lifecycle"] {
        install(&c, name)?;
    }
    let pod = "apiVersion: v1\nkind: Pod\nmetadata: {name: one, namespace: NAMESPACE}\nspec:\n  containers:\n  \
               - {name: c, image: none, imagePullPolicy: Never}\n";
    let out = c.try_apply(&pod.replace("NAMESPACE", "nowhere"))?;
    ensure!(!out.success && out.stderr.contains("namespaces \"nowhere\" not found"), "{out:?}");
    eventually("a service account", || {
        Ok(c.try_kubectl(&["get", "serviceaccount", "default"])?.success.then_some(()))
    })?;
    c.apply(&pod.replace("NAMESPACE", "default"))?;
    c.wait_for(&["pod", "one"], "{.spec.nodeName}", "node-0")?;
    let tolerated = c.jsonpath(&["pod", "one"], "{.spec.tolerations[*].tolerationSeconds}")?;
    ensure!(tolerated == "300 300", "{tolerated}");
    for name in ["node-name", "default-toleration-seconds", "namespace-lifecycle"] {
        c.wait_for(&["plugin", name], "{.status.state}", "Active")?;
    }
    Ok(())
}

#[test]
fn the_tools_refuse_a_retired_module_with_the_steps_to_rebuild_it() -> Result<()> {
    for (name, world) in [
        ("node-name", "orlop:scheduler@1"),
        ("namespace-lifecycle", "orlop:admission@1"),
        ("things", "orlop:controller@1 with `primaries` or `queries`"),
    ] {
        let file = repository().join(format!("tests/fixtures/frozen/{name}.wasm.gz"));
        for command in [&["inspect"][..], &["apply", "--dry-run"]] {
            let out = capture(Command::new(binary()?).arg("plugin").args(command).arg(&file))?;
            let expected = format!("built for {world}, which this release no longer runs. Rebuild it");
            ensure!(!out.success && out.stderr.contains(&expected), "{name}: {out:?}");
        }
    }
    Ok(())
}
