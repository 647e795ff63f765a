//! The manifest parser is strict, and its errors name the field.

use orlop_plugin::{Kind, Manifest, WorldRef};
use orlop_plugin_fixtures::admission;
use serde_json::{Value, json};

fn fault(change: impl FnOnce(&mut Value)) -> String {
    let mut value: Value = serde_json::from_str(&admission::manifest("Good")).unwrap();
    change(&mut value);
    Manifest::parse(value.to_string().as_bytes()).map(|_| String::new()).unwrap_or_else(|e| e.to_string())
}

#[test]
fn a_valid_manifest_is_parsed() {
    let manifest = Manifest::parse(admission::manifest("Good").as_bytes()).unwrap();
    assert_eq!((manifest.name.as_str(), manifest.kind), ("Good", Kind::Admission));
    assert_eq!(fault(|_| {}), "");
    let again = serde_json::to_vec(&manifest).unwrap();
    assert_eq!(Manifest::parse(&again).unwrap(), manifest);
}

#[test]
fn a_planner_has_no_section_and_no_permissions() {
    let planner = json!({ "manifestVersion": 1, "name": "P", "kind": "planner", "world": "orlop:planner/planner@1.0.0" });
    let manifest = Manifest::parse(planner.to_string().as_bytes()).unwrap();
    assert_eq!(manifest.limits.deadline(manifest.kind).as_millis(), 1000);
    let rules = json!([{ "apiGroups": [""], "resources": ["pods"], "verbs": ["delete"] }]);
    for (field, value, expected) in [
        ("permissions", rules, "permissions: must be empty"),
        ("scheduler", json!({}), "scheduler: must not be set"),
    ] {
        let got = fault(|m| {
            m.clone_from(&planner);
            m[field] = value;
        });
        assert!(got.contains(expected), "{got}");
    }
}

#[test]
fn errors_name_the_field() {
    for (got, expected) in [
        (fault(|m| m["manifestVersion"] = json!(2)), "manifestVersion: version 2 is not supported"),
        (fault(|m| m["name"] = json!("")), "name: must be 1 to 63"),
        (fault(|m| m["name"] = json!("a b")), "name: must be 1 to 63"),
        (fault(|m| m["nmae"] = json!("x")), "unknown field `nmae`"),
        (fault(|m| m["kind"] = json!("storage")), "unknown variant `storage`"),
        (fault(|m| m["world"] = json!("orlop:admission/admission@3.0.0")), "built for world"),
        (fault(|m| m["world"] = json!("x")), "built for world x"),
        (fault(|m| m["limits"]["memoryBytes"] = json!(1)), "limits.memoryBytes: 1 is not between"),
        (fault(|m| m["limits"]["deadlineMilliseconds"] = json!(0)), "limits.deadlineMilliseconds"),
        (fault(|m| m["scheduler"] = json!({})), "scheduler: must not be set"),
        (fault(|m| _ = m.as_object_mut().unwrap().remove("admission")), "admission: is missing"),
        (fault(|m| m["admission"]["phases"] = json!([])), "admission.phases: must name"),
        (fault(|m| m["admission"]["rules"] = json!([])), "admission.rules: must have"),
        (
            fault(|m| m["admission"]["rules"][0]["operations"] = json!(["PATCH"])),
            "admission.rules[0].operations: \"PATCH\" is not one of",
        ),
        (
            fault(|m| m["admission"]["projection"] = json!(vec!["x"; 300])),
            "admission.projection: has 300 items",
        ),
        (fault(|m| m["description"] = json!("x".repeat(600))), "description: has 600 bytes"),
    ] {
        assert!(got.contains(expected), "{got:?} does not say {expected:?}");
    }
    assert!(Manifest::parse(b"{").unwrap_err().to_string().contains("cannot be read"));
    assert!(Manifest::parse(&vec![b' '; 300 << 10]).unwrap_err().to_string().contains("exceeds the limit"));
}

fn scheduler(world: &str, section: Value) -> String {
    let manifest = json!({
        "manifestVersion": 1, "name": "S", "kind": "scheduler",
        "world": format!("orlop:scheduler/{world}"), "scheduler": section,
    });
    Manifest::parse(manifest.to_string().as_bytes()).map(|_| String::new()).unwrap_or_else(|e| e.to_string())
}

