//! Malicious patches count as plugin failures and cost the host almost nothing.

use crate::wire;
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
fn a_patch_cannot_exhaust_memory_or_the_stack() {
    // Twice as much each time: 2^40 bytes would be needed.
    let copies: Vec<Value> = (0..40)
        .map(|i| json!({ "op": "copy", "from": "/metadata/annotations", "path": format!("/metadata/annotations/{i}") }))
        .collect();
    let message = refused(&json!(copies));
    assert!(message.contains("the accumulated size increase of copy"), "{message}");

    // Twice as deep each time.
    let mut deep = vec![json!({ "op": "add", "path": "/spec/x", "value": { "x": {} } })];
    let mut path = "/spec/x/x".to_owned();
    for _ in 0..20 {
        let below = path.strip_prefix("/spec/x").unwrap().to_owned();
        deep.push(json!({ "op": "copy", "from": "/spec/x", "path": format!("{path}/x") }));
        path = format!("{path}/x{below}");
    }
    let message = refused(&json!(deep));
    assert!(message.contains("nested more than 128 deep"), "{message}");

    let message = refused(&json!(vec![json!({ "op": "test", "path": "/kind", "value": "Pod" }); 10_001]));
    assert!(message.contains("10000"), "{message}");
}

#[test]
fn a_patch_cannot_crash_the_worker_thread() {
    // Undoing these after the failed move would remove a value that is no longer there.
    let message = refused(&json!([
        { "op": "add", "path": "/spec/new", "value": {} },
        { "op": "move", "from": "/spec", "path": "/nowhere/else" },
    ]));
    assert!(message.contains("move operation does not apply"), "{message}");
    for patch in [json!({}), json!([{ "op": "explode" }]), json!([{ "op": "remove", "path": "spec" }])] {
        assert!(refused(&patch).contains("is not a valid JSON Patch"), "{patch}");
    }
}

#[test]
fn a_patch_cannot_rename_the_object() {
    for operation in [
        json!({ "op": "replace", "path": "/metadata/name", "value": "q" }),
        json!({ "op": "remove", "path": "/metadata" }),
        json!({ "op": "copy", "from": "/kind", "path": "/metadata/namespace" }),
        json!({ "op": "move", "from": "/kind", "path": "/spec/kind" }),
    ] {
        let message = refused(&json!([operation]));
        assert!(message.contains("changes the object's kind, name, namespace"), "{operation}: {message}");
    }
}
