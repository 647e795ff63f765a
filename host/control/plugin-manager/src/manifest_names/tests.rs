use super::*;
use serde_json::{Value, json};

fn unknown_of(kind: &str, section: &Value, permissions: &Value) -> Vec<String> {
    let world = match kind {
        "scheduler" => "orlop:scheduler/scheduler@2.0.0",
        "controller" => "orlop:controller/controller@1.0.0",
        _ => "orlop:admission/admission@1.0.0",
    };
    let manifest = json!({
        "manifestVersion": 1, "name": "m", "kind": kind, "world": world, "permissions": permissions, kind: section,
    });
    unknown(&Manifest::parse(manifest.to_string().as_bytes()).unwrap())
}

#[test]
fn built_in_plugins_use_only_known_names() {
    for (name, wasm) in orlop_plugin_fixtures::built_in() {
        assert_eq!(unknown(&orlop_plugin::inspect(wasm).unwrap().manifest), [""; 0], "{name}");
    }
}

#[test]
fn misspelt_names_are_found_with_their_place() {
    let none = json!([]);
    let scheduler = json!({
        "podFields": ["spec.nodeNmae", "computed.request", "computed.requests.cpu"],
        "placedPodFields": ["metadata.lables"],
        "watches": [{ "apiVersion": "v1", "resource": "configmap" },
                    { "apiVersion": "v1", "resource": "configmaps", "fields": ["dat"] }],
    });
    assert_eq!(
        unknown_of("scheduler", &scheduler, &none),
        [
            "scheduler.podFields[0]: a Pod has no field `spec.nodeNmae`; did you mean `spec.nodeName`?",
            "scheduler.podFields[1]: the host computes no field `request`; did you mean `requests`?",
            "scheduler.placedPodFields[0]: a Pod has no field `metadata.lables`; did you mean `metadata.labels`?",
            "scheduler.watches[0].resource: the core group has no resource `configmap`; did you mean `configmaps`?",
            "scheduler.watches[1].fields[0]: a ConfigMap has no field `dat`; did you mean `data`?",
        ]
    );
    let controller = json!({
        "name": "c", "primary": { "apiVersion": "apps/v1", "resource": "deployments" },
        "watches": [{ "apiVersion": "v1", "resource": "pods", "changed": ["status.phas"], "keys": [
            { "by": "self", "having": ["spec.nodename"] },
            { "by": "controller", "group": "apps", "kind": "Replicaset" },
            { "by": "selectors", "path": "spec.selectr" },
            { "by": "fixed", "name": "x", "path": "status.fase", "values": ["Failed"] },
        ] }],
        "inputs": [{ "name": "sets", "apiVersion": "apps/v1", "resource": "replicaset", "by": "owned" },
                   { "name": "on", "apiVersion": "v1", "resource": "pods", "by": "referencing", "path": "spec.node" }],
        "idle": { "input": "on", "lacks": ["spec.nodeSelectr"] },
    });
    let found = unknown_of("controller", &controller, &none);
    let places: Vec<&str> = found.iter().filter_map(|text| text.split(": ").next()).collect();
    assert_eq!(
        places,
        [
            "controller.watches[0].changed[0]",
            "controller.watches[0].keys[0].having[0]",
            "controller.watches[0].keys[1].kind",
            "controller.watches[0].keys[2].path",
            "controller.watches[0].keys[3].path",
            "controller.inputs[0].resource",
            "controller.inputs[1].path",
            "controller.idle.lacks[0]",
        ],
        "{found:#?}"
    );
    let admission = json!({
        "phases": ["validate"], "projection": ["spec.replicas", "spec.volums"],
        "rules": [{ "operations": ["*"], "apiGroups": [""], "resources": ["pods", "pod"] },
                  { "operations": ["*"], "apiGroups": ["apps"], "resources": ["deployments"] }],
        "context": [{ "name": "a", "apiVersion": "v1", "resource": "serviceaccounts",
                      "objectName": "{spec.serviceAccountNam|name|'default'}" }],
    });
    let permissions =
        json!([{ "apiGroups": ["", "apps"], "resources": ["pod", "deployments"], "verbs": ["crate"] }]);
    let found = unknown_of("admission", &admission, &permissions);
    let places: Vec<&str> = found.iter().filter_map(|text| text.split(": ").next()).collect();
    assert_eq!(
        places,
        [
            "permissions[0].resources[0]",
            "permissions[0].verbs[0]",
            "admission.rules[0].resources[1]",
            "admission.projection[1]",
            "admission.context[0].objectName",
        ],
        "{found:#?}"
    );
}

#[test]
fn custom_resources_are_not_checked() {
    let controller = json!({
        "name": "c", "primary": { "apiVersion": "example.org/v1", "resource": "websites" },
        "watches": [{ "apiVersion": "example.org/v1", "resource": "websites", "changed": ["spec.anything"],
                      "keys": [{ "by": "self" }, { "by": "controller", "group": "example.org", "kind": "Site" }] }],
    });
    let permissions =
        json!([{ "apiGroups": ["example.org"], "resources": ["websites/status"], "verbs": ["patch"] }]);
    assert_eq!(unknown_of("controller", &controller, &permissions), [""; 0]);
    let manifest = json!({
        "manifestVersion": 1, "name": "m", "kind": "controller", "world": "orlop:controller/controller@1.0.0",
        "controller": controller,
    });
    let manifest = Manifest::parse(manifest.to_string().as_bytes()).unwrap();
    assert!(resources(&manifest).contains(&Gvr::new("example.org", "v1", "websites")));
}
