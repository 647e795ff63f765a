//! The adapter between a real scheduler profile and small plugins of WebAssembly text.

use super::*;
use crate::Record;
use flate2::read::GzDecoder;
use orlop_plugin::manifest::Permission;
use orlop_plugin::{PluginOptions, Runtime, RuntimeOptions};
use orlop_plugin_fixtures::scheduler as fixture;
use orlop_plugin_set::access::grants;
use orlop_plugin_set::health::Health;
use orlop_scheduler::pod::PodFacts;
use orlop_scheduler::profile::{Enabled, Profile};
use orlop_scheduler::table::{NodeFacts, NodeTable};
use serde_json::{Value, json};
use std::io::Read;
use std::sync::Arc;
use std::time::{Duration, Instant};

fn open(wasm: &[u8]) -> (WasmPlugin, Arc<Health>) {
    let runtime = Runtime::new(&RuntimeOptions::default()).unwrap();
    let compiled = runtime.compile(wasm).unwrap();
    let options = PluginOptions {
        deadline: Duration::from_secs(10),
        ..PluginOptions::from_manifest(compiled.manifest())
    };
    let health = Arc::new(Health::new(Arc::default()));
    let plugin = runtime.link(&compiled, options).unwrap();
    (WasmPlugin::new(plugin, true, Box::new(Record::new(health.clone()))).unwrap(), health)
}

fn fixture(section: &str, bodies: &[(&str, &str)]) -> Vec<u8> {
    fixture::build(&fixture::manifest(section), &fixture::OPTIONAL, bodies)
}

