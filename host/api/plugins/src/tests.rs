//! Tests that stored objects are readable, also those of other releases and those with invalid settings.

use super::*;
use orlop_types::prelude::*;
use serde_json::{Value, json};

#[test]
fn a_wrong_spec_leaves_the_plugin_readable() {
    let plugin = Plugin::from_manifest(&json!({
        "metadata": { "name": "p", "annotations": { annotations::MODULE: "AAAA", "team": "a" } },
        "spec": {
            "source": { "inline": "AAAA" }, "revision": -1, "audit": { "onyl": true }, "strandedFinalizers": 3,
            "endpoints": [7, { "url": "https://a.example", "limits": "none" }], "unknown": true,
        },
        "status": { "state": "Refused", "message": "spec: unknown field" },
    }))
    .unwrap();

    assert!(plugin.status.is(&PluginState::Refused));
    assert_eq!(plugin.spec.audit, Some(Unchecked::Invalid(json!({ "onyl": true }))));
    assert_eq!((plugin.spec.pinned(), plugin.spec.endpoints().count()), (None, 1));

    assert!(plugin.spec.source.is_inline);
    assert_eq!((plugin.annotation(annotations::MODULE), plugin.annotation("team")), (None, Some("a")));
}

#[test]
fn the_statuses_of_other_releases_are_readable() {
    let plugin = Plugin::from_manifest(&json!({
        "spec": { "namespaces": ["shop"] },
        "status": {
            "state": "Dormant",
            "pin": "a new format",
            "masters": [{ "name": "a", "state": "Active", "admission": {} }, { "name": "b", "failures": [] }],
            "finalizers": [{ "name": "example.org/cleanup", "group": "", "resource": "pods" }],
            "shadow": { "revision": 2, "compared": 5, "differencesAt": { "filter": { "inputs": 1 } } },
            "conditions": [{ "type": "CRDsInstalled", "status": "False", "reason": "InstallFailed" }],
        },
    }))
    .unwrap();

    let status = &plugin.status;
    assert_eq!(status.state.as_ref().map(PluginState::as_str), Some("Dormant"));
    assert_eq!((&status.pin, status.masters.len()), (&None, 1));
    assert_eq!(status.shadow.as_ref().map(|shadow| (shadow.metrics.revision, shadow.compared)), Some((2, 5)));
    assert_eq!(status.find(&ConditionType::CrdsInstalled).unwrap().reason, ConditionReason::InstallFailed);
    assert_eq!(plugin.recorded_finalizers()[0].namespaces.names(), plugin.spec.namespaces());
}

#[test]
fn a_negative_number_hides_nothing_else() {
    let all = json!(PluginStatus::default());
    let numbers =
        ["observedGeneration", "activeRevision", "candidateRevision", "standbyRevision", "failures"];

    for field in numbers {
        assert!(all.get(field).is_some(), "{field}");
        let mut status = json!({ "activeDigest": "sha256:1", "activeHistory": [-1] });
        status[field] = json!(-1);

        let plugin = Plugin::from_manifest(&json!({ "status": status })).unwrap();
        assert_eq!((plugin.status.active_digest.as_str(), plugin.status.failures), ("sha256:1", 0));
    }
}

#[test]
fn the_leaders_patch_removes_only_its_own_fields() {
    let patch = json!(PluginStatus::default());

    for removed in ["activeRevision", "endpoints", "finalizers", "pin", "shadow"] {
        assert_eq!(patch.get(removed), Some(&Value::Null), "{removed}");
    }
    for kept in ["audit", "sharedLists", "masters", "controller"] {
        assert_eq!(patch.get(kept), None, "{kept}");
    }
}

#[test]
fn a_very_deep_configuration_leaves_the_plugin_readable() {
    let config = format!("{}{}", "[".repeat(200), "]".repeat(200));
    let text = format!(
        r#"{{"metadata":{{"name":"p"}},"spec":{{"config":{config}}},"status":{{"state":"Refused"}}}}"#
    );
    let plugin = <Plugin as orlop_types::Kind>::from_json(text.as_bytes()).unwrap();
    assert!(plugin.status.is(&PluginState::Refused));
}
