//! A module of a retired form can be read, but not compiled.

use crate::frozen::frozen;
use orlop_plugin::{
    InterpretedModule, Interpreter, Kind, PluginError, Retired, Runtime, RuntimeOptions, inspect, retired,
};
use orlop_plugin_fixtures::{admission, interpreter, retired as fixture, section};
use serde_json::{Value, json};
use std::sync::Arc;

fn runtime() -> Runtime {
    Runtime::new(&RuntimeOptions::default()).unwrap()
}

#[test]
fn a_retired_module_keeps_its_manifest_and_is_refused_with_the_steps() {
    for (file, kind, form, world) in [
        ("node-name", Kind::Scheduler, Retired::Scheduler1, "orlop:scheduler@1,"),
        ("namespace-lifecycle", Kind::Admission, Retired::Admission1, "orlop:admission@1,"),
        ("things", Kind::Controller, Retired::PlansWithQueries, "orlop:controller@1 with `primaries`"),
    ] {
        let wasm = frozen(file);
        let inspection = inspect(&wasm).unwrap();
        assert_eq!((inspection.manifest.kind, inspection.retired), (kind, Some(form)));
        assert_eq!(retired(&wasm).unwrap(), Some(form));

        let error = runtime().compile(&wasm).err().unwrap();
        assert!(matches!(error, PluginError::Retired(found) if found == form), "{error}");
        assert_eq!(error.reason(), "RetiredWorld");

        let message = error.to_string();
        assert!(message.contains(world) && message.contains("`orlop plugin upgrade`"), "{message}");
    }
}

#[test]
fn the_exports_decide_about_an_admission_plugin() {
    let current = admission::manifest("Policy");
    assert_eq!(retired(&fixture::module(&current)).unwrap(), Some(Retired::Admission1));

    let outdated = current.replace("admission@2.0.0", "admission@1.0.0");
    let wasm = admission::build(&outdated, "", "(i32.const 32)", admission::ALLOW);
    assert_eq!(retired(&wasm).unwrap(), None);
    runtime().compile(&wasm).unwrap();
}

#[test]
fn the_exports_of_a_component_are_read() {
    for (version, expected) in [("1.0.0", Some(Retired::Admission1)), ("2.0.0", None)] {
        let text =
            format!(r#"(component (instance $i) (export "orlop:admission/plugin@{version}" (instance $i)))"#);
        let mut wasm = wat::parse_str(text).unwrap();
        section(&mut wasm, "orlop:manifest", admission::manifest("Policy").as_bytes());
        assert_eq!(retired(&wasm).unwrap(), expected);
    }
}

#[test]
fn only_a_handler_can_declare_primaries_or_queries() {
    let primaries = json!({ "primaries": [{ "apiVersion": "v1", "resource": "secrets" }] });
    let batches = json!({ "primaries": [], "watches": [{ "keys": [{ "by": "primaries" }] }] });
    for (package, section, queries, expected) in [
        ("controller", &primaries, Value::Null, Some(Retired::PlansWithQueries)),
        ("controller", &batches, json!({}), Some(Retired::PlansWithQueries)),
        ("controller", &batches, Value::Null, None),
        ("handler", &primaries, json!({}), None),
    ] {
        let manifest = json!({
            "manifestVersion": 1, "name": "c", "kind": "controller",
            "world": format!("orlop:{package}/controller@1.0.0"), "controller": section, "queries": queries,
        });
        assert_eq!(retired(&fixture::module(&manifest.to_string())).unwrap(), expected, "{manifest}");
    }
}

#[test]
fn a_program_is_retired_with_its_interpreter() {
    let mut sections = Vec::new();
    section(&mut sections, "orlop:source", b"program");
    section(&mut sections, "orlop:manifest", admission::manifest("Policy").as_bytes());
    let program = |code| {
        InterpretedModule::new(Arc::new(Interpreter::new(code, Kind::Admission).unwrap()), &sections).unwrap()
    };
    assert_eq!(program(interpreter::code("")).retired(), None);

    let module = program(fixture::code());
    assert_eq!(module.retired(), Some(Retired::Admission1));
    assert!(matches!(runtime().compile_interpreted(&module), Err(PluginError::Retired(Retired::Admission1))));
}
