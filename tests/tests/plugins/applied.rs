//! The Plugin object that `orlop plugin apply` writes, and how kubectl handles it.

use super::delete_door;
use anyhow::{Context, Result, ensure};
use orlop_plugin_fixtures::{admission, section};
use orlop_tests::{Cluster, Output, binary, capture};
use serde_json::{Value, json};
use std::fs;

/// A plugin with a configuration, whose manifest is changed by `change`.
fn module(change: impl FnOnce(&mut Value)) -> Result<Vec<u8>> {
    let mut manifest: Value = serde_json::from_str(&admission::manifest("Door"))?;
    manifest["configSchema"] = json!({ "type": "object" });
    change(&mut manifest);
    let mut module = admission::build(&manifest.to_string(), "", "(i32.const 32)", admission::ALLOW);
    // As large as a Rust plugin, and incompressible.
    let mut state = 7_u64;
    let noise = std::iter::repeat_with(|| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state.to_be_bytes()[0]
    });
    section(&mut module, "noise", &noise.take(200_000).collect::<Vec<u8>>());
    Ok(module)
}

fn apply(c: &Cluster, module: &[u8], arguments: &[&str]) -> Result<Output> {
    let file = c.dir().join("door.wasm");
    fs::write(&file, module)?;
    let out =
        capture(c.command(binary()?).args(["plugin", "apply", "--name", "door"]).args(arguments).arg(&file))?;
    ensure!(out.success, "{arguments:?}: {out:?}\n{}", c.log_tail());
    Ok(out)
}

fn spec(c: &Cluster, field: &str) -> Result<Value> {
    let text = c.jsonpath(&["plugin", "door"], &format!("{{.spec.{field}}}"))?;
    Ok(if text.is_empty() { Value::Null } else { serde_json::from_str(&text).unwrap_or(Value::String(text)) })
}

pub(super) fn an_applied_plugin_is_described_copied_and_replaced(c: &Cluster) -> Result<()> {
    let door = module(|_| ())?;

    // A configuration is replaced as a whole, and is kept if none is given.
    apply(c, &door, &["--config", r#"{"old": {"a": 1}, "both": {"a": 1}}"#])?;
    let config = json!({ "both": { "b": 1 } });
    apply(c, &door, &["--config", &config.to_string()])?;
    ensure!(spec(c, "config")? == config, "{}", spec(c, "config")?);
    c.kubectl(&[
        "patch",
        "plugin",
        "door",
        "--type=merge",
        "-p",
        r#"{"spec": {"rollout": {"canary": {"percent": 5}}}}"#,
    ])?;
    apply(c, &door, &["--shadow"])?;
    ensure!(spec(c, "config")? == config, "{}", spec(c, "config")?);
    ensure!(spec(c, "rollout")? == json!({ "canary": { "percent": 5 } }), "{}", spec(c, "rollout")?);

    // The output of `describe` must stay readable in a terminal.
    let described = c.kubectl(&["describe", "plugin", "door"])?;
    let longest = described.lines().map(str::len).max().unwrap_or_default();
    ensure!(described.len() < 10_000 && longest < 400, "{} bytes, a line of {longest}", described.len());
    ensure!(described.contains("Active Digest:") && described.contains("PluginActivated"), "{described}");

    // The object is self-contained, although its annotation exceeds the usual size limit.
    let digest = c.jsonpath(&["plugin", "door"], "{.status.activeDigest}")?;
    let copy = c.dir().join("door.yaml");
    fs::write(&copy, c.kubectl(&["get", "plugin", "door", "-o", "yaml"])?)?;
    let copy = copy.to_string_lossy();
    c.kubectl(&["apply", "-f", &copy])?;
    c.kubectl(&["delete", "plugin", "door"])?;
    let text = fs::read_to_string(&*copy)?;
    let own =
        |line: &&str| !["uid:", "resourceVersion:"].iter().any(|field| line.trim_start().starts_with(field));
    fs::write(&*copy, text.lines().filter(own).collect::<Vec<_>>().join("\n"))?;
    c.kubectl(&["apply", "-f", &copy])?;
    c.kubectl(&[
        "patch",
        "plugin",
        "door",
        "--type=merge",
        "-p",
        r#"{"spec": {"rollout": null, "shadowDigest": null}}"#,
    ])?;
    c.wait_for(&["plugin", "door"], "{.status.activeDigest}", &digest).with_context(|| c.log_tail())?;

    // With the module in the spec, as a manifest may have it.
    let module = c.jsonpath(&["plugin", "door"], r"{.metadata.annotations.orlop\.dev/module}")?;
    ensure!(module.len() > 256 << 10, "{} bytes", module.len());
    c.kubectl(&["delete", "plugin", "door"])?;
    c.apply(&format!(
        "apiVersion: orlop.dev/v1\nkind: Plugin\nmetadata: {{name: door}}\nspec: {{source: {{inline: {module}}}}}\n"
    ))?;
    c.wait_for(&["plugin", "door"], "{.status.activeDigest}", &digest).with_context(|| c.log_tail())?;
    delete_door(c)
}

pub(super) fn unknown_names_produce_a_warning(c: &Cluster) -> Result<()> {
    let misspelt = module(|manifest| manifest["admission"]["projection"] = json!(["metadata.lables"]))?;
    let out = apply(c, &misspelt, &[])?;
    let wanted =
        "admission.projection[0]: a Pod has no field `metadata.lables`; did you mean `metadata.labels`?";
    ensure!(out.stderr.contains(wanted), "{out:?}");
    let message = c.jsonpath(&["plugin", "door"], "{.status.message}")?;
    ensure!(message.starts_with("active, but") && message.contains(wanted), "{message}");
    c.wait_for(&["plugin", "door"], "{.status.conditions[?(@.type=='NamesKnown')].status}", "False")?;
    delete_door(c)
}