#[test]
fn the_world_and_the_section_of_a_scheduler_plugin_are_checked() {
    let small = || json!({"hooks": ["filter", "score"], "columns": ["node.labels"]});
    for world in ["scheduler@2.0.0", "scheduler@2.0.3", "scheduler-full@2.0.1"] {
        assert_eq!(scheduler(world, small()), "", "{world}");
    }
    for world in
        ["scheduler@0.9.0", "scheduler@1.1.0", "scheduler@2.1.0", "scheduler@3.0.0", "scheduler-full@1.0.0"]
    {
        let message = scheduler(world, small());
        assert!(message.contains("this host serves orlop:scheduler/scheduler@2.0.0, "), "{world}: {message}");
    }
    let watch = || json!({"apiVersion": "v1", "resource": "configmaps", "namespace": "kube-system", "fields": ["data"]});
    let all = json!({
        "hooks": ["filter", "score", "overlay", "pre-enqueue", "queue-sort", "reserve", "permit", "pre-bind", "bind",
            "post-bind", "post-filter"],
        "columns": ["node.pods"], "placedPodFields": ["metadata.labels"], "watches": [watch()],
    });
    assert_eq!(scheduler("scheduler-full@2.0.0", all), "");
    for (section, expected) in [
        (json!({"hooks": ["nonesuch"]}), "\"nonesuch\" is not one of filter, score, overlay"),
        (json!({"hooks": ["filter", "filter"]}), "scheduler.hooks[1]: \"filter\" is listed twice"),
        (
            json!({"hooks": [], "watches": [{"apiVersion": "", "resource": "x"}]}),
            "scheduler.watches[0].*: apiVersion and resource must not be empty",
        ),
        (json!({"hooks": [], "watches": [{"resource": "x"}]}), "missing field `apiVersion`"),
        (json!({"hooks": [], "watches": vec![watch(); 33]}), "scheduler.watches: has 33 items, more than 32"),
        (json!({"hooks": [], "normalize": "best"}), "scheduler.normalize: must be"),
    ] {
        let message = scheduler("scheduler@2.0.0", section);
        assert!(message.contains(expected), "{message:?}");
    }
}

#[test]
fn hosts_serve_older_minors_of_the_same_major() {
    let host = WorldRef::parse("orlop:admission/admission@2.2.0").unwrap();
    for (plugin, served) in [
        ("orlop:admission/admission@2.0.0", true),
        ("orlop:admission/admission@2.2.9", true),
        ("orlop:admission/admission@2.3.0", false),
        ("orlop:admission/admission@3.0.0", false),
        ("orlop:scheduler/scheduler@2.0.0", false),
    ] {
        assert_eq!(host.serves(&WorldRef::parse(plugin).unwrap()), served, "{plugin}");
    }
    assert_eq!(WorldRef::parse("orlop:admission/admission"), None);
    assert_eq!(WorldRef::parse("a@1.0"), None);
    assert_eq!(WorldRef::parse("a@1.0.0.0"), None);
}

#[test]
fn queries_metrics_and_crds_are_checked() {
    let read = |resource: &str| json!({ "apiVersion": "v1", "resource": resource });
    let metric = |name: &str, labels: &[&str]| json!({ "name": name, "type": "counter", "labels": labels });
    let crd = |kind: &str| json!({ "apiVersion": "apiextensions.k8s.io/v1", "kind": kind, "metadata": { "name": "a" } });
    let with =
        |fields: Value| fault(|m| m.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone()));

    let valid = json!({
        "queries": { "reads": [read("pods")], "endpoints": ["dns"], "images": true },
        "metrics": [metric("calls_total", &["zone"])],
        "customResourceDefinitions": [crd("CustomResourceDefinition")],
    });
    assert_eq!(with(valid), "");

    let planner = "orlop:planner/planner@1.0.0";
    for (fields, expected) in [
        (json!({ "queries": {}, "wasi": { "time": true } }), "wasi.time: must not be set"),
        (json!({ "queries": {}, "kind": "planner", "world": planner }), "queries: is not supported"),
        (json!({ "queries": { "raeds": [] } }), "unknown field `raeds`"),
        (json!({ "queries": { "reads": [read("*")] } }), "queries.reads[0]: must name one"),
        (json!({ "queries": { "reads": [read("pods"), read("pods")] } }), "reads[1]: pods is declared twice"),
        (
            json!({ "permissions": [{ "apiGroups": [""], "resources": ["pods"], "verbs": ["patch"], "resourceNames": ["a"] }] }),
            "permissions[0].resourceNames: is only for the verb `bind`",
        ),
        (
            json!({ "permissions": [{ "apiGroups": [""], "resources": ["pods"], "verbs": ["patch"], "namespace": "a" }] }),
            "permissions[0].namespace: is only for",
        ),
        (json!({ "queries": { "endpoints": ["a/b"] } }), "queries.endpoints[0]: must be a DNS label"),
        (
            json!({ "metrics": [metric("a", &[])], "kind": "planner", "world": planner }),
            "metrics: is not supported",
        ),
        (json!({ "metrics": [metric("a b", &[])] }), "metrics[0]: the name must be"),
        (json!({ "metrics": [metric("a", &[]), metric("a", &[])] }), "metrics[1]: a is declared twice"),
        (json!({ "metrics": [metric("a", &["plugin"])] }), "must not contain `plugin`"),
        (json!({ "metrics": [metric("a", &["__name__"])] }), "metrics[0].labels[0]: the name must be"),
        (json!({ "metrics": [metric("a", &["b"; 9])] }), "more than 8 items"),
        (
            json!({ "customResourceDefinitions": [crd("ClusterRole")] }),
            "customResourceDefinitions[0]: must be",
        ),
    ] {
        let got = with(fields);
        assert!(got.contains(expected), "{got:?} lacks {expected:?}");
    }
}
