//! Verdicts with unknown fields, or with fields of the wrong type.

use super::candidates::Fixture;
use super::*;
use orlop_plugin_fixtures::interpreter;
use serde_json::Value;

/// Activates a plugin that responds to every pod with this patch or status.
async fn responding(response: &Value, spec: Value) -> Fixture {
    let manifest: Value = serde_json::from_str(&admission::manifest("Policy")).unwrap();
    Fixture::with_policy(&interpreter::module(&format!("{manifest}\n{response}"), ""), spec).await
}

fn pod() -> AdmissionRequest {
    AdmissionRequest {
        object: Some(json!({ "metadata": { "name": "web" }, "spec": {} })),
        ..create("shop", anybody())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_patch_with_an_unknown_field_fails_unless_the_api_server_is_external() {
    let patch = json!([{ "op": "add", "path": "/spec/hostUser", "value": false }]);
    let fixture = responding(&patch, json!({})).await;

    let chain = fixture.door.chain();
    let external = chain.part(chain.links().to_vec(), &[]);
    let mut requests = [pod()];
    fixture.door.rule(Phase::Mutate, Purpose::Decision, Arc::new(external), &mut requests).await;
    assert_eq!(requests[0].object.as_ref().unwrap()["spec"], json!({ "hostUser": false }));

    let verdicts = fixture.door.mutate(&mut [pod()]).await;
    assert!(denied(&verdicts[0]).contains("did you mean `spec.hostUsers`?"), "{verdicts:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_denial_with_an_unknown_field_denies_under_any_failure_policy() {
    let fixture = responding(&json!({ "mesage": "no" }), json!({ "failurePolicy": "Ignore" })).await;

    let verdicts = fixture.door.mutate(&mut [pod()]).await;
    assert!(denied(&verdicts[0]).contains("unknown field `mesage`"), "{verdicts:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_patch_with_a_wrong_type_is_a_failure_of_its_plugin() {
    let patch = json!([{ "op": "add", "path": "/metadata/labels", "value": { "a": 1 } }]);
    let expected = "the patched object is invalid: metadata.labels.a: json: cannot unmarshal number";

    for (policy, is_denied) in [("Fail", true), ("Ignore", false)] {
        let fixture = responding(&patch, json!({ "failurePolicy": policy })).await;
        let mut requests = [pod()];

        let verdict = fixture.door.mutate(&mut requests).await.remove(0);

        let message = if is_denied { denied(&verdict) } else { &verdict.warnings[0] };
        assert!(message.contains("plugin \"Policy\"") && message.contains(expected), "{verdict:?}");
        assert_eq!(verdict.denied.is_some(), is_denied);
        assert_eq!(requests[0].object, pod().object);
        assert_eq!(fixture.manager.sets().borrow().plugins["policy"].health.report().failures, 1);
        assert!(fixture.log.0.lock().iter().any(|line| line.contains(expected)));
        fixture.cancel.cancel();
    }
}
