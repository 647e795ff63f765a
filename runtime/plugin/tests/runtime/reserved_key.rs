//! Plugins never receive serde_json's reserved key.

use crate::frozen::request;
use orlop_apimachinery::raw::RESERVED_KEY;
use orlop_plugin::admission::AdmissionWorld;
use orlop_plugin::scheduler::SchedulerWorld;
use orlop_plugin::{Plugin, PluginOptions, Runtime, RuntimeOptions, Slot, World};
use orlop_plugin_fixtures::{admission, scheduler};
use serde_json::json;
use std::sync::Arc;

fn link<W: World>(wasm: &[u8]) -> Plugin<W> {
    let runtime = Runtime::new(&RuntimeOptions::default()).unwrap();
    let compiled = runtime.compile(wasm).unwrap();
    runtime.link(&compiled, PluginOptions::from_manifest(compiled.manifest())).unwrap()
}

/// Returns code that traps unless the first key of the JSON object at `address` begins with `_`.
fn expect_renamed(address: &str) -> String {
    format!("(if (i32.ne (i32.load8_u offset=2 {address}) (i32.const {})) (then unreachable))", b'_')
}

#[test]
fn the_key_is_renamed_in_the_object_and_the_context_of_a_request() {
    let object = expect_renamed("(i32.load offset=64 (local.get $ptr))");
    let context = expect_renamed("(i32.load (i32.load offset=80 (local.get $ptr)))");
    let body = admission::ALLOW.replacen("(block", &format!("{object} {context} (block"), 1);
    let mut slot = Slot::new(Arc::new(link::<AdmissionWorld>(&admission::plugin("Reader", &body))));

    let value = json!({ RESERVED_KEY: "x" });
    assert!(slot.mutate(&[request(value.clone(), vec![value])]).unwrap()[0].is_allowed());
}

#[test]
fn the_key_is_renamed_in_a_pod() {
    let body = format!("{} (i32.const 32)", expect_renamed("(local.get 1)"));
    let manifest = scheduler::manifest(r#"{"hooks": ["filter"]}"#);
    let plugin = link::<SchedulerWorld>(&scheduler::build(&manifest, &[], &[("plugin.prepare", &body)]));

    let pod = json!({ RESERVED_KEY: "x" }).to_string();
    assert_eq!(plugin.instantiate().unwrap().prepare(1, pod.as_bytes()).unwrap().unwrap().flags, 0);
}
