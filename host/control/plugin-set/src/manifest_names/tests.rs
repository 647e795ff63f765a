use super::*;
use serde_json::{Value, json};

fn unknown_of(kind: &str, section: &Value, permissions: &Value) -> Vec<String> {
    names(&manifest_of(kind, section, permissions))
}

fn manifest_of(kind: &str, section: &Value, permissions: &Value) -> Manifest {
    let world = match kind {
        "scheduler" => "orlop:scheduler/scheduler@2.0.0",
        "controller" => "orlop:controller/controller@1.0.0",
        _ => "orlop:admission/admission@2.0.0",
    };
    let manifest = json!({
        "manifestVersion": 1, "name": "m", "kind": kind, "world": world, "permissions": permissions, kind: section,
    });
    Manifest::parse(manifest.to_string().as_bytes()).unwrap()
}

#[test]
fn built_in_plugins_use_only_known_names() {
    let mut found = Vec::new();
    for (name, wasm) in orlop_plugin_fixtures::built_in() {
        let messages = unknown(&orlop_plugin::inspect(wasm).unwrap().manifest);
        found.extend(messages.into_iter().map(|message| format!("{name}: {message}")));
    }
    found.retain(|message| !message.contains("controller.serviceAccount"));
    assert_eq!(found, [""; 0]);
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

#[track_caller]
fn assert_reports(kind: &str, section: &Value, words: &str) {
    let found = unknown(&manifest_of(kind, section, &json!([])));
    assert!(
        found.len() == usize::from(!words.is_empty()) && found.concat().contains(words),
        "{section}: {found:?}"
    );
}

fn merged(mut base: Value, patch: &Value) -> Value {
    orlop_apimachinery::patch::merge_patch(&mut base, patch);
    base
}

#[test]
fn admission_settings_that_match_nothing_are_found() {
    let rule = json!({ "operations": ["CREATE"], "apiGroups": [""], "resources": ["pods"] });
    for (change, words) in [
        (json!({ "apiGroups": ["v1"] }), "no API group `v1`"),
        (json!({ "apiGroups": ["apps/v1"], "resources": ["*"] }), "no API group"),
        (json!({ "apiGroups": ["example.org"], "resources": ["Website"] }), "lower case"),
        (json!({ "resources": ["pods/evict"] }), "`eviction`?"),
        (json!({ "resources": ["pods/exec"] }), "CONNECT"),
        (json!({ "resources": ["pods/ephemeralcontainers"] }), "UPDATE"),
        (json!({ "resources": ["pods/binding"] }), "UPDATE"),
        (json!({ "resources": ["pods/binding"], "operations": ["UPDATE"] }), ""),
        (json!({ "scope": "Cluster" }), "`scope`"),
        (json!({ "omit": ["metadata.labels.example.org/a"] }), "contains a dot"),
    ] {
        assert_reports(
            "admission",
            &json!({ "phases": ["validate"], "rules": [merged(rule.clone(), &change)] }),
            words,
        );
    }

    for (change, words) in [
        (json!({ "clusterScoped": true }), ""),
        (json!({ "clusterScoped": true, "objectName": "a" }), "is namespaced"),
        (json!({ "resource": "nodes" }), "set `clusterScoped`"),
        (json!({ "onlyFor": ["pod"] }), "`onlyFor`"),
        (json!({ "live": true }), "need `objectName`"),
        (json!({ "most": 0 }), "always empty"),
    ] {
        let context = merged(json!({ "name": "c", "apiVersion": "v1", "resource": "services" }), &change);
        assert_reports(
            "admission",
            &json!({ "phases": ["validate"], "rules": [rule], "context": [context] }),
            words,
        );
    }
}

#[test]
fn controller_and_scheduler_settings_that_match_nothing_are_found() {
    let primary = json!({ "apiVersion": "v1", "resource": "namespaces" });
    let watch = merged(primary.clone(), &json!({ "keys": [{ "by": "self" }] }));
    let input = |by: &str| json!([{ "name": "i", "apiVersion": "v1", "resource": "pods", "by": by }]);
    for (change, words) in [
        (json!({ "inputs": input("owned") }), ""),
        (json!({ "inputs": input("namespace") }), "no namespace to look in"),
        (json!({ "inputs": input("owned"), "primary": null }), "without `primary`"),
        (json!({ "watches": [] }), "never called"),
        (json!({ "watches": [merged(watch.clone(), &json!({ "namespace": "a" }))] }), "cluster-scoped"),
    ] {
        let section = json!({ "name": "c", "primary": primary, "watches": [watch] });
        assert_reports("controller", &merged(section, &change), words);
    }

    assert_reports("scheduler", &json!({ "hooks": ["filter"], "normalize": "reverse" }), "`score`");
    assert_reports("scheduler", &json!({ "hooks": ["filter"], "placedPodFields": ["spec"] }), "`node.pods`");
}

#[test]
fn primaries_children_reads_and_crds_are_checked() {
    let mut manifest = orlop_plugin::manifest_of(&orlop_plugin_fixtures::controller::widgets("a")).unwrap();
    let website = include_bytes!("../../../../../plugins/examples/rust-raw/website-controller/crd.yaml");
    manifest.custom_resource_definitions.push(orlop_yaml::from_slice(website).unwrap());
    assert_eq!(unknown(&manifest), [""; 0]);

    let section = &mut manifest.controller.as_mut().unwrap().0;
    section["primaries"] = json!([{ "apiVersion": "v1", "resource": "pod", "kind": "Pod" }]);
    section["owns"] = json!([{ "apiVersion": "v1", "resource": "secrets", "kind": "ConfigMap" }]);
    let read = json!({ "apiVersion": "v1", "resource": "pods", "indexes": ["spec.containers[].image", "spec.node"] });
    manifest.queries = serde_json::from_value(json!({ "reads": [read] })).unwrap();
    manifest.custom_resource_definitions[0]["spec"]["scop"] = json!("Cluster");

    let found = unknown(&manifest);
    let places: Vec<_> = found.iter().map(|message| message.split_once(':').unwrap().0).collect();
    let expected = [
        "controller.primaries[0].resource",
        "controller.owns[0].kind",
        "queries.reads[0].indexes[1]",
        "customResourceDefinitions[0]",
    ];
    assert_eq!(places, expected);
}