/// Three nodes: a, b and c.
fn table() -> NodeTable {
    let mut table = NodeTable::new();
    for name in ["a", "b", "c"] {
        let node = json!({"metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}}});
        table.set_node(name, &NodeFacts::from_value(&node).unwrap());
    }
    table
}

/// Returns the feasible nodes for a pod.
fn feasible(plugins: Vec<WasmPlugin>, pod: Value) -> Result<u64, String> {
    let enabled = plugins.into_iter().map(|p| Enabled::new(Box::new(p))).collect();
    let mut profile = Profile::new("default-scheduler".to_owned(), enabled);
    let def = profile.definitions.define(&PodFacts::from_value(pod).value);
    let id = profile.open(&def);
    profile.evaluate(id, &table(), Instant::now()).map_err(|failed| failed.message)?;
    Ok(profile.classes.get(id).unwrap().feasible()[0])
}

#[test]
fn the_filters_of_two_plugins_are_combined() {
    let frozen =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/fixtures/frozen/0.4.0/node-name.wasm.gz");
    let mut first = Vec::new();
    GzDecoder::new(std::fs::File::open(frozen).unwrap()).read_to_end(&mut first).unwrap();
    let answer = fixture::list(1, &[0b0000_0110, 0, 0, 0, 0, 0, 0, 0]);
    let second = fixture(r#"{"hooks": ["filter"]}"#, &[("plugin.filter", &answer)]);
    let plugins = || vec![open(&first).0, open(&second).0];
    assert_eq!(feasible(plugins(), json!({"spec": {"nodeName": "b"}})), Ok(0b010));
    assert_eq!(feasible(plugins(), json!({"spec": {"nodeName": "a"}})), Ok(0));
    assert_eq!(feasible(plugins(), json!({"spec": {}})), Ok(0b110));
}

#[test]
fn bits_of_nonexistent_nodes_are_ignored() {
    let lie = fixture::list(1, &[0xff; 8]);
    let wasm = fixture(r#"{"hooks": ["filter"]}"#, &[("plugin.filter", &lie)]);
    assert_eq!(feasible(vec![open(&wasm).0], json!({})), Ok(0b111));
}

#[test]
fn a_corrupt_mirror_is_a_failure_that_is_counted() {
    // It returns the same checksum for every delta.
    let wrong = fixture::parts(&[12_345, 0], &[(0, &[])]);
    let wasm = fixture(
        r#"{"hooks": ["filter"], "columns": ["node.labels"]}"#,
        &[("plugin.sync", &wrong), ("plugin.filter", &fixture::list(1, &[0xff; 8]))],
    );
    let (plugin, health) = open(&wasm);
    let text = feasible(vec![plugin], json!({})).unwrap_err();
    assert!(text.contains("checksum"), "{text}");
    let report = health.report();
    assert_eq!(report.failures, 1);
    let (reason, message) = report.last.unwrap();
    assert_eq!(reason, "BadOutput");
    assert!(message.contains("the checksum of its mirror is wrong after a full sync"), "{message}");
}

#[test]
fn failures_discard_the_instance_and_open_the_breaker_until_a_pod_call_succeeds() {
    let wasm = fixture(r#"{"hooks": ["filter"]}"#, &[("plugin.filter", "unreachable")]);
    let (mut plugin, health) = open(&wasm);
    let delta = Delta { full: true, slots: 3, ..Delta::default() };
    for failures in 1..=3 {
        assert!(plugin.admits());
        plugin.sync(&delta).unwrap();
        plugin.prepare(1, b"{}").unwrap();
        assert!(matches!(plugin.filter(1, Rows::All), Err(PluginError::Trap { .. })));
        assert!(matches!(plugin.filter(1, Rows::All), Err(PluginError::Trap { .. })), "the instance is gone");
        assert_eq!(health.report().failures, failures, "a skipped call is not a failure");
        assert!(!health.report().open, "only the scheduler knows whether a pod was at fault");
        plugin.blame();
        plugin.reset().unwrap();
    }
    assert!(!plugin.admits() && health.report().open);
}

#[test]
fn zero_rows_cause_no_call() {
    let wasm = fixture(
        r#"{"hooks": ["filter", "score"]}"#,
        &[
            ("plugin.filter", "unreachable"),
            ("plugin.score", "unreachable"),
            ("plugin.explain", "unreachable"),
        ],
    );
    let (mut plugin, health) = open(&wasm);
    plugin.sync(&Delta { full: true, slots: 3, ..Delta::default() }).unwrap();
    assert!(plugin.filter(1, Rows::Some(&[])).unwrap().is_empty());
    assert!(plugin.score(1, Rows::Some(&[])).unwrap().is_empty());
    assert_eq!(plugin.explain(1, &[]).unwrap().offsets, [0]);
    assert_eq!(health.report().failures, 0);
}

#[test]
fn call_durations_and_memory_use_are_recorded() {
    let wasm = fixture(r#"{"hooks": ["filter"]}"#, &[("plugin.filter", "unreachable")]);
    let (mut plugin, health) = open(&wasm);
    assert!(health.memory_bytes() >= 65_536, "{}", health.memory_bytes());
    plugin.sync(&Delta { full: true, slots: 3, ..Delta::default() }).unwrap();
    assert!(plugin.filter(1, Rows::All).is_err());
    assert_eq!((health.memory_bytes(), health.latency.count()), (0, 2));
    plugin.reset().unwrap();
    assert!(health.memory_bytes() >= 65_536);
    drop(plugin);
    assert_eq!(health.memory_bytes(), 0);
}

#[test]
fn a_user_plugin_writes_only_what_its_manifest_requests() {
    let permissions: Vec<Permission> = serde_json::from_value(json!([
        { "apiGroups": [""], "resources": ["configmaps", "pods/binding"], "verbs": ["create"] },
    ]))
    .unwrap();
    let health = Arc::new(Health::new(Arc::default()));
    let builtin = Record::new(health.clone());
    let record = Record {
        user: "system:plugin:mine".to_owned(),
        permissions: grants(&permissions),
        ..Record::new(health)
    };
    let write = |op: &str, resource: &str, subresource: &str| {
        let body = (op == "create").then(|| json!({ "metadata": { "name": "a" } }));
        json!({ "op": op, "apiVersion": "v1", "resource": resource, "subresource": subresource, "name": "a", "body": body })
            .to_string()
            .into_bytes()
    };
    assert_eq!(record.refuses(&write("create", "configmaps", "")), None);
    assert_eq!(record.refuses(&write("create", "pods", "binding")), None);
    for (op, resource, subresource) in
        [("delete", "configmaps", ""), ("create", "secrets", ""), ("create", "pods", "")]
    {
        let refused = record.refuses(&write(op, resource, subresource)).unwrap();
        assert!(refused.contains(&format!("tried to {op} {resource} of API group \"\"")), "{refused}");
        assert_eq!(builtin.refuses(&write(op, resource, subresource)), None);
    }
    assert!(record.refuses(b"{").unwrap().contains("malformed"));
}

#[test]
fn the_longest_call_is_reported_once() {
    let (mut plugin, _) = open(&fixture(r#"{"hooks": ["filter"]}"#, &[]));
    plugin.release(1).unwrap();
    assert!(!plugin.take_longest_call().is_zero());
    assert!(plugin.take_longest_call().is_zero());
}

#[test]
fn a_cached_skip_that_has_read_the_clock_expires_with_its_minute() {
    let skips = fixture::parts(&[0, prepared::SKIP_FILTER | prepared::SKIP_SCORE], &[(0, &[])]);
    let prepare = fixture::until(30, &skips, &fixture::parts(&[0, 0], &[(0, &[])]));
    let (mut plugin, _) = open(&fixture(r#"{"hooks": ["filter"]}"#, &[("plugin.prepare", &prepare)]));

    assert!(!plugin.set_time(10_000) && !plugin.has_read_clock());
    assert!(plugin.prepare(1, b"{}").unwrap().skip_filter && plugin.has_read_clock());
    assert!(!plugin.set_time(59_999));
    assert!(plugin.prepare(2, b"{}").unwrap().skip_filter);

    assert!(plugin.set_time(60_000) && !plugin.has_read_clock());
    assert!(!plugin.prepare(3, b"{}").unwrap().skip_filter);
}
