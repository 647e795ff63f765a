//! Tests with the built-in scheduler plugins and prepared responses.

use crate::golden::{self, unexpected_failures};
use crate::host::HOST;
use crate::workbench::{Host, Workbench};
use orlop_apimachinery::ErrorChain;
use orlop_plugin_fixtures::planner::{BAD, greedy, scripted};
use orlop_plugin_fixtures::{built_in, compiled};
use orlop_simulator::Modules;
use serde_json::{Value, json};
use std::path::Path;

fn workbench() -> Workbench {
    let scheduler_plugins = || {
        Modules::new(
            built_in().iter().map(|(_, wasm)| orlop_plugin_set::object::EmbeddedModule::Plain(wasm)),
            None,
            Some(compiled()),
        )
    };
    Workbench::deterministic(Host { scheduler_plugins, ..HOST }, Some(compiled())).unwrap()
}

/// Runs one node with 2 CPUs and these jobs.
fn run(workbench: &Workbench, wasm: &[u8], waiting: &Value) -> Result<Value, String> {
    let node = json!({ "metadata": { "name": "a" }, "status": { "allocatable": { "cpu": 2 } } });
    let directory = tempfile::tempdir().unwrap();
    let input = json!({ "nodes": [node], "waiting": waiting });
    std::fs::write(directory.path().join("case.json"), input.to_string()).unwrap();
    let test = golden::load(directory.path()).unwrap().remove(0);
    test.run(workbench, &workbench.load(wasm).unwrap()).map_err(|error| ErrorChain(&error).to_string())
}

#[test]
fn the_host_evaluates_the_steps_of_a_planner() {
    let (workbench, planner) = (workbench(), greedy("P"));
    let gang = |pods: u32| json!([{ "name": "late", "requests": { "cpu": 1 } }, { "name": "gang", "pods": pods, "requests": { "cpu": 1 }, "waited": "1m" }]);
    assert_eq!(
        run(&workbench, &planner, &gang(2)),
        Ok(json!({ "plan": { "steps": [{ "start": "gang" }] } }))
    );
    assert_eq!(
        run(&workbench, &planner, &gang(3)),
        Ok(json!({ "plan": { "steps": [{ "start": "late" }] } }))
    );

    for (what, response, code, reason) in BAD {
        let output = run(&workbench, &scripted("P", &[response], code), &gang(2)).unwrap();
        assert_eq!(output["plan"]["failure"]["reason"], *reason, "{what}");
        assert_eq!(unexpected_failures(&output, None).len(), 1, "{what}");
    }

    for (jobs, message) in [
        (json!([{ "name": "a", "timelimit": "1h" }]), "did you mean"),
        (json!([{ "name": "a", "timeLimit": 60 }]), "waiting[0].timeLimit must be a duration"),
        (json!([{ "name": "a", "pods": 0 }]), "waiting[0].pods must be a number from 1"),
        (json!([{ "name": "a", "requests": { "cpu": "much" } }]), "waiting[0]: "),
        (json!([{ "name": "a" }, { "name": "a" }]), "waiting[1].name must be unique"),
        (
            json!([{ "name": "a" }, { "name": "b", "queue": "other" }]),
            "waiting[1]: the planner would not receive",
        ),
    ] {
        let error = run(&workbench, &planner, &jobs).unwrap_err();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn the_built_in_planner_passes_its_golden_tests() {
    let workbench = workbench();
    let (_, wasm) = built_in().iter().find(|(name, _)| *name == "batch-planner").unwrap();
    let planner = workbench.load(wasm).unwrap();
    for test in golden::load(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../plugins/builtin/planners/batch/tests"),
    )
    .unwrap()
    {
        assert_eq!(
            Some(test.run(&workbench, &planner).unwrap()),
            test.expected().unwrap(),
            "{}",
            test.name()
        );
    }
}
