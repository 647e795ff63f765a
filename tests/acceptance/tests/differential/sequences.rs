//! Seeded sequences of writes to one object, by several field managers and in all the ways that the API offers.

use crate::differential::normalize;
use crate::differential::objects::{Object, group, text};
use crate::differential::report::Report;
use crate::differential::servers::{APPLY, Controllers, JSON, MERGE, Server, Servers};
use crate::differential::variations::{changeable, replace};
use anyhow::Result;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};

const STEPS: usize = 20;

/// The objects with the label `differential.orlop.dev/sequences`.
pub(crate) fn is_subject(object: &Object) -> bool {
    object.manifest["metadata"]["labels"]["differential.orlop.dev/sequences"].is_string()
}

struct Write {
    method: &'static str,
    content_type: &'static str,
    /// Subresource and query.
    suffix: String,
    /// `None` sends the object back as it was read.
    body: Option<Value>,
}

/// Runs one sequence on a copy of the object. It ends early once the servers are in different states.
pub(crate) fn compare(servers: &Servers, template: &Object, seed: u64, report: &mut Report) -> Result<()> {
    let mut object = template.clone();
    object.manifest["metadata"]["name"] = format!("{}-{seed}", template.name()).into();
    let mut random = StdRng::seed_from_u64(seed);
    let first = if random.random() {
        Write {
            method: "POST",
            content_type: JSON,
            suffix: String::new(),
            body: Some(object.manifest.clone()),
        }
    } else {
        patch(APPLY, "?fieldManager=differential-a", object.manifest.clone())
    };
    let writes = [first].into_iter().chain(std::iter::repeat_with(|| next_write(&object, &mut random)));
    let mut history = Vec::new();
    for (step, write) in writes.take(STEPS).enumerate() {
        let answers = servers.both(|server| send(server, &object, &write))?;
        let request = format!("{} {} {}", write.method, write.content_type, write.suffix);
        history.push(format!("{request} -> {} {}", answers[0]["code"], write.body.unwrap_or_default()));
        if !report.compare(&object, &format!("{request} (seed {seed}, step {step})"), &answers) {
            println!("writes to {}:\n  {}", object.path(), history.join("\n  "));
            break;
        }
        if answers[0]["code"] != answers[1]["code"] {
            break;
        }
    }
    Ok(())
}

fn send(server: &Server, object: &Object, write: &Write) -> Result<Value> {
    let before = server.get(&object.path())?.body;
    let version = &before["metadata"]["resourceVersion"];
    let mut body = write.body.clone().unwrap_or_else(|| before.clone());
    if write.method == "PUT" {
        body["metadata"]["resourceVersion"] = version.clone();
    }
    let path = if write.method == "POST" { object.collection.clone() } else { object.path() };
    let answer = server.send(write.method, &format!("{path}{}", write.suffix), write.content_type, &body)?;
    let mut answer = normalize::answer(answer, Controllers::Stopped);
    let after = server.get(&object.path())?;
    answer["written"] = (after.body["metadata"]["resourceVersion"] != *version).into();
    // The answer is the stored object, except for a Scale and a dry run.
    if write.suffix.starts_with("/scale") || write.suffix.contains("dryRun") {
        answer["stored"] = normalize::answer(after, Controllers::Stopped);
    }
    Ok(answer)
}

fn patch(content_type: &'static str, suffix: &str, body: Value) -> Write {
    Write { method: "PATCH", content_type, suffix: suffix.to_owned(), body: Some(body) }
}

fn next_write(object: &Object, random: &mut StdRng) -> Write {
    let manager = ["a", "a", "b", "c"].choose(random).unwrap_or(&"a");
    let query = format!(
        "?fieldManager=differential-{manager}{}",
        if random.random_ratio(1, 10) { "&dryRun=All" } else { "" }
    );
    let force = if random.random() { "&force=true" } else { "" };
    let is_custom = group(&object.manifest).ends_with(".example");
    let config = variant(&object.manifest, random);
    // Always a new value, and never zero: Kubernetes loses track of the owner in either case.
    let replicas = json!({"replicas": random.random_range(10..100_000)});
    let has_replicas = object.manifest["spec"]["replicas"].is_number();
    match random.random_range(0..14) {
        0 => Write { method: "PUT", content_type: JSON, suffix: query, body: Some(config) },
        1 => Write { method: "PUT", content_type: JSON, suffix: query, body: None },
        2 => patch(MERGE, &query, config),
        3 if !is_custom => patch("application/strategic-merge-patch+json", &query, config),
        4 => {
            let pointer = changeable(&object.manifest).choose(random).cloned().unwrap_or_default();
            let operation = match config.pointer(&pointer) {
                Some(value) => json!({"op": "add", "path": pointer, "value": value}),
                None => json!({"op": "remove", "path": pointer}),
            };
            patch("application/json-patch+json", &query, json!([operation]))
        }
        5 if has_replicas => patch(MERGE, &format!("/scale{query}"), json!({"spec": replicas})),
        6 if has_replicas => {
            let scale = json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": object.name()}, "spec": replicas});
            patch(APPLY, &format!("/scale{query}{force}"), scale)
        }
        7 if has_replicas => patch(MERGE, &format!("/status{query}"), json!({"status": replicas})),
        8 if has_replicas => {
            let mut config = config;
            config["status"] = replicas;
            // In 1.34, the metadata of a custom resource can be owned through its status.
            if is_custom {
                config["metadata"] = json!({"name": object.name()});
            }
            patch(APPLY, &format!("/status{query}{force}"), config)
        }
        _ => patch(APPLY, &format!("{query}{force}"), config),
    }
}

/// The manifest with a few fields left out, emptied, reordered or changed.
fn variant(manifest: &Value, random: &mut StdRng) -> Value {
    let (mut variant, fields) = (manifest.clone(), changeable(manifest));
    for _ in 0..random.random_range(0..5) {
        let Some(pointer) = fields.choose(random) else { break };
        let replacement = match (variant.pointer(pointer), random.random_range(0..4)) {
            (Some(Value::Number(number)), 1..) => {
                Some(json!(number.as_i64().unwrap_or(0) + random.random_range(1..3)))
            }
            (Some(Value::Bool(flag)), 1..) => Some(json!(!flag)),
            // Manifests mark the strings that may have other values.
            (Some(value), 1..) if text(value, "").starts_with("any") => {
                Some(json!(format!("any{}", random.random_range(0..3))))
            }
            (Some(Value::Array(items)), 1) => Some(items.iter().rev().cloned().collect()),
            (Some(Value::Array(_)), 2) => Some(json!([])),
            (Some(Value::Object(_)), 1) => Some(json!({})),
            (Some(Value::String(_)), 1..) => continue,
            _ => None,
        };
        replace(&mut variant, pointer, replacement);
    }
    variant
}
