//! Plugins receive no more syncs and calls than necessary.

use crate::listener::Listener;
use crate::scripted::{add_node, pod, put, run, summarize};
use orlop_native_plugins::Builtin;
use orlop_scheduler::engine::Engine;
use orlop_scheduler::framework::{PluginFactory, Prepared};
use orlop_scheduler::profile::{Enabled, Profile};
use orlop_scheduler::queue::Backoff;
use serde_json::json;
use std::time::Instant;

/// The plugin beside one that spreads pods over four nodes that are alike.
fn engine(listener: Listener) -> (Engine, Instant) {
    let fit = Enabled::new(Builtin.open("NodeResourcesFit", &json!({})).unwrap());
    let profile = Profile::new("default-scheduler".into(), vec![fit, Enabled::new(Box::new(listener))]);
    let mut engine = Engine::new(vec![profile], Backoff::default(), 1);
    for name in ["a", "b", "c", "d"] {
        add_node(&mut engine, name, "8");
    }
    (engine, Instant::now())
}

/// Places the pods one after the other.
fn place(engine: &mut Engine, names: std::ops::Range<u32>, cpu: &str, now: Instant) {
    for name in names {
        put(engine, &pod(&format!("p{name}"), cpu, 0), now);
        assert_eq!(summarize(&run(engine, now)).len(), 1);
    }
}

#[test]
fn a_row_by_row_plugin_is_called_once_for_identical_nodes() {
    let section = json!({ "hooks": ["score"], "columns": ["requested.pods"], "rowByRow": true });
    let (listener, calls) = Listener::new(&section);
    let (mut engine, now) = engine(listener);
    place(&mut engine, 0..2, "1", now);
    let reported = calls.take();
    assert_eq!((reported.len(), &*reported[0], &*reported[1]), (4, "sync all [0, 1, 2, 3]", "prepare 1"));
    assert!(
        reported[2].starts_with("sync [") && reported[3].starts_with("score ["),
        "the first node with a pod: {reported:?}"
    );
    place(&mut engine, 2..5, "1", now);
    assert!(calls.take().is_empty(), "all others with one pod are like the first");
    place(&mut engine, 5..6, "1", now);
    let reported = calls.take();
    assert_eq!(reported.len(), 2, "the first node with two pods: {reported:?}");
    assert!(
        reported[0].starts_with("sync [") && reported[0].matches(',').count() == 3,
        "all that was kept back: {reported:?}"
    );
}

#[test]
fn a_plugin_that_skips_a_class_is_synced_later() {
    let section =
        json!({ "hooks": ["score"], "columns": ["requested.pods"], "podFields": ["computed.requests"] });
    let nothing = Prepared { skip_filter: true, skip_score: true, ..Prepared::default() };
    for is_observed in [false, true] {
        let (mut listener, calls) = Listener::new(&section);
        (listener.prepared, listener.is_observed) = (nothing.clone(), is_observed);
        let (mut engine, now) = engine(listener);
        place(&mut engine, 0..4, "1", now);
        let reported = calls.take();
        assert_eq!(reported.len(), if is_observed { 5 } else { 2 }, "{reported:?}");
        place(&mut engine, 4..5, "2", now);
        let reported = calls.take();
        assert_eq!(reported.len(), if is_observed { 2 } else { 1 }, "{reported:?}");
        assert_eq!(reported.last().unwrap(), "prepare 2");
    }
}

#[test]
fn a_plugin_that_stops_skipping_is_synced_before_it_scores() {
    let section =
        json!({ "hooks": ["score"], "columns": ["requested.pods"], "podFields": ["computed.requests"] });
    let (mut listener, calls) = Listener::new(&section);
    listener.skipped_classes = vec![1];
    let (mut engine, now) = engine(listener);
    place(&mut engine, 0..4, "1", now);
    assert_eq!(calls.take(), ["sync all [0, 1, 2, 3]", "prepare 1"]);
    place(&mut engine, 4..5, "2", now);
    assert_eq!(calls.take(), ["prepare 2", "sync [0, 1, 2, 3]"]);
}

#[test]
fn a_mirror_never_lags_enough_to_need_a_full_resync() {
    let section = json!({ "hooks": ["score"], "columns": ["requested.pods"] });
    let (mut listener, calls) = Listener::new(&section);
    listener.prepared = Prepared { skip_filter: true, skip_score: true, ..Prepared::default() };
    let (mut engine, now) = engine(listener);
    for _ in 0..10_000 {
        place(&mut engine, 0..1, "1", now);
        crate::scripted::remove(&mut engine, "p0", now);
    }
    let reported = calls.take();
    let full = reported.iter().filter(|reported| reported.starts_with("sync all")).count();
    assert_eq!(full, 1);
    assert!((10..30).contains(&reported.len()), "told {} times", reported.len());
}

#[test]
fn a_plugin_receives_the_bulky_fields_that_it_declares() {
    for field in ["spec", "spec.containers", "spec.containers[]", "spec.containers[].env[].value"] {
        let (listener, calls) = Listener::new(&json!({ "hooks": ["score"], "podFields": [field] }));
        let (mut engine, now) = engine(listener);
        for name in ["first", "second"] {
            let mut pod = pod(name, "1", 0);
            pod["spec"]["containers"][0]["env"] = json!([{ "name": "A", "value": name }]);
            put(&mut engine, &pod, now);
            run(&mut engine, now);
        }
        let classes = calls.take().iter().filter(|call| call.starts_with("prepare")).count();
        assert_eq!(classes, 2, "{field}");
    }
}
