//! Controllers that fail in every way. Each failure is counted against its revision and discards the instance. If a
//! canary fails, the active revision decides.

use super::*;
use orlop_plugin_fixtures::controller::assemble;
use std::time::Duration;

/// Bodies of `reconcile`, each with its expected failure. Their response is at address 1024.
const BAD: [(&str, &str, &str, &str); 10] = [
    ("traps", "", "unreachable", "Trap"),
    ("calls itself without end", "", "(drop (call $recurse (i32.const 0))) unreachable", "Trap"),
    ("loops", "", "(loop $forever (br $forever)) unreachable", "Deadline"),
    (
        "eats memory",
        "",
        "(loop $more (drop (memory.grow (i32.const 16))) (br $more)) unreachable",
        "MemoryLimit",
    ),
    ("babbles", "no plans", ANSWER, "BadOutput"),
    ("answers for nobody", r#"{\"plans\": []}"#, ANSWER, "BadOutput"),
    ("answers for too many", r#"{\"plans\": [{}, {}, {}]}"#, ANSWER, "BadOutput"),
    ("misspells a field", r#"{\"plans\": [{\"afterMillis\": 5}, {}]}"#, ANSWER, "BadOutput"),
    ("plans a status", r#"{\"plans\": [{\"status\": {\"a\": 1}}, {}]}"#, ANSWER, "BadOutput"),
    ("plans nonsense", r#"{\"plans\": [{\"writes\": [{\"op\": \"explode\"}]}, {}]}"#, ANSWER, "BadOutput"),
];

/// Returns the text at 1024.
pub(super) const ANSWER: &str =
    "(i32.store8 (i32.const 64) (i32.const 0)) (i32.store (i32.const 68) (i32.const 1024))
    (i32.store (i32.const 72) (global.get $length)) (i32.const 64)";

/// A controller `publisher` that watches what the earlier build watches.
pub(super) fn hostile(runtime: &Runtime, text: &str, body: &str) -> Arc<ActivePlugin> {
    let section = serde_json::json!({
        "name": "publisher", "primary": { "apiVersion": "v1", "resource": "namespaces" },
        "watches": [{ "apiVersion": "v1", "resource": "namespaces", "keys": [{ "by": "self" }] }],
    });

    let length = text.replace('\\', "").len();
    let module = format!(
        r#"(module
            (memory (export "memory") 2)
            (data (i32.const 1024) "{text}")
            (global $length i32 (i32.const {length}))
            (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 65536))
            (func $recurse (param i32) (result i32)
                (i32.add (i32.const 1) (call $recurse (i32.add (local.get 0) (i32.const 1)))))
            (func (export "orlop:types/lifecycle@1.0.0#init") (param i32 i32) (result i32) (i32.const 32))
            (func (export "orlop:types/lifecycle@1.0.0#self-test") (result i32) (i32.const 32))
            (func (export "orlop:controller/reconciler@1.0.0#reconcile") (param i32 i32) (result i32) {body}))"#
    );
    let manifest = serde_json::json!({
        "manifestVersion": 1, "name": "publisher", "kind": "controller",
        "world": "orlop:controller/controller@1.0.0",
        "limits": { "memoryBytes": 1 << 20, "deadlineMilliseconds": 100 },
        "controller": section,
    });
    let module = assemble(&module, &manifest.to_string());
    revision(runtime.compile(&module).unwrap(), b"{}".to_vec())
}

pub(super) fn runtime() -> Runtime {
    Runtime::new(&orlop_plugin::RuntimeOptions::default()).unwrap()
}

#[test]
fn each_failure_is_counted_until_the_breaker_opens() {
    let runtime = runtime();
    let request =
        br#"{"now":1,"items":[{"key":{"namespace":"","name":"a"}},{"key":{"namespace":"","name":"b"}}]}"#;
    for (what, text, body, reason) in BAD {
        let bad = hostile(&runtime, text, body);
        let spec = spec(&runtime, Some(&bad), &bad, declaration(&bad).unwrap(), Arc::default()).unwrap();
        let began = Instant::now();
        for i in 1..=3 {
            // After a failure the instance is dropped and another one made, as the controller manager does.
            let mut instance = spec.plugin.instantiate().unwrap();
            assert!(instance.reconcile(request, 2).is_err(), "{what}");
            drop(instance);
            let report = bad.health.report();
            assert_eq!(report.failures, i, "{what}");
            assert_eq!(report.last.as_ref().unwrap().0, reason, "{what}: {report:?}");
            assert_eq!(report.open, i == 3, "{what}: too many are too many");
        }
        assert!(began.elapsed() < Duration::from_secs(20), "{what}: {:?}", began.elapsed());
        assert_eq!(bad.health.memory_bytes(), 0, "{what}: nothing is left of it");
    }
}

#[test]
fn a_failing_canary_affects_no_key() {
    let runtime = runtime();
    for (what, text, body, reason) in BAD {
        let bad = hostile(&runtime, text, body);
        let mut bench = Bench::between(&runtime, true, bad.clone(), Mode::Canary { percent: 100 });
        assert_eq!(bench.ask(2), [OLD, OLD], "{what}");
        let report = bad.health.report();
        assert_eq!((report.failures, report.last.unwrap().0), (1, reason), "{what}");
    }
}

#[tokio::test]
async fn a_failing_shadow_delays_nothing() {
    let runtime = runtime();
    for (what, text, body, reason) in BAD {
        let bad = hostile(&runtime, text, body);
        let mut bench = Bench::between(&runtime, true, bad.clone(), Mode::Shadow);
        assert_eq!(bench.ask(2), [OLD, OLD], "{what}");
        orlop_testkit::eventually(what, || bad.health.report().failures == 1).await.unwrap();
        assert_eq!(bad.health.report().last.unwrap().0, reason, "{what}");
        assert_eq!(bench.candidate.comparison.numbers().compared, 0, "{what}: it said nothing");
    }
}

#[test]
fn failures_on_one_key_do_not_suspend_a_controller_that_handles_others() {
    let runtime = runtime();
    let body = format!("(if (i32.gt_u (local.get 1) (i32.const 1000)) (then unreachable)) {ANSWER}");
    let picky = hostile(&runtime, r#"{\"plans\": [{}]}"#, &body);
    let spec = spec(&runtime, Some(&picky), &picky, declaration(&picky).unwrap(), Arc::default()).unwrap();
    let poison = serde_json::json!({ "now": 1, "items": [{ "object": "x".repeat(2000) }] }).to_string();
    for _ in 0..5 {
        assert!(spec.plugin.instantiate().unwrap().reconcile(poison.as_bytes(), 1).is_err());
        spec.plugin.failed(&PluginFailure::InputTooLarge("too many pods".to_owned()));
    }
    assert_eq!(picky.health.report().failures, 10);
    assert!(!picky.health.take_tripped() && !spec.plugin.is_broken());
}
