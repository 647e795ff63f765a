//! The interfaces of `orlop:extensions`: interpreted programs, generated manifests and metrics.

use orlop_plugin::controller::ControllerWorld;
use orlop_plugin::{
    Digest, Observer, PluginError, PluginOptions, Runtime, RuntimeOptions, SOURCE_SECTION, Sample, Slot,
};
use orlop_plugin_fixtures::interpreter::{code, module, sample};
use orlop_plugin_fixtures::{controller, section};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

#[derive(Debug, Default)]
struct Seen {
    compilations: AtomicUsize,
    warnings: Mutex<String>,
}

impl Observer for Seen {
    fn compiling(&self, _bytes: usize) {
        self.compilations.fetch_add(1, Ordering::Relaxed);
    }

    fn log(&self, _plugin: &str, level: u32, message: &str) {
        if level == 1 {
            self.warnings.lock().unwrap().push_str(message);
        }
    }
}

struct Fixture {
    runtime: Runtime,
    seen: Arc<Seen>,
    _cache: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let seen = Arc::new(Seen::default());
        let cache = Some(directory.path().join("cache"));
        let options = RuntimeOptions { cache, observer: Some(seen.clone()), ..RuntimeOptions::default() };
        Self { runtime: Runtime::new(&options).unwrap(), seen, _cache: directory }
    }

    fn open(&self, wasm: &[u8]) -> Slot<ControllerWorld> {
        let compiled = self.runtime.compile(wasm).unwrap();
        let options = PluginOptions::from_manifest(compiled.manifest());
        Slot::new(Arc::new(self.runtime.link(&compiled, options).unwrap()))
    }
}

fn manifest(metrics: &[Value]) -> String {
    json!({
        "manifestVersion": 1, "name": "lines", "kind": "controller", "world": "orlop:controller/controller@1.0.0",
        "controller": {}, "metrics": metrics,
    })
    .to_string()
}

fn with(mut wasm: Vec<u8>, name: &str, data: &str) -> Vec<u8> {
    section(&mut wasm, name, data.as_bytes());
    wasm
}

#[test]
fn programs_share_compiled_code_but_not_their_digests() {
    let fixture = Fixture::new();
    let manifest = manifest(&[]);
    assert_eq!(fixture.runtime.describe(&with(code(""), SOURCE_SECTION, &manifest)).unwrap(), manifest);

    for response in ["one", "two"] {
        let wasm = module(&format!("{manifest}\n{response}\nlater"), "");
        let mut slot = fixture.open(&wasm);
        assert_eq!(slot.plugin().digest(), Digest::of(&wasm));
        assert_eq!(slot.reconcile(b"{}").unwrap(), response.as_bytes());

        slot.clear();
        assert_eq!(slot.reconcile(b"{}").unwrap(), response.as_bytes(), "each instance loads the program");
    }
    assert_eq!(fixture.seen.compilations.load(Ordering::Relaxed), 1);

    let error = fixture.open(&module(&manifest, "unreachable")).reconcile(b"{}").unwrap_err();
    assert_eq!(error.reason(), "Trap", "another interpreter has its own code");
}

#[test]
fn code_that_is_in_use_is_not_loaded_again() {
    let seen = Arc::new(Seen::default());
    let without_cache = RuntimeOptions { observer: Some(seen.clone()), ..RuntimeOptions::default() };
    let runtime = Runtime::new(&without_cache).unwrap();
    let compile = |response| runtime.compile(&module(&format!("{}\n{response}", manifest(&[])), "")).unwrap();

    let in_use = [compile("one"), compile("two")];
    assert_eq!(seen.compilations.load(Ordering::Relaxed), 1);

    drop(in_use);
    compile("three");
    assert_eq!(seen.compilations.load(Ordering::Relaxed), 2, "unused code is released");
}

#[test]
fn a_syntax_error_rejects_the_module() {
    let fixture = Fixture::new();
    let wasm = with(with(code(""), SOURCE_SECTION, "!plugin.py:3"), "orlop:manifest", &manifest(&[]));

    for error in
        [fixture.runtime.describe(&wasm).unwrap_err(), fixture.open(&wasm).reconcile(b"{}").unwrap_err()]
    {
        assert_eq!(error.to_string(), "load failed: !plugin.py:3");
    }
}

#[test]
fn the_exports_are_needed_only_for_a_program_or_a_description() {
    let fixture = Fixture::new();
    let clerk = |source| with(controller::clerk("done", ""), SOURCE_SECTION, source);
    assert_eq!(fixture.open(&clerk("")).reconcile(b"{}").unwrap(), b"done");

    let error = fixture.open(&clerk("program")).reconcile(b"{}").unwrap_err();
    assert!(error.to_string().contains("the export `load`"), "{error}");
    let error = fixture.runtime.describe(&clerk("")).unwrap_err();
    assert!(error.to_string().contains("the export `describe`"), "{error}");
}

#[test]
fn only_the_manifest_may_follow_the_program() {
    let fixture = Fixture::new();
    let valid = module(&manifest(&[]), "");
    let truncated = valid[..valid.len() - 1].to_vec();

    for wasm in [with(valid.clone(), SOURCE_SECTION, "second"), with(valid, "other", ""), truncated] {
        assert!(matches!(orlop_plugin::inspect(&wasm), Err(PluginError::Malformed { .. })));
        assert!(matches!(fixture.runtime.compile(&wasm), Err(PluginError::Malformed { .. })));
    }
}

/// Calls a plugin with one metric twice, and returns the samples of the second call and all warnings.
fn observe(name: &str, kind: &str, code: &str) -> (Vec<Sample>, String) {
    let fixture = Fixture::new();
    let mut slot =
        fixture.open(&module(&manifest(&[json!({ "name": name, "type": kind, "labels": ["a"] })]), code));
    for _ in 0..2 {
        let _ = slot.reconcile(b"{}");
    }
    (slot.take_samples(), fixture.seen.warnings.lock().unwrap().clone())
}

#[test]
fn only_the_samples_of_the_latest_successful_call_are_kept() {
    let expected = Sample { metric: 0, labels: vec!["call".to_owned()], value: -2.5 };
    assert_eq!(observe("calls", "gauge", &sample(1, "-2.5")).0, [expected]);
    assert_eq!(observe("calls", "gauge", &(sample(1, "1") + "unreachable")).0, []);
}

#[test]
fn invalid_samples_are_dropped_with_a_warning() {
    let long_label =
        "(i32.store (i32.const 136) (i32.const 512)) (i32.store (i32.const 140) (i32.const 254))";
    for (name, code, kept, expected) in [
        ("other", sample(1, "1"), 0, "not in the manifest"),
        ("calls", sample(2, "1"), 0, "needs 1 label values"),
        ("calls", format!("{long_label} {}", sample(1, "1")), 0, "at most 253 bytes"),
        ("calls", sample(1, "-1") + &sample(1, "nan") + &sample(1, "0"), 1, "-1 is not a valid value"),
        ("calls", sample(1, "1").repeat(1001), 1000, "at most 1000 samples"),
    ] {
        let (samples, warnings) = observe(name, "counter", &code);
        assert_eq!(samples.len(), kept, "{expected}");
        assert!(warnings.contains(expected), "{warnings}");
    }
}
