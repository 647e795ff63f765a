//! Controllers that misbehave are refused or contained, each within its deadline.

use orlop_plugin::controller::ControllerWorld;
use orlop_plugin::{PluginOptions, Runtime, RuntimeOptions, Slot};
use orlop_plugin_fixtures::controller::{BAD, ONE, clerk, importing};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Far longer than any deadline, because test hosts are busy.
const SOON: Duration = Duration::from_secs(20);

fn slot(runtime: &Runtime, module: &[u8]) -> Slot<ControllerWorld> {
    let compiled = runtime.compile(module).unwrap();
    let options = PluginOptions::from_manifest(compiled.manifest());
    Slot::new(Arc::new(runtime.link(&compiled, options).unwrap()))
}

#[test]
fn each_misbehaviour_returns_its_error_and_is_isolated() {
    let runtime = Runtime::new(&RuntimeOptions::default()).unwrap();
    let mut good = slot(&runtime, &clerk(ONE, ""));
    for (what, first, reason) in BAD {
        let mut bad = slot(&runtime, &clerk(ONE, first));
        for _ in 0..2 {
            let begun = Instant::now();
            let error = bad.reconcile(br#"{"now": 1, "items": []}"#).unwrap_err();
            assert_eq!(error.reason(), *reason, "{what}: {error}");
            assert!(begun.elapsed() < SOON, "{what}: {:?}", begun.elapsed());
        }
        assert_eq!(good.reconcile(b"{}").unwrap(), ONE.as_bytes(), "{what}: others go on");
    }
}

#[test]
fn unsupported_imports_are_rejected() {
    let runtime = Runtime::new(&RuntimeOptions::default()).unwrap();
    let message = runtime.compile(&importing()).err().unwrap().to_string();
    assert!(message.contains("the plugin imports \"other:sockets/tcp@0.2.0\""), "{message}");
}

#[test]
fn response_size_is_limited() {
    let runtime = Runtime::new(&RuntimeOptions::default()).unwrap();
    let compiled = runtime.compile(&clerk(&" ".repeat(100_000), "")).unwrap();
    for (output_bytes, fits) in [(200_000, true), (50_000, false)] {
        let mut options = PluginOptions::from_manifest(compiled.manifest());
        options.limits.output_bytes = output_bytes;
        let mut slot: Slot<ControllerWorld> = Slot::new(Arc::new(runtime.link(&compiled, options).unwrap()));
        match slot.reconcile(b"{}") {
            Ok(answer) => assert!(fits && answer.len() == 100_000),
            Err(error) => assert!(!fits && error.to_string().contains("the limit of 50000 bytes"), "{error}"),
        }
    }
}
