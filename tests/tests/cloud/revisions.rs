//! A cloud plugin is replaced, rejected and rolled back like any other.

use crate::cloud::{becomes, kubectl, says, words};
use anyhow::{Result, ensure};
use orlop_tests::{Machines, artifact, binary, capture, repository};
use serde_json::json;
use wit_component::{StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

/// Runs `orlop plugin LINE`, and checks its exit status and output.
fn plugin(machines: &Machines, line: &str, succeeds: bool, wanted: &str) -> Result<()> {
    let mut command = machines.lan().command(0, binary()?);
    command.env("KUBECONFIG", machines.data(0).join("admin.kubeconfig")).current_dir(machines.dir());
    let out = capture(command.arg("plugin").args(words(line)))?;
    let said = out.stdout + &out.stderr;
    ensure!(out.success == succeeds && said.contains(wanted), "`orlop plugin {line}` said:\n{said}");
    Ok(())
}

/// A module with this manifest that imports `https`, and traps in every operation.
fn trapping(manifest: &serde_json::Value) -> Result<Vec<u8>> {
    let mut module = wat::parse_str(format!(
        r#"(module
            (import "orlop:cloud/https@1.0.0" "send" (func (param i32 i32 i32 i32 i32 i32 i32 i32 i32)))
            (@custom "orlop:manifest" {:?})
            (memory (export "memory") 2)
            (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024))
            (func (export "orlop:types/lifecycle@1.0.0#init") (param i32 i32) (result i32) (i32.const 32))
            (func (export "orlop:types/lifecycle@1.0.0#self-test") (result i32) (i32.const 32))
            (func (export "orlop:cloud/provider@1.0.0#perform") (param i32 i32) (result i32) unreachable))"#,
        manifest.to_string()
    ))?;
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_path(repository().join("wit/cloud"))?;
    let world = resolve.select_world(&[package], Some("cloud"))?;
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8)?;
    Ok(module)
}

/// Tests revisions of the plugin `redfish`, whose first revision is built in and has an endpoint below `url`.
pub(crate) fn of(machines: &Machines, url: &str) -> Result<()> {
    let dir = machines.dir();
    std::fs::copy(
        artifact("ORLOP_PLUGINS", "orlop/plugins")?.join("cloud-redfish.wasm"),
        dir.join("own.wasm"),
    )?;
    plugin(machines, "apply own.wasm --shadow", false, "not supported for cloud plugins")?;
    plugin(machines, "apply own.wasm --endpoint http://127.0.0.1", false, "only be set with a name")?;
    plugin(machines, &format!("apply own.wasm --endpoint {url}/other"), true, "")?;
    says(machines, "describe plugin redfish", "is not among spec.endpoints of the Plugin")?;

    // A rollback also restores the endpoints.
    plugin(machines, "rollback redfish", true, "")?;
    machines.apply(
        0,
        "---\n{apiVersion: orlop.dev/v1, kind: Instance, metadata: {name: again}, spec: {cloud: redfish}}",
    )?;
    becomes(machines, "instance/again", "{.status.phase}", "Running")?;

    let mut manifest = json!({ "manifestVersion": 1, "name": "redfish", "kind": "cloud", "world": "orlop:cloud/cloud@1.0.0",
        "configSchema": {}, "cloud": { "features": ["instances"] } });
    std::fs::write(dir.join("trap.wasm"), trapping(&manifest)?)?;
    plugin(machines, "apply trap.wasm", true, "")?;
    kubectl(machines, "delete instance again --timeout=120s")?;
    says(machines, "get plugin redfish", "RolledBack")?;

    kubectl(
        machines,
        r#"patch plugin redfish --type merge -p {"spec":{"limits":{"deadlineMilliseconds":900},"rollout":{"canary":{"percent":10}}}}"#,
    )?;
    says(machines, "get plugin redfish -o jsonpath={.status.message}", "neither shadow nor canary")?;

    // No other kind of plugin can import `https`.
    manifest = json!({ "manifestVersion": 1, "name": "c", "kind": "controller", "world": "orlop:controller/controller@1.0.0",
        "controller": { "name": "c" } });
    std::fs::write(dir.join("controller.wasm"), trapping(&manifest)?)?;
    plugin(machines, "inspect controller.wasm", false, "which the host does not offer")
}
