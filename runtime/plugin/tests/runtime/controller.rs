//! Controllers that misbehave are refused or contained, each within its deadline.

use orlop_plugin::controller::ControllerWorld;
use orlop_plugin::{PluginOptions, Runtime, RuntimeOptions, Slot};
use orlop_plugin_fixtures::controller::{BAD, ONE, clerk, importing};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Far above every deadline, far below for ever: machines that run tests are busy.
const SOON: Duration = Duration::from_secs(20);

fn slot(runtime: &Runtime, module: &[u8]) -> Slot<ControllerWorld> {
    let compiled = runtime.compile(module).unwrap();
    let options = PluginOptions::from_manifest(compiled.manifest());
    Slot::new(Arc::new(runtime.link(&compiled, options).unwrap()))
}

#[test]
fn each_misbehaviour_ends_in_its_error_and_leaves_the_others_alone() {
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
fn what_is_not_offered_is_not_imported() {
    let runtime = Runtime::new(&RuntimeOptions::default()).unwrap();
    let said = runtime.compile(&importing()).err().unwrap().to_string();
    assert!(said.contains("it imports \"other:sockets/tcp@0.2.0\""), "{said}");
}

#[test]
fn an_answer_is_as_long_as_the_host_allows() {
    let runtime = Runtime::new(&RuntimeOptions::default()).unwrap();
    let compiled = runtime.compile(&clerk(&" ".repeat(100_000), "")).unwrap();
    for (output_bytes, fits) in [(200_000, true), (50_000, false)] {
        let mut options = PluginOptions::from_manifest(compiled.manifest());
        options.limits.output_bytes = output_bytes;
        let mut slot: Slot<ControllerWorld> = Slot::new(Arc::new(runtime.link(&compiled, options).unwrap()));
        match slot.reconcile(b"{}") {
            Ok(answer) => assert!(fits && answer.len() == 100_000),
            Err(error) => assert!(!fits && error.reason() == "BadOutput", "{error}"),
        }
    }
}
