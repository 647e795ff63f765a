//! Verdicts with unknown fields.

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
    let (requests, _) = fixture.door.run(Phase::Mutate, Arc::new(external), vec![pod()]).await;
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
