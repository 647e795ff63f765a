//! The fuzz targets and their invariants.

use crate::{
    cdi, devices, dns, expressions, images, members, plans, requests, scripts, seeds, signatures, traces,
    watch,
};
use anyhow::{Result, ensure};
use orlop_apimachinery::patch::{json_patch, merge_diff, merge_patch};
use orlop_apimachinery::{FieldSelector, Quantity, Selector};
use orlop_controller_manager::declaration::Declaration;
use orlop_controller_manager::plan::Response;
use orlop_plugin::admission::{AdmissionWorld, Request};
use orlop_plugin::controller::ControllerWorld;
use orlop_plugin::scheduler::{Delta, SchedulerWorld};
use orlop_plugin::{Compiled, Kind, Manifest, PluginOptions, Runtime, RuntimeOptions, Slot};
use orlop_plugin_set::chunks;
use orlop_scheduler::config::SchedulerConfig;
use orlop_scheduler::framework::Descriptor;
use serde_json::Value;
use std::sync::{Arc, OnceLock};

/// Code that parses untrusted bytes.
#[derive(Clone, Copy)]
pub struct Target {
    /// Its name.
    pub name: &'static str,
    /// Valid inputs.
    pub seeds: fn() -> Result<Vec<Vec<u8>>>,
    /// Runs one input. An error is a violated invariant. It must not panic.
    pub run: fn(&[u8]) -> Result<()>,
}

/// All targets.
pub const ALL: [Target; 29] = [
    Target { name: "manifest", seeds: seeds::manifests, run: manifest },
    Target { name: "schema", seeds: seeds::schemas, run: schema },
    Target { name: "inspect", seeds: seeds::frozen, run: inspect },
    Target { name: "chunk", seeds: chunk_seeds, run: chunk },
    Target { name: "rego", seeds: crate::policies::seeds, run: crate::policies::run },
    Target { name: "source", seeds: crate::sources::seeds, run: crate::sources::run },
    Target { name: "load", seeds: seeds::plugins, run: load },
    Target { name: "answer", seeds: seeds::answers, run: answer },
    Target { name: "devices", seeds: devices::seeds, run: devices::run },
    Target { name: "plan", seeds: plans::seeds, run: plans::run },
    Target { name: "document", seeds: seeds::manifests, run: document },
    Target { name: "yaml", seeds: seeds::yaml, run: yaml },
    Target { name: "patch", seeds: seeds::patches, run: patch },
    Target { name: "text", seeds: seeds::texts, run: text },
    Target { name: "configuration", seeds: seeds::configurations, run: configuration },
    Target { name: "watch", seeds: watch::seeds, run: watch::decode },
    Target {
        name: "etcd",
        seeds: || Ok(orlop_etcd::samples()),
        run: |input| orlop_etcd::probe(input).map_err(anyhow::Error::msg),
    },
    Target { name: "members", seeds: members::seeds, run: members::run },
    Target { name: "trace", seeds: traces::seeds, run: traces::run },
    Target { name: "script", seeds: scripts::seeds, run: scripts::run },
    Target { name: "cdi", seeds: cdi::seeds, run: cdi::run },
    Target { name: "dns", seeds: dns::seeds, run: dns::run },
    Target { name: "expression", seeds: expressions::seeds, run: expressions::run },
    Target { name: "layer", seeds: images::layers, run: images::layer },
    Target { name: "image", seeds: images::manifests, run: images::manifest },
    Target { name: "signature", seeds: signatures::seeds, run: signatures::run },
    Target { name: "token", seeds: requests::tokens, run: requests::token },
    Target { name: "list", seeds: requests::queries, run: requests::list_options },
    Target { name: "review", seeds: crate::reviews::seeds, run: crate::reviews::run },
];

/// An accepted manifest survives a round trip, and each consumer of a section accepts it or reports a reason.
fn manifest(input: &[u8]) -> Result<()> {
    let Ok(manifest) = Manifest::parse(input) else { return Ok(()) };
    let again = Manifest::parse(&serde_json::to_vec(&manifest)?)?;
    ensure!(again == manifest, "the manifest changed in a round trip");
    ensure!(
        !manifest.name.is_empty() && manifest.name.len() <= 63,
        "invalid manifest name {:?}",
        manifest.name
    );
    if let Some(section) = &manifest.scheduler {
        let _ = Descriptor::from_manifest(&manifest.name, &serde_json::to_value(section)?);
    }
    if let Some(section) = &manifest.controller {
        let _ = Declaration::parse(&section.0);
    }
    for context in manifest.admission.iter().flat_map(|section| &section.context) {
        let _ = context.resolve("shop", "web", &serde_json::to_value(&manifest)?);
    }
    Ok(())
}

