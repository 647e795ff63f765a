//! A secondary scheduler, beside the cluster's own.

use crate::scripted::{add_node, object, on, pod, put, remove, run, summarize};
use orlop_native_plugins::Builtin;
use orlop_scheduler::engine::Engine;
use orlop_scheduler::framework::PluginFactory;
use orlop_scheduler::profile::{Enabled, Profile};
use orlop_scheduler::queue::Backoff;
use orlop_scheduler::surroundings::Surrounding;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

fn engine() -> (Engine, Instant) {
    let plugins = ["PrioritySort", "NodeResourcesFit", "DefaultPreemption"];
    let plugins = plugins.map(|name| Enabled::new(Builtin.open(name, &json!({})).unwrap()));
    let mut engine = Engine::new(vec![Profile::new("orlop".into(), plugins.into())], Backoff::default(), 7);
    engine.make_secondary();
    add_node(&mut engine, "a", "4");
    (engine, Instant::now())
}

fn ours(cpu: &str, priority: i32) -> Value {
    let mut pod = pod("ours", cpu, priority);
    pod["spec"]["schedulerName"] = json!("orlop");
    pod
}

fn nominated_by_another_scheduler() -> Value {
    let mut pod = pod("theirs", "4", 10);
    pod["spec"]["schedulerName"] = json!("default-scheduler");
    pod["status"] = json!({"nominatedNodeName": "a"});
    pod
}

#[track_caller]
fn check(engine: &mut Engine, now: Instant, prefixes: &[&str]) {
    let actions = summarize(&run(engine, now));
    let is_expected = actions.iter().zip(prefixes).all(|(action, prefix)| action.starts_with(prefix));
    assert!(is_expected && actions.len() == prefixes.len(), "{actions:?}");
}

#[test]
fn another_schedulers_nomination_holds_capacity() {
    let (mut engine, now) = engine();
    put(&mut engine, &nominated_by_another_scheduler(), now);
    put(&mut engine, &ours("1", 10), now);
    check(&mut engine, now, &["ours Unschedulable"]);

    remove(&mut engine, "theirs", now);
    check(&mut engine, now + Duration::from_secs(2), &["bind ours to a"]);
}

#[test]
fn another_schedulers_pod_is_not_preempted() {
    let (mut engine, now) = engine();
    put(&mut engine, &on(pod("low", "4", 0), "a"), now);
    put(&mut engine, &ours("1", 20), now);
    check(&mut engine, now, &["ours Unschedulable"]);
}

#[test]
fn preemption_does_not_clear_another_schedulers_nomination() {
    let (mut engine, now) = engine();
    let mut low = on(pod("low", "4", 0), "a");
    low["spec"]["schedulerName"] = json!("orlop");
    put(&mut engine, &low, now);
    put(&mut engine, &nominated_by_another_scheduler(), now);
    put(&mut engine, &ours("1", 20), now);
    check(&mut engine, now, &["evict low", "ours Unschedulable"]);
}

#[test]
fn pods_with_unsupported_features_stay_pending() {
    for (part, field, value) in [
        ("spec", "resourceClaims", json!([{"name": "gpu", "resourceClaimName": "gpu"}])),
        ("metadata", "labels", json!({"orlop.dev/queue": "main"})),
        ("metadata", "labels", json!({"orlop.dev/queued-job": "forged"})),
    ] {
        let (mut engine, now) = engine();
        let mut pod = ours("1", 0);
        pod["metadata"]["annotations"] = json!({"orlop.dev/submission": "{}"});
        pod[part][field] = value;
        put(&mut engine, &pod, now);
        check(&mut engine, now, &["ours UnsupportedFeature"]);
        assert_eq!(engine.next_wakeup(), None);
    }
}

#[test]
fn a_pod_waits_while_its_job_names_a_queue() {
    let (mut engine, now) = engine();
    let job = object(&json!({"metadata": {"name": "train", "labels": {"orlop.dev/queue": "main"}}}));
    let mut pod = ours("1", 0);
    pod["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "batch/v1", "kind": "Job", "name": "train", "uid": "j", "controller": true}]);

    engine.surrounding(Surrounding::Job, "ns", "train", Some(&job), now);
    put(&mut engine, &pod, now);
    check(&mut engine, now, &["ours UnsupportedFeature"]);

    engine.surrounding(Surrounding::Job, "ns", "train", None, now);
    check(&mut engine, now, &["bind ours to a"]);
}

#[test]
fn a_condition_that_was_not_written_is_requested_again() {
    let (mut engine, now) = engine();
    put(&mut engine, &ours("8", 0), now);
    check(&mut engine, now, &["ours Unschedulable"]);

    engine.condition_failed(&"uid-ours".into(), now);
    check(&mut engine, now + Duration::from_secs(2), &["ours Unschedulable"]);
}
