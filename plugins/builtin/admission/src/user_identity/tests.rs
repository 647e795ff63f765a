use super::*;
use orlop_sdk::admission::{Operation, Outcome};
use orlop_sdk::apimachinery::Gvr;
use serde_json::{Value, json};

fn request(resource: &'static str, object: Value) -> Request {
    let namespace = json!({"metadata": {"uid": "a1", "annotations": {
        "orlop.dev/user": "alice", "orlop.dev/uid": "1001", "orlop.dev/gid": "100",
        "orlop.dev/groups": "200,300", "orlop.dev/home": "/home/alice",
    }}});
    let request = Request::new(Operation::Create, &Gvr::new("", "v1", resource), "", "alice", object);
    Request { context: vec![namespace], ..request }
}

fn pod(fields: Value) -> Request {
    let mut spec = json!({"containers": [{"name": "main"}]});
    json_patch::merge(&mut spec, &fields);
    request("pods", json!({"metadata": {"name": "train"}, "spec": spec}))
}

fn mutated(mut request: Request) -> Request {
    let Outcome::Allow(patch) = UserIdentity.mutate(&request).outcome else { panic!("denied") };
    let patch: json_patch::Patch = serde_json::from_value(json!(patch)).unwrap();
    json_patch::patch(&mut request.object, &patch).unwrap();
    request
}

fn denial(request: &Request) -> Option<String> {
    UserIdentity.validate(request).denied().map(|status| status.message.clone())
}

#[track_caller]
fn assert_denied(request: &Request, expected: &str) {
    let message = denial(request).unwrap_or_default();
    assert!(message.contains(expected), "expected {expected:?}, got {message:?}");
}

#[test]
fn a_pod_gets_the_identity_and_the_home_once() {
    let request =
        mutated(pod(json!({"containers": [{"name": "main", "env": [{"name": "USER", "value": "x"}]}]})));
    let spec = &request.object["spec"];
    assert_eq!(
        spec["securityContext"],
        json!({
            "runAsUser": 1001, "runAsGroup": 100, "runAsNonRoot": true, "supplementalGroups": [200, 300],
            "supplementalGroupsPolicy": "Strict", "seccompProfile": {"type": "RuntimeDefault"},
        })
    );
    assert_eq!(
        spec["containers"][0]["env"],
        json!([
            {"name": "HOME", "value": "/home/alice"},
            {"name": "LOGNAME", "value": "alice"},
            {"name": "USER", "value": "x"},
        ])
    );

    let passwd = request.object["metadata"]["annotations"]["identity.orlop.dev/passwd"].as_str().unwrap();
    assert!(passwd.contains("\nalice:x:1001:100::/home/alice:/bin/sh\n"));
    assert_eq!(denial(&request), None);
    assert_eq!(mutated(request.clone()).object, request.object);
}

#[test]
fn own_groups_and_ordinary_volumes_are_allowed() {
    let request = pod(json!({
        "securityContext": {"runAsUser": 1001, "runAsGroup": 200, "supplementalGroups": [100]},
        "volumes": [{"name": "v", "configMap": {}}],
        "initContainers": [{"volumeMounts": [{"name": "v", "mountPath": "/home/alice2", "subPath": "a"}]}],
    }));
    assert_eq!(denial(&mutated(request)), None);
}

#[test]
fn other_namespaces_are_not_affected() {
    let request = Request { context: vec![json!({"metadata": {}})], ..pod(json!({"hostPID": true})) };
    assert_eq!(mutated(request.clone()).object, request.object);
    assert_eq!(denial(&request), None);
}

#[test]
fn pod_settings_that_give_other_access_are_rejected() {
    for (fields, expected) in [
        (
            json!({"securityContext": {"runAsUser": 1002}}),
            "run as alice (UID 1001): spec.securityContext.runAsUser",
        ),
        (json!({"securityContext": {"runAsGroup": 0}}), "runAsGroup"),
        (json!({"securityContext": {"supplementalGroups": [200, 201]}}), "supplementalGroups must"),
        (json!({"securityContext": {"supplementalGroupsPolicy": "Merge"}}), "Strict"),
        (json!({"securityContext": {"fsGroup": 100}}), "fsGroup"),
        (json!({"hostNetwork": true}), "hostNetwork"),
        (json!({"hostPID": true}), "hostPID"),
        (json!({"hostIPC": true}), "hostIPC"),
        (json!({"hostUsers": false}), "hostUsers"),
        (json!({"volumes": [{"name": "v", "hostPath": {}}]}), "hostPath"),
        (json!({"volumes": [{"name": "v", "nfs": {}}]}), "nfs"),
        (json!({"volumes": [{"name": "v", "csi": {}}]}), "csi"),
        (json!({"volumes": [{"name": "orlop-home", "emptyDir": {}}]}), "reserved"),
    ] {
        assert_denied(&mutated(pod(fields)), expected);
    }
}

