//! Updates that remove finalizers from a pod that is older than a policy.

use super::candidates::Fixture;
use super::rounds::FIRST_ROUND;
use super::*;
use crate::baseline::{Baseline, Input, Review};
use orlop_apimachinery::Object;
use orlop_plugin::admission::{Outcome, Request, operation};
use orlop_testkit::eventually;
use orlop_types::resources::NAMESPACES;
use serde_json::Value;

const IMAGE: (&str, &str) = ("other/", r#"{"message":"untrusted image"}"#);
const REMOVED: &str = r#""finalizers":[]"#;

fn manifest() -> Value {
    let mut manifest: Value = serde_json::from_str(&admission::manifest("Policy")).unwrap();
    manifest["admission"] = json!({ "phases": ["mutate", "validate"], "oldObject": true,
        "rules": [{ "operations": ["CREATE", "UPDATE"], "apiGroups": [""], "resources": ["*/*"] }] });
    manifest
}

async fn with_script(manifest: &Value, script: &[(&str, &str)]) -> Fixture {
    Fixture::with_policy(&admission::scripted(&manifest.to_string(), script), json!({})).await
}

/// Removes the finalizer of a pod with an untrusted image, and makes a further change.
fn removal(change: impl FnOnce(&mut Value)) -> AdmissionRequest {
    let mut pod = json!({
        "metadata": { "name": "web", "namespace": "shop", "resourceVersion": "4", "finalizers": ["a.org/keep"] },
        "spec": { "containers": [{ "image": "other/web" }] },
    });
    let old_object = Some(Arc::new(Object::from_value(&pod).unwrap()));

    pod["metadata"]["finalizers"] = json!([]);
    pod["metadata"]["managedFields"] = json!([{ "manager": "job-controller" }]);
    change(&mut pod);
    AdmissionRequest {
        operation: Operation::Update,
        object: Some(pod),
        old_object,
        ..create("shop", anybody())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_pure_removal_is_spared_and_it_is_not_memoized() {
    // The plugin cannot tell these requests apart.
    let mut manifest = manifest();
    manifest["admission"]["memoize"] = json!(true);
    manifest["admission"]["projection"] = json!(["spec"]);
    let fixture = with_script(&manifest, &[IMAGE]).await;

    assert_eq!(denied(&fixture.door.mutate(&mut [removal(|_| {})]).await[0]), "");
    let verdict = fixture.validate(removal(|_| {})).await;
    assert_eq!(denied(&verdict), "");
    assert_eq!(verdict.audit_annotations, [("policy/finalizer-removal".into(), "denial ignored".into())]);

    let applied = json!({ "kubectl.kubernetes.io/last-applied-configuration": "{}" });
    assert_eq!(denied(&fixture.validate(removal(|pod| pod["metadata"]["annotations"] = applied)).await), "");

    for request in [
        removal(|pod| pod["metadata"]["annotations"] = json!({ "a": "b" })),
        removal(|pod| pod["metadata"]["labels"] = json!({ "a": "b" })),
        removal(|pod| pod["status"] = json!({ "phase": "Failed" })),
        removal(|pod| pod["metadata"]["finalizers"] = json!(["a.org/keep"])),
        removal(|pod| pod["metadata"]["finalizers"] = json!(["a.org/another"])),
    ] {
        assert_eq!(denied(&fixture.validate(request).await), "untrusted image");
    }
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_about_finalizers_holds_wherever_the_plugin_checks_it() {
    let rule = (REMOVED, r#"{"message":"keep it"}"#);
    for (script, expected) in [([rule, IMAGE], "keep it"), ([IMAGE, rule], "untrusted image")] {
        let fixture = with_script(&manifest(), &script).await;
        assert_eq!(denied(&fixture.validate(removal(|_| {})).await), expected);
        fixture.cancel.cancel();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_about_users_and_a_built_in_plugin_hold() {
    let fixture = with_script(&manifest(), &[("jane", r#"{"message":"not you"}"#)]).await;
    assert_eq!(denied(&fixture.validate(removal(|_| {})).await), "not you");
    fixture.cancel.cancel();

    let built_in = admission::scripted(&manifest().to_string(), &[IMAGE]);
    let (door, _policy, cancel) = door(built_in, &with("Policy", "{}")).await;
    assert_eq!(denied(&door.validate(&mut [removal(|_| {})]).await[0]), "untrusted image");
    cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_answers_to_queries_are_reused() {
    let mut manifest = manifest();
    manifest["queries"] = json!({ "endpoints": ["scanner"] });
    let query = r#"{"queries":[{"https":{"endpoint":"scanner","method":"POST"}}]}"#;
    let mut fixture = with_script(&manifest, &[(FIRST_ROUND, query), IMAGE]).await;
    fixture.connect();

    assert_eq!(denied(&fixture.validate(removal(|_| {})).await), "");
    assert_eq!(denied(&fixture.validate(removal(|pod| pod["a"] = json!(1))).await), "untrusted image");
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shadow_is_compared_by_the_same_rule() {
    let mut manifest = manifest();
    manifest["admission"]["phases"] = json!(["validate"]);
    let fixture = Fixture::over(admission::plugin("It", admission::ALLOW), "{}", |api| api.client()).await;
    let wasm = admission::scripted(&manifest.to_string(), &[IMAGE]);
    let candidate = fixture.propose("policy", &wasm, json!({ "shadow": { "minimumRequests": 1000 } })).await;

    fixture.validate(removal(|_| {})).await;

    eventually("it is compared", || candidate.comparison.numbers().compared == 1).await.unwrap();
    assert_eq!(candidate.comparison.numbers().different, 0);
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_is_finalized_as_kube_controller_manager_does_it() {
    let fixture = with_script(&manifest(), &[IMAGE]).await;
    let metadata = json!({ "name": "shop", "labels": { "other/": "" } });
    let stored = json!({ "metadata": metadata, "spec": { "finalizers": ["kubernetes"] }, "status": { "phase": "Terminating" } });
    let request = AdmissionRequest {
        gvr: NAMESPACES.clone(),
        subresource: "finalize".into(),
        object: Some(json!({ "metadata": metadata, "spec": {}, "status": { "phase": "Active" } })),
        old_object: Some(Arc::new(Object::from_value(&stored).unwrap())),
        ..removal(|_| {})
    };

    assert_eq!(denied(&fixture.validate(request).await), "");
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_verdict_stands_unless_the_plugin_repeats_it() {
    fn patch(path: &str) -> Outcome {
        Outcome::Allow(json!([{ "op": "add", "path": path, "value": ["x"] }]).to_string().into_bytes())
    }
    fn allow_unless(is_affected: bool, outcome: Outcome) -> Outcome {
        if is_affected { outcome } else { Outcome::Allow(Vec::new()) }
    }
    fn removes(request: &Request) -> bool {
        String::from_utf8_lossy(&request.object).contains(REMOVED)
    }
    type Policy = fn(&Request) -> Outcome;

    let fixture = with_script(&manifest(), &[]).await;
    let chain = fixture.door.chain();
    let link = chain.links().iter().find(|link| !link.active.builtin).unwrap();
    let request = removal(|_| {});
    let wired = wire::request(link.manifest().unwrap(), &request, Vec::new());

    let policies: [(&str, Policy, bool); 5] = [
        ("injects a sidecar", |_| patch("/spec/initContainers"), true),
        ("sets the finalizers", |_| patch("/metadata/finalizers"), false),
        ("records the removal", |it| allow_unless(removes(it), patch("/spec/removed")), false),
        ("freezes", |it| allow_unless(it.operation == operation::UPDATE, Outcome::Deny(Vec::new())), false),
        ("returns an invalid status", |_| Outcome::Deny(b"no".to_vec()), false),
    ];
    for (name, policy, is_spared) in policies {
        let call = |request: &Request| {
            Ok(orlop_plugin::admission::Verdict { outcome: policy(request), messages: Vec::new() })
        };
        let input = Input { phase: Phase::Mutate, context: &[], decision: None };

        let verdict = call(&wired).unwrap();
        let review = Baseline::new(link, &request, &verdict).unwrap().review(&verdict, input, call);

        assert_eq!(matches!(review, Review::Spared(_)), is_spared, "{name}");
    }
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_setting_spares_only_listed_violations_that_a_validation_finds_in_the_stored_object() {
    const LISTED: &str = r#"{"message":"bad","details":{"causes":[{"reason":"Violation","message":"bad"}]}}"#;
    let update = || removal(|pod| pod["metadata"]["labels"] = json!({ "a": "b" }));

    for (status, operations, expected) in [
        (LISTED, json!(["CREATE", "UPDATE"]), ""),
        (LISTED, json!(["UPDATE"]), "bad"),
        (r#"{"message":"bad"}"#, json!(["CREATE", "UPDATE"]), "bad"),
    ] {
        let mut manifest = manifest();
        manifest["admission"]["rules"][0]["operations"] = operations;
        manifest["admission"]["policy"] = json!({ "existingViolations": "Allow" });
        let fixture = with_script(&manifest, &[("other/", status)]).await;

        assert_eq!(denied(&fixture.validate(update()).await), expected);
        assert_eq!(denied(&fixture.door.mutate(&mut [update()]).await[0]), "bad");
        fixture.cancel.cancel();
    }
}