/// For any schema in a manifest, a configuration is accepted or rejected with a message, within the time limit.
fn schema(input: &[u8]) -> Result<()> {
    let Ok(pair) = serde_json::from_slice::<Value>(input) else { return Ok(()) };
    let (schema, config) = (pair.get("schema"), pair.get("config").unwrap_or(&Value::Null));
    match orlop_config_schema::check(schema, config) {
        Ok(()) => ensure!(
            schema.is_none_or(|schema| orlop_config_schema::check_schema(schema).is_ok()),
            "an invalid schema accepted a configuration"
        ),
        Err(error) => ensure!(!error.to_string().is_empty(), "the error message is empty"),
    }
    Ok(())
}

/// A rejected plugin gets an error message.
fn inspect(input: &[u8]) -> Result<()> {
    match orlop_plugin::inspect(input) {
        Ok(inspection) => ensure!(inspection.size == input.len(), "wrong plugin size: {}", inspection.size),
        Err(error) => ensure!(!error.to_string().is_empty(), "the error message is empty"),
    }
    Ok(())
}

fn chunk_seeds() -> Result<Vec<Vec<u8>>> {
    let module = b"\0asm".repeat(chunks::CHUNK_BYTES / 4 + 9);
    Ok(chunks::split(&module)?.into_iter().map(|chunk| chunk.data).collect())
}

/// A chunk never expands beyond its limit.
fn chunk(input: &[u8]) -> Result<()> {
    if let Ok(part) = chunks::decompress(input) {
        ensure!(part.len() <= chunks::CHUNK_BYTES, "a chunk expanded to {} bytes", part.len());
    }
    Ok(())
}

