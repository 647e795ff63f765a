//! The requests that a trial makes, the patches that fail it, and its log.

use super::policy_trials::{FAILS, apply, cluster, failures};
use super::*;
use orlop_plugin_fixtures::interpreter;
use orlop_types::resources::{PODS, SECRETS};
use serde_json::Value;

/// The manifest of a policy that mutates pods and Secrets.
fn manifest(operations: &[&str]) -> String {
    let mut manifest: Value = serde_json::from_str(&admission::manifest("Policy")).unwrap();
    manifest["admission"]["rules"] =
        json!([{ "operations": operations, "apiGroups": [""], "resources": ["pods", "secrets"] }]);
    manifest.to_string()
}

/// A policy that logs each request, and always gives this response.
fn responding(response: &str) -> Vec<u8> {
    interpreter::module(&format!("{}\n{response}", manifest(&["CREATE", "UPDATE"])), "")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trial_makes_updates_too_and_only_they_have_the_stored_status_and_version() {
    for (stored, operations, state) in [
        ("resourceVersion", &["CREATE"][..], "Active"),
        ("Running", &["CREATE"], "Active"),
        ("nodeName", &["CREATE"], "Active"),
        ("nodeName", &["UPDATE"], "Refused"),
        ("Running", &["CREATE", "UPDATE"], "Refused"),
        ("Pending", &["CREATE", "UPDATE"], "Refused"),
        ("Pending", &["UPDATE"], "Active"),
    ] {
        let fixture = cluster(&[]).await;
        let pod = json!({
            "metadata": { "namespace": "shop", "name": "web" },
            "spec": { "nodeName": "a" },
            "status": { "phase": "Running" },
        });
        fixture.api.put(&PODS, pod).unwrap();

        let policy = admission::scripted(&manifest(operations), &[(stored, FAILS.1)]);
        let status = apply(&fixture, &policy, json!({})).await;

        assert_eq!(status["state"], state, "{stored} {operations:?}");
        assert_eq!(failures(&status).contains("1 of 1 objects"), state == "Refused", "{status}");
        fixture.cancel.cancel();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_patch_that_makes_an_object_invalid_fails_a_trial_but_a_second_sidecar_does_not() {
    let sidecar = json!({ "name": "proxy", "image": "proxy" });
    for (path, value, expected) in [
        ("/metadata/labels", json!({ "a": 1 }), Some("metadata.labels.a: json: cannot unmarshal number")),
        ("/metadata/labels", json!({ "a": "b c" }), Some("metadata.labels: Invalid value: \"b c\"")),
        ("/metadata/labels", json!({ "creator": "orlop:audit" }), None),
        ("/spec/containers/-", sidecar.clone(), None),
        (
            "/spec/containers/-",
            json!({ "name": "logs", "image": "logs", "ports": [{ "containerPort": 80 }] }),
            None,
        ),
        ("/spec/containers/-", json!({ "name": "logs" }), Some("spec.containers[1].image: Required value")),
        (
            "/spec/containers/0/volumeMounts",
            json!([{ "name": "logs", "mountPath": "/logs" }]),
            Some("spec.containers[0].volumeMounts[0].name: Not found: \"logs\""),
        ),
    ] {
        let fixture = cluster(&[]).await;
        let pod = json!({ "metadata": { "namespace": "shop", "name": "web" }, "spec": { "containers": [sidecar] } });
        fixture.api.put(&PODS, pod).unwrap();

        let patch = json!([{ "op": "add", "path": path, "value": value }]);
        let status = apply(&fixture, &responding(&patch.to_string()), json!({})).await;

        assert_eq!(status["state"], if expected.is_some() { "Refused" } else { "Active" }, "{status}");
        assert!(expected.is_none_or(|expected| failures(&status).contains(expected)), "{status}");
        fixture.cancel.cancel();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_trial_logs_only_the_call_that_it_reports() {
    let fixture = cluster(&[("shop", "web"), ("shop", "db")]).await;

    let status = apply(&fixture, &responding(FAILS.1), json!({})).await;

    let log = fixture.log.0.lock().clone();
    let [call, error] = &log[..] else { panic!("{log:?}") };
    assert!(failures(&status).contains("such as pod shop/db: "), "{status}");
    assert!(call.contains("orlop:audit"), "{call}");
    assert_eq!(error, "the trial failed on pod shop/db: could not decide: policy.py:7: KeyError");
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_trial_does_not_log_a_call_with_a_secret() {
    let fixture = cluster(&[]).await;
    let secret =
        json!({ "metadata": { "namespace": "shop", "name": "db" }, "data": { "password": "aHVudGVy" } });
    fixture.api.put(&SECRETS, secret).unwrap();

    apply(&fixture, &responding(FAILS.1), json!({})).await;

    let expected = "the trial failed on secret shop/db: could not decide: policy.py:7: KeyError \
                    (repeated without the Secret's values)";
    assert_eq!(*fixture.log.0.lock(), [expected]);
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_creations_of_existing_objects_are_repeated() {
    let fixture = cluster(&[("shop", "a"), ("shop", "b")]).await;
    let policy = |script: &[(&str, &str)]| admission::scripted(&manifest(&["CREATE"]), script);
    apply(&fixture, &policy(&[("", "")]), json!({})).await;

    for name in ["a", "b", "gone"] {
        let uid = fixture.api.peek(&PODS, "shop", name).map_or("0".to_owned(), |pod| pod.uid().to_owned());
        let object = Some(json!({ "metadata": { "uid": uid, "labels": { "uninjected": "" } } }));
        let request = AdmissionRequest { name: name.into(), object, ..create("shop", anybody()) };
        assert!(fixture.door.mutate(&mut [request]).await[0].denied.is_none());
    }

    // The requests outlast a revision.
    apply(&fixture, &policy(&[("never", ""), ("", "")]), json!({})).await;
    fixture.door.chain();
    let status = apply(&fixture, &policy(&[("uninjected", FAILS.1), ("", "")]), json!({})).await;

    assert_eq!(status["state"], "Refused");
    assert!(failures(&status).contains("2 of 2 objects in its trial, such as pod shop/b"), "{status}");
    fixture.cancel.cancel();
}