#[test]
fn every_kind_of_container_is_checked() {
    let mount = |path: &str| json!({"volumeMounts": [{"name": "v", "mountPath": path}]});
    let part = |field: &str| json!({"volumeMounts": [{"name": "orlop-home", "mountPath": "/a", field: "b"}]});
    for (container, expected) in [
        (json!({"securityContext": {"runAsUser": 0}}), "securityContext.runAsUser"),
        (json!({"securityContext": {"runAsGroup": 101}}), "securityContext.runAsGroup"),
        (json!({"securityContext": {"privileged": true}}), "securityContext.privileged"),
        (json!({"securityContext": {"allowPrivilegeEscalation": true}}), "securityContext.allowPriv"),
        (
            json!({"securityContext": {"capabilities": {"add": ["SETUID"]}}}),
            "securityContext.capabilities.add",
        ),
        (json!({"terminationMessagePath": "/home/alice/log"}), "terminationMessagePath"),
        (mount("/home/alice"), "volumeMounts must"),
        (mount("/tmp/../home/./alice/new"), "volumeMounts[0].mountPath"),
        (mount("etc//group"), "volumeMounts[0].mountPath"),
        (mount("/etc"), "volumeMounts[0].mountPath"),
        (part("subPath"), "volumeMounts[0].subPath"),
        (part("subPathExpr"), "volumeMounts[0].subPathExpr"),
    ] {
        for list in pod::CONTAINER_LISTS {
            assert_denied(&mutated(pod(json!({list: [container]}))), &format!("spec.{list}[0].{expected}"));
        }
    }
}

#[test]
fn a_later_plugin_cannot_undo_the_defaults() {
    for (pointer, expected) in [
        ("/spec/securityContext/runAsUser", "runAsUser"),
        ("/spec/securityContext/runAsGroup", "runAsGroup"),
        ("/spec/containers/0/securityContext", "capabilities.drop"),
        ("/spec/containers/0/volumeMounts", "volumeMounts"),
    ] {
        let mut request = mutated(pod(json!({})));
        request.object.pointer_mut(pointer).unwrap().take();
        assert_denied(&request, expected);
    }
}

#[test]
fn a_new_ephemeral_container_gets_the_home_without_a_sub_path() {
    let mut request = mutated(pod(json!({})));
    request.operation = Operation::Update;
    request.old_object = request.object.clone();
    request.object["spec"]["ephemeralContainers"] = json!([{"name": "debug"}]);

    let request = mutated(request);
    assert_eq!(
        request.object["spec"]["ephemeralContainers"][0]["volumeMounts"],
        json!([{"name": "orlop-home", "mountPath": "/home/alice"}])
    );
    assert_eq!(denial(&request), None);
}

#[test]
fn an_unreadable_annotation_denies() {
    for (key, value) in [
        ("orlop.dev/uid", json!("0")),
        ("orlop.dev/uid", json!("4294967296")),
        ("orlop.dev/uid", Value::Null),
        ("orlop.dev/gid", json!("")),
        ("orlop.dev/groups", json!("200,staff")),
        ("orlop.dev/user", json!("a:b")),
        ("orlop.dev/home", json!("alice")),
    ] {
        let mut request = pod(json!({}));
        json_patch::merge(&mut request.context[0]["metadata"]["annotations"], &json!({key: value}));
        assert!(UserIdentity.mutate(&request).denied().is_some(), "{key}");
        assert_denied(&request, key);
    }
}

#[test]
fn the_claim_of_a_home_stays_with_its_namespace() {
    let claim = |volume: &str| request("persistentvolumeclaims", json!({"spec": {"volumeName": volume}}));
    assert_eq!(denial(&claim("orlop-home-a1")), None);
    assert_denied(&claim("orlop-home-b2"), "another namespace");

    let delete =
        |mut it: Request| Request { operation: Operation::Delete, old_object: it.object.take(), ..it };
    assert_eq!(denial(&delete(claim("scratch"))), None);
    let mut home = delete(claim("orlop-home-a1"));
    assert_denied(&home, "only with its namespace");

    home.context[0]["metadata"]["deletionTimestamp"] = json!("2030-01-01T00:00:00Z");
    assert_eq!(denial(&home), None);
}

#[test]
fn a_file_system_is_mounted_whole_at_its_own_path() {
    let claim = |name: &str| json!({"claimName": format!("orlop-fs-{name}")});
    let volumes = json!([
        {"name": "home", "persistentVolumeClaim": claim("2f686f6d65")},
        {"name": "data", "persistentVolumeClaim": claim("2f64617461")},
        {"name": "empty", "emptyDir": {}},
    ]);
    let with = |container: Value| mutated(pod(json!({"volumes": volumes, "containers": [container]})));
    let mounting = |mounts: Value| with(json!({"name": "main", "volumeMounts": mounts}));
    let data = json!({"name": "data", "mountPath": "/data"});

    assert_eq!(denial(&mounting(json!([data, {"name": "home", "mountPath": "/home"}]))), None);
    assert_denied(
        &mounting(json!([{"name": "data", "mountPath": "/home"}])),
        "path of the queue's file system",
    );
    assert_denied(
        &mounting(json!([{"name": "data", "mountPath": "/data", "subPath": "a"}])),
        "subPath must not",
    );
    assert_denied(&mounting(json!([data, {"name": "empty", "mountPath": "/x/../data/a"}])), "below /data");
    assert_denied(&mounting(json!([{"name": "empty", "mountPath": "/home"}])), "below /home/alice");

    let container = json!({"name": "main", "volumeMounts": [data], "terminationMessagePath": "/data/a"});
    assert_denied(&with(container), "terminationMessagePath must not be at or below /data");
}
