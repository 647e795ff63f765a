//! The trial of a new revision on existing objects.

use super::candidates::Fixture;
use super::rounds::FIRST_ROUND;
use super::*;
use crate::audit::PolicyTrials;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orlop_plugin::Digest;
use orlop_testkit::eventually;
use orlop_types::resources::{PLUGINS, PODS, ROLE_BINDINGS, ROLES, SECRETS};
use serde_json::Value;

pub(super) const FAILS: (&str, &str) = ("", r#"{"error":"policy.py:7: KeyError"}"#);
const FAILS_IF_ODD: (&str, &str) = ("odd", FAILS.1);
const DENIES: (&str, &str) = ("", r#"{"message":"no"}"#);

/// A policy for pods and Secrets, whose rule omits the namespace `excluded`.
fn policy(script: &[(&str, &str)]) -> Vec<u8> {
    let mut manifest: Value = serde_json::from_str(&admission::manifest("Policy")).unwrap();
    let rule = json!({
        "operations": ["CREATE"], "apiGroups": [""], "resources": ["pods", "secrets"],
        "filter": { "excludedNamespaces": ["excluded"] },
    });
    manifest["queries"] = json!({ "endpoints": ["scanner"] });
    manifest["admission"] = json!({ "phases": ["validate"], "rules": [rule] });
    admission::scripted(&manifest.to_string(), script)
}

/// A cluster with these pods, each given as its namespace and name.
pub(super) async fn cluster(pods: &[(&str, &str)]) -> Fixture {
    let fixture = Fixture::over(admission::plugin("It", admission::ALLOW), "{}", |api| api.client()).await;
    fixture
        .api
        .serve(vec![MemoryApi::describe(&PODS, "Pod", true), MemoryApi::describe(&SECRETS, "Secret", true)]);
    for (namespace, name) in pods {
        fixture.api.put(&PODS, json!({ "metadata": { "namespace": namespace, "name": name } })).unwrap();
    }

    let runtime = fixture.door.runtime.clone();
    let trials = PolicyTrials { runtime, client: fixture.api.client(), is_external: false };
    fixture.manager.set_trial_runner(Kind::Admission, Arc::new(trials));
    fixture
}

/// Writes the next generation of the Plugin, and returns the status that results.
pub(super) async fn apply(fixture: &Fixture, wasm: &[u8], mut spec: Value) -> Value {
    let plugin = || fixture.api.peek(&PLUGINS, "", "policy");
    let generation = plugin().map_or(1, |plugin| plugin.meta().generation + 1);
    spec["source"] = json!({ "inline": STANDARD.encode(wasm) });

    if generation == 1 {
        let object = json!({ "metadata": { "name": "policy", "generation": 1 }, "spec": spec });
        fixture.api.put(&PLUGINS, object).unwrap();
    } else {
        fixture.api.modify(&PLUGINS, "", "policy", |plugin| {
            plugin["spec"] = spec;
            plugin["metadata"]["generation"] = json!(generation);
        });
    }

    let status = || plugin().unwrap().value_at("status");
    let is_answered = || status()["observedGeneration"] == generation && status()["state"] != "Loading";
    eventually("the generation has a result", is_answered).await.unwrap();
    status()
}

pub(super) fn failures(status: &Value) -> &str {
    let condition = status["conditions"].as_array().unwrap().iter().find(|it| it["type"] == "InputsHandled");
    condition.map_or("", |condition| condition["message"].as_str().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revision_that_fails_on_existing_objects_is_refused_and_one_that_denies_them_is_not() {
    let fixture = cluster(&[("shop", "web")]).await;
    let strict = policy(&[DENIES]);
    let status = apply(&fixture, &strict, json!({})).await;
    assert_eq!((&status["state"], failures(&status)), (&json!("Active"), ""));

    let status = apply(&fixture, &policy(&[FAILS]), json!({})).await;

    assert_eq!(status["state"], "Refused");
    assert_eq!(status["activeDigest"], Digest::of(&strict).to_string());
    assert_eq!(
        failures(&status),
        "the new revision failed on 1 of 1 objects in its trial, such as pod shop/web: could not decide: \
         policy.py:7: KeyError"
    );
    assert_eq!(fixture.manager.sets().borrow().plugins["policy"].health.calls(), 0);
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_odd_objects_of_a_tenant_neither_block_a_revision_nor_roll_it_back() {
    let fixture =
        cluster(&[("shop", "web"), ("tenant", "odd-1"), ("tenant", "odd-2"), ("tenant", "odd-3")]).await;
    let subjects = json!([{ "kind": "User", "name": "alice" }]);
    let metadata = json!({ "namespace": "tenant", "name": "edit" });
    let binding =
        json!({ "metadata": metadata, "roleRef": { "kind": "Role", "name": "edit" }, "subjects": subjects });
    fixture.api.put(&ROLES, json!({ "metadata": metadata, "rules": [{ "verbs": ["create"] }] })).unwrap();
    fixture.api.put(&ROLE_BINDINGS, binding).unwrap();

    let status = apply(&fixture, &policy(&[FAILS_IF_ODD, ("", "")]), json!({})).await;

    assert_eq!(status["state"], "Active");
    assert!(failures(&status).contains("3 of 4 objects in its trial, such as pod tenant/odd-"), "{status}");

    for namespace in ["tenant", "tenant-2", "tenant", "tenant-2"] {
        let object = Some(json!({ "metadata": { "name": "odd" } }));
        let secret = AdmissionRequest { gvr: SECRETS.clone(), object, ..create(namespace, anybody()) };
        assert!(denied(&fixture.door.validate(&mut [secret]).await[0]).ends_with("KeyError"));
    }
    assert!(!fixture.manager.sets().borrow().plugins["policy"].health.is_open());
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_on_which_the_active_revision_fails_too_does_not_count() {
    let fixture = cluster(&[]).await;
    apply(&fixture, &policy(&[FAILS_IF_ODD, ("", "")]), json!({})).await;
    fixture.api.put(&PODS, json!({ "metadata": { "namespace": "shop", "name": "odd" } })).unwrap();

    let status = apply(&fixture, &policy(&[FAILS_IF_ODD, DENIES]), json!({})).await;

    assert_eq!((&status["state"], failures(&status)), (&json!("Active"), ""));
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_objects_that_the_policy_would_receive_are_tried() {
    let fixture = cluster(&[("shop", "web"), ("excluded", "web"), ("other", "web")]).await;
    let unselected = json!({ "metadata": { "namespace": "shop", "name": "db", "labels": { "skip": "" } } });
    fixture.api.put(&PODS, unselected).unwrap();
    let selector = json!({ "matchExpressions": [{ "key": "skip", "operator": "DoesNotExist" }] });

    let spec = json!({ "namespaces": ["shop", "excluded"], "objectSelector": selector });
    let status = apply(&fixture, &policy(&[FAILS]), spec).await;

    assert!(failures(&status).contains("1 of 1 objects in its trial, such as pod shop/web"), "{status}");
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trial_ends_at_the_first_call_of_an_endpoint() {
    let fixture = cluster(&[("shop", "web")]).await;
    let script = [(FIRST_ROUND, r#"{"queries":[{"https":{"endpoint":"scanner","method":"GET"}}]}"#), FAILS];

    let status = apply(&fixture, &policy(&script), json!({})).await;

    assert_eq!((&status["state"], failures(&status)), (&json!("Active"), ""));
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_does_not_quote_a_secret() {
    let fixture = cluster(&[]).await;
    let metadata = json!({ "namespace": "shop", "name": "db", "annotations": { "copy": "aHVudGVy" } });
    fixture.api.put(&SECRETS, json!({ "metadata": metadata, "data": { "password": "aHVudGVy" } })).unwrap();
    let quotes = ("aHVudGVy", r#"{"error":"ValueError: aHVudGVy"}"#);

    for (otherwise, expected) in [(("", ""), "the message is omitted"), (FAILS, "policy.py:7: KeyError")] {
        let status = apply(&fixture, &policy(&[quotes, otherwise]), json!({})).await;

        assert_eq!(status["state"], "Refused");
        assert!(failures(&status).contains(expected) && !status.to_string().contains("aHVudGVy"), "{status}");
    }
    fixture.cancel.cancel();
}
