//! Patches of plugins that mean no good: each is the plugin's failure, and costs the host next to nothing.

use crate::admission::wire;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

fn refused(patch: &Value) -> String {
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "name": "p", "namespace": "a", "annotations": { "x": "y".repeat(1000) } },
        "spec": { "containers": [] },
    });
    let began = Instant::now();
    let error = wire::apply(Some(&mut pod), patch.to_string().as_bytes()).unwrap_err();
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
    assert_eq!(error.reason(), "BadOutput");
    error.to_string()
}

#[test]
fn none_fills_the_memory_or_the_stack() {
    // Twice as much each time: 2^40 bytes would be needed.
    let copies: Vec<Value> = (0..40)
        .map(|i| json!({ "op": "copy", "from": "/metadata/annotations", "path": format!("/metadata/annotations/{i}") }))
        .collect();
    let said = refused(&json!(copies));
    assert!(said.contains("the accumulated size increase of copy"), "{said}");

    // Twice as deep each time.
    let mut deep = vec![json!({ "op": "add", "path": "/spec/x", "value": { "x": {} } })];
    let mut path = "/spec/x/x".to_owned();
    for _ in 0..20 {
        let below = path.strip_prefix("/spec/x").unwrap().to_owned();
        deep.push(json!({ "op": "copy", "from": "/spec/x", "path": format!("{path}/x") }));
        path = format!("{path}/x{below}");
    }
    let said = refused(&json!(deep));
    assert!(said.contains("nested more than 128 deep"), "{said}");

    let said = refused(&json!(vec![json!({ "op": "test", "path": "/kind", "value": "Pod" }); 10_001]));
    assert!(said.contains("10000"), "{said}");
}

#[test]
fn none_ends_the_thread_that_applies_it() {
    // To take these back after the move failed, the first would have to be taken from where it no longer is.
    let said = refused(&json!([
        { "op": "add", "path": "/spec/new", "value": {} },
        { "op": "move", "from": "/spec", "path": "/nowhere/else" },
    ]));
    assert!(said.contains("move operation does not apply"), "{said}");
    for patch in [json!({}), json!([{ "op": "explode" }]), json!([{ "op": "remove", "path": "spec" }])] {
        assert!(refused(&patch).contains("is no JSON Patch"), "{patch}");
    }
}

#[test]
fn none_gives_the_object_another_name() {
    for operation in [
        json!({ "op": "replace", "path": "/metadata/name", "value": "q" }),
        json!({ "op": "remove", "path": "/metadata" }),
        json!({ "op": "copy", "from": "/kind", "path": "/metadata/namespace" }),
        json!({ "op": "move", "from": "/kind", "path": "/spec/kind" }),
    ] {
        let said = refused(&json!([operation]));
        assert!(said.contains("changes the object's kind, name, namespace"), "{operation}: {said}");
    }
}