/// Reads, compiles, links, starts and calls a plugin. Any outcome must arrive within the time limit.
fn load(input: &[u8]) -> Result<()> {
    static RUNTIME: OnceLock<Result<Runtime, String>> = OnceLock::new();
    let runtime = RUNTIME.get_or_init(|| Runtime::new(&RuntimeOptions::default()).map_err(|e| e.to_string()));
    let runtime = runtime.as_ref().map_err(|e| anyhow::anyhow!("{e}"))?;
    let Ok(compiled) = runtime.compile(input) else { return Ok(()) };
    match compiled.manifest().kind {
        Kind::Scheduler => schedule(runtime, &compiled),
        Kind::Admission => admit(runtime, &compiled),
        Kind::Cloud => {
            let linked = runtime.link::<orlop_plugin::cloud::CloudWorld>(&compiled, options(&compiled));
            let _ = linked.and_then(|plugin| plugin.self_test());
        }
        Kind::Planner => {
            let linked = runtime.link::<orlop_plugin::planner::PlannerWorld>(&compiled, options(&compiled));
            let _ = linked
                .and_then(|plugin| plugin.self_test()?.exchange(br#"{"changes":{"full":true},"plan":true}"#));
        }
        Kind::Controller => {
            let linked = runtime.link::<ControllerWorld>(&compiled, options(&compiled));
            if let Ok(plugin) = linked {
                let _ = Slot::new(Arc::new(plugin)).reconcile(b"{}");
            }
        }
    }
    Ok(())
}

/// Caps memory and time, regardless of what the manifest requests.
fn options(compiled: &Compiled) -> PluginOptions {
    let mut options = PluginOptions::from_manifest(compiled.manifest());
    options.limits.memory_bytes = options.limits.memory_bytes.min(16 << 20);
    options.deadline = options.deadline.min(std::time::Duration::from_millis(50));
    options
}

fn schedule(runtime: &Runtime, compiled: &Compiled) {
    let Ok(plugin) = runtime.link::<SchedulerWorld>(compiled, options(compiled)) else { return };
    let Ok(mut instance) = plugin.self_test() else { return };
    let delta = Delta {
        full: true,
        slots: 3,
        rows: &[],
        live: &[],
        dictionaries: &[],
        s64_columns: &[],
        u32_columns: &[],
        list_columns: &[],
    };
    let _ = instance.sync(&delta);
    let _ = instance.prepare(1, b"{}");
    let _ = instance.filter(1, &[]);
    let _ = instance.score(1, &[0]);
    let _ = instance.explain(1, &[0, 1]);
    let _ = instance.sort_key(b"{}");
}

fn admit(runtime: &Runtime, compiled: &Compiled) {
    let Ok(plugin) = runtime.link::<AdmissionWorld>(compiled, options(compiled)) else { return };
    let request = Request {
        operation: 1,
        group: String::new(),
        version: "v1".to_owned(),
        resource: "pods".to_owned(),
        subresource: String::new(),
        kind: "Pod".to_owned(),
        namespace: "shop".to_owned(),
        name: "web".to_owned(),
        dry_run: false,
        object: b"{}".to_vec(),
        old_object: Vec::new(),
        context: Vec::new(),
        attributes: b"{}".to_vec(),
        seed: 1,
    };
    let mut slot = Slot::new(Arc::new(plugin));
    let _ = slot.mutate(std::slice::from_ref(&request));
    let _ = slot.validate(&[request]);
}

/// An accepted response stays within what the host can execute and store; a rejected one gets an error message.
fn answer(input: &[u8]) -> Result<()> {
    let plain: Value = serde_json::from_slice(input).unwrap_or_default();
    let items = plain.get("plans").and_then(Value::as_array).map_or(1, Vec::len);
    let response = match Response::parse(input, items) {
        Ok(response) => response,
        Err(error) => {
            ensure!(!error.to_string().is_empty(), "the error message is empty");
            return Ok(());
        }
    };
    ensure!(response.plans.len() == items, "{} plans for {items} items", response.plans.len());
    ensure!(items <= 256, "{items} plans");
    let writes = response.plans.iter().flat_map(|plan| &plan.writes);
    let objects: usize = writes.map(|write| write.count.unwrap_or(1).min(10_000)).sum();
    ensure!(objects <= 100_000, "{objects} writes");
    for plan in &response.plans {
        let memo = serde_json::to_vec(&plan.memo)?.len();
        ensure!(memo <= 64 << 10, "a memo of {memo} bytes");
    }
    Ok(())
}

/// The request body decoder returns the same value as a plain JSON parser, or an error.
fn document(input: &[u8]) -> Result<()> {
    let plain: Option<Value> = serde_json::from_slice(input).ok();
    if let Ok(decoded) = orlop_apimachinery::schema::decode::parse_json(input) {
        ensure!(
            plain.is_some_and(|plain| plain == decoded.value),
            "a plain JSON parser returns a different value"
        );
    }
    Ok(())
}

/// A parsed document survives a round trip, and configuration parses like any other document. JSON input can be written
/// too.
fn yaml(input: &[u8]) -> Result<()> {
    for document in orlop_yaml::documents(input) {
        let Ok(document) = document else { break };
        let Ok((value, duplicates)) = document.to_value() else { continue };
        returns(&value)?;
        if duplicates.is_empty() {
            ensure!(document.parse::<Value>()? == value, "typed parsing returns a different value");
        }
    }
    match serde_json::from_slice::<Value>(input) {
        Ok(mut value) => {
            whole(&mut value);
            returns(&value)
        }
        Err(_) => Ok(()),
    }
}

/// Checks that a value survives a write and read round trip.
fn returns(value: &Value) -> Result<()> {
    let text = orlop_yaml::to_string(value);
    let read = match orlop_yaml::documents(text.as_bytes()).next() {
        Some(document) => document?.to_value()?.0,
        None => Value::Null,
    };
    ensure!(read == *value, "{value} became {read} in a round trip through\n{text}");
    Ok(())
}

/// In YAML, 3.0 is 3.
fn whole(value: &mut Value) {
    match value {
        Value::Number(number) if number.is_f64() => {
            let text = number.as_f64().map(|float| format!("{float:.0}")).unwrap_or_default();
            let is_whole = number.as_f64().is_some_and(|float| float.fract() == 0.0 && float.abs() < 1e21);
            let integer =
                text.parse::<i64>().map(Value::from).or_else(|_| text.parse::<u64>().map(Value::from));
            if let (true, Ok(integer)) = (is_whole, integer) {
                *value = integer;
            }
        }
        Value::Array(items) => items.iter_mut().for_each(whole),
        Value::Object(members) => members.values_mut().for_each(whole),
        _ => {}
    }
}

/// A patch that fails changes nothing, and applying a diff yields the document that it was computed for.
fn patch(input: &[u8]) -> Result<()> {
    let Ok(mut pair) = serde_json::from_slice::<Value>(input) else { return Ok(()) };
    let Some(fields) = pair.as_object_mut() else { return Ok(()) };
    let (Some(target), Some(patch)) = (fields.remove("target"), fields.remove("patch")) else {
        return Ok(());
    };
    let mut patched = target.clone();
    if json_patch(&mut patched, &patch).is_err() {
        ensure!(patched == target, "a failed patch changed the target");
    }
    let mut merged = target.clone();
    merge_patch(&mut merged, &patch);
    let once = merged.clone();
    merge_patch(&mut merged, &patch);
    ensure!(merged == once, "the merge patch is not idempotent");
    if target.is_object() && once.is_object() {
        let mut rebuilt = target.clone();
        merge_patch(&mut rebuilt, &merge_diff(&target, &once));
        ensure!(rebuilt == once, "applying the diff does not yield the target");
    }
    Ok(())
}

/// A quantity survives a parse and format round trip.
fn text(input: &[u8]) -> Result<()> {
    let Ok(text) = std::str::from_utf8(input) else { return Ok(()) };
    let _ = Selector::parse(text);
    let _ = FieldSelector::parse(text);
    if let Ok(quantity) = Quantity::parse(text) {
        let again = Quantity::parse(&quantity.to_string())?;
        ensure!(again == quantity, "{text} became {again}");
    }
    Ok(())
}

fn configuration(input: &[u8]) -> Result<()> {
    let Ok(text) = std::str::from_utf8(input) else { return Ok(()) };
    let known = ["NodeName".to_owned(), "NodeResourcesFit".to_owned()];
    let _ = SchedulerConfig::parse(text, &known);
    Ok(())
}
