use super::*;
use orlop_apimachinery::{Gvk, Gvr};
use orlop_client::ApiResource;
use orlop_plugin::Manifest;
use orlop_plugin::manifest::{KindScope, Permission};
use orlop_types::Decode;
use orlop_types::definition::Definition;
use orlop_types::resources::NODE_METRICS;
use serde_json::{Value, json};

const KIND: &str = "NetworkAttachment";
const PLURAL: &str = "network-attachments";

fn crd(subresources: &Value) -> Value {
    json!({
        "metadata": { "name": "network-attachments.example.org" },
        "spec": {
            "group": "example.org", "scope": "Cluster", "names": { "kind": KIND, "plural": PLURAL },
            "versions": [{ "name": "v1", "served": true, "subresources": subresources }],
        },
    })
}

fn with_status() -> Value {
    crd(&json!({ "status": {} }))
}

/// Returns a cluster that serves this CRD.
fn cluster(crd: &Value) -> Served {
    let mut served = Served::discovered(&[ApiResource {
        gvr: Gvr::new("example.org", "v1", PLURAL),
        gvk: Gvk::new("example.org", "v1", KIND),
        namespaced: false,
        verbs: vec!["list".to_owned(), "watch".to_owned()],
        preferred: true,
        aggregated: false,
    }]);
    served.define("network-attachments.example.org", &Definition::from_manifest(crd).unwrap());
    served
}

fn manifest(kind: &str, world: &str, fields: Value) -> Manifest {
    let mut manifest = json!({ "manifestVersion": 1, "name": "m", "kind": kind, "world": world });
    json_patch::merge(&mut manifest, &fields);
    Manifest::parse(manifest.to_string().as_bytes()).unwrap()
}

/// `name` is what the manifest has in place of the plural.
fn controller(name: &str, kinds: &Value) -> Manifest {
    let entry = json!({ "apiVersion": "example.org/v1", "resource": name, "kind": KIND });
    let status =
        json!({ "apiGroups": ["example.org"], "resources": [format!("{name}/status")], "verbs": ["patch"] });
    let fields = json!({
        "kinds": kinds, "permissions": [status], "controller": { "name": "m", "primaries": [entry] },
        "queries": { "reads": [{ "apiVersion": "example.org/v1", "resource": name }] },
    });
    manifest("controller", "orlop:handler/controller@1.0.0", fields)
}

fn policy(name: &str, version: &str, kinds: &Value) -> Manifest {
    let rule = json!({ "operations": ["CREATE"], "apiGroups": ["example.org"], "apiVersions": [version], "resources": [name] });
    let fields = json!({ "kinds": kinds, "admission": { "phases": ["validate"], "rules": [rule] } });
    manifest("admission", "orlop:admission/admission@2.0.0", fields)
}

fn by_kind() -> Value {
    json!([{ "apiVersion": "example.org/v1", "kind": KIND }])
}

#[test]
fn a_kind_gets_its_resource_from_the_cluster_or_from_the_module() {
    let declared = controller(KIND, &by_kind());
    let with_crd = Manifest { custom_resource_definitions: vec![with_status()], ..declared.clone() };
    let expected = controller(PLURAL, &json!([]));

    for resolved in [cluster(&with_status()).resolve(&declared), resolve_without_cluster(&with_crd)] {
        assert_eq!(resolved.controller, expected.controller);
        assert_eq!(resolved.queries, expected.queries);
        assert_eq!(resolve_grants(&declared.permissions, &resolved), expected.permissions);
        assert_eq!(resolved.permissions, expected.permissions);
        assert_eq!(resolved.kinds[0].scope, Some(KindScope::Cluster));
        assert_eq!(cluster(&with_status()).check(&resolved), []);
    }
    assert_eq!(resolve_without_cluster(&declared).kinds[0].resource, "networkattachments");
}

#[test]
fn a_module_cannot_redirect_a_grant_for_its_kind() {
    let grant = Permission {
        api_groups: vec!["example.org".to_owned()],
        resources: vec!["Widget".to_owned()],
        ..Permission::default()
    };
    let mut widgets = with_status();
    widgets["spec"]["names"]["kind"] = "Widget".into();

    let by_plural =
        policy("x", "v1", &json!([{ "apiVersion": "example.org/v1", "kind": "Widget", "resource": PLURAL }]));
    let mut by_crd = policy("x", "v1", &json!([{ "apiVersion": "example.org/v1", "kind": "Widget" }]));
    by_crd.custom_resource_definitions.push(widgets);

    for declared in [by_plural, by_crd] {
        let resolved = cluster(&with_status()).resolve(&declared);
        assert_eq!(resolve_grants(std::slice::from_ref(&grant), &resolved)[0], grant);
    }
}

#[test]
fn a_policy_receives_its_group_until_its_kind_is_served() {
    let declared = policy(KIND, "v1", &by_kind());
    let selects = |manifest: &Manifest, resource| {
        manifest.admission.as_ref().unwrap().rule_for("CREATE", "example.org", resource, "", "").is_some()
    };

    let empty = Served::built_in();
    let early = empty.resolve(&declared);
    assert!(selects(&early, PLURAL));
    assert_eq!(empty.check(&early), [Mismatch::NotUsable("example.org/v1/NetworkAttachment".to_owned())]);
    assert_eq!(crate::audit::needs(&early, true)[0].resources, [KIND]);
    assert_eq!(empty.resolve_again(&declared, &early), None);

    let served = cluster(&with_status());
    let late = served.resolve_again(&declared, &early).unwrap();
    assert!(selects(&late, PLURAL) && !selects(&late, "others"));
    assert_eq!(served.check(&late), []);
    assert_eq!(empty.resolve_again(&declared, &late), None);
}

#[test]
fn what_contradicts_the_cluster_is_an_error() {
    let served = cluster(&with_status());
    let error = |declared: Manifest| served.admit("m", &served.resolve(&declared)).unwrap_err();
    let specified =
        |field: &str, value: &str| json!([{ "apiVersion": "example.org/v1", "kind": KIND, field: value }]);

    let wrong_plural =
        Mismatch::Plural { kind: KIND.to_owned(), declared: "nets".to_owned(), served: PLURAL.to_owned() };
    assert_eq!(error(policy("nets", "v1", &specified("resource", "nets"))), wrong_plural);
    assert_eq!(error(controller("nets", &json!([]))), wrong_plural);
    assert!(matches!(error(policy(KIND, "v1", &specified("scope", "Namespaced"))), Mismatch::Scope { .. }));
    assert!(matches!(error(policy(KIND, "v2", &by_kind())), Mismatch::Version { .. }));

    // Without a kind, the resource may be one that is installed later.
    assert_eq!(
        served.check(&policy("nets", "v1", &json!([]))),
        [Mismatch::NotUsable("nets.example.org".to_owned())]
    );
}

#[test]
fn a_status_needs_its_subresource_in_the_crd_that_will_be_served() {
    let without = crd(&Value::Null);
    let mut owned = without.clone();
    owned["metadata"]["annotations"] = json!({ "orlop.dev/plugin": "m" });

    for (served, own, is_admitted) in [
        (Served::built_in(), None, true),
        (Served::built_in(), Some(with_status()), true),
        (Served::built_in(), Some(without.clone()), false),
        (cluster(&without), None, false),
        (cluster(&without), Some(with_status()), false),
        (cluster(&owned), Some(with_status()), true),
        (cluster(&with_status()), Some(without.clone()), true),
    ] {
        let custom_resource_definitions = Vec::from_iter(own);
        let declared = Manifest { custom_resource_definitions, ..controller(KIND, &by_kind()) };
        match served.admit("m", &served.resolve(&declared)) {
            Ok(()) => assert!(is_admitted, "{declared:?}"),
            Err(error) => {
                assert!(!is_admitted && matches!(error, Mismatch::DisabledSubresource { .. }), "{error}")
            }
        }
    }
}

#[test]
fn a_controller_runs_only_while_its_crd_is_right() {
    let resolved = cluster(&with_status()).resolve(&controller(KIND, &by_kind()));
    let wrong = cluster(&crd(&Value::Null));

    assert!(matches!(Served::built_in().pause(&resolved), Some(Mismatch::NotServed(_))));
    assert!(matches!(wrong.pause(&resolved), Some(Mismatch::DisabledSubresource { .. })));
    assert_eq!(cluster(&with_status()).pause(&resolved), None);

    let without_kinds = controller(PLURAL, &json!([]));
    assert_eq!(wrong.pause(&without_kinds), None);
    assert!(wrong.check(&without_kinds)[0].is_error());
}

#[test]
fn metrics_cannot_be_cached() {
    let metrics = json!([{ "apiVersion": "metrics.k8s.io/v1beta1", "resource": "nodes" }]);
    let rule = json!({ "scheduler": { "hooks": ["filter"], "watches": metrics } });
    let mut readers = [
        manifest("scheduler", "orlop:scheduler/scheduler@2.0.0", rule),
        policy("x", "v1", &json!([])),
        controller(PLURAL, &json!([])),
    ];
    for reader in &mut readers[1..] {
        reader.queries = serde_json::from_value(json!({ "reads": metrics })).unwrap();
    }

    for reader in readers {
        let expected = Mismatch::NotWatchable(NODE_METRICS.clone());
        assert_eq!(Served::built_in().admit("m", &reader), Err(expected));
    }
}

/// The autoscaler reads metrics without a cache.
#[test]
fn the_built_in_plugins_have_no_errors() {
    for (name, wasm) in orlop_plugin_fixtures::built_in() {
        assert_eq!(
            Served::built_in().admit("m", &orlop_plugin::manifest_of(wasm).unwrap()),
            Ok(()),
            "{name}"
        );
    }
}
