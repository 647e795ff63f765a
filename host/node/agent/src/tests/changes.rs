//! Changes that arrive while the node mounts a pod's volumes, creates its sandbox or pulls its images.

use super::*;
use orlop_client::ApiError;
use std::path::PathBuf;
use std::time::Duration;

/// A started node that refreshes volumes only after a change.
fn node() -> Cluster {
    let mut c = Cluster::new();
    c.config.sync_period = Duration::from_secs(3600);
    let map = json!({"metadata": {"name": "map", "namespace": "default"}, "data": {"key": "old"}});
    c.api.put(&CONFIG_MAPS, map).unwrap();
    c.start();
    c
}

/// Makes a mount wait at its first Secret, until `pass`.
fn hold_secrets(c: &Cluster) {
    c.api.intercept(|call| match &*call.gvr.resource {
        "secrets" => Err(ApiError::Transport { message: "held".into() }),
        _ => Ok(()),
    });
}

fn with_volumes(volumes: &[Value]) -> Value {
    let mounts = volumes.iter().map(|volume| json!({"name": volume["name"], "mountPath": volume["name"]}));
    let mut spec = one();
    spec["volumes"] = volumes.into();
    spec["containers"][0]["volumeMounts"] = mounts.collect();
    spec["containers"][0]["resources"] = json!({"requests": {"cpu": "100m"}});
    spec
}

fn files() -> Value {
    let cpu = json!({"containerName": "c", "resource": "requests.cpu", "divisor": "1m"});
    let items = json!([
        {"path": "annotations", "fieldRef": {"fieldPath": "metadata.annotations['key']"}},
        {"path": "labels", "fieldRef": {"fieldPath": "metadata.labels['key']"}},
        {"path": "cpu", "resourceFieldRef": cpu},
    ]);
    let sources = json!([{"downwardAPI": {"items": items}}, {"configMap": {"name": "map"}}]);
    json!({"name": "files", "projected": {"sources": sources}})
}

/// The Secret does not exist, so reading it is no change.
fn secret() -> Value {
    json!({"name": "secret", "secret": {"secretName": "absent", "optional": true}})
}

async fn until_file(c: &Cluster, uid: &str, name: &str, text: &str) {
    let path: PathBuf = c.config.pod_dir(uid).join("volumes/kubernetes.io~projected/files").join(name);
    let has_text = || std::fs::read_to_string(&path).is_ok_and(|found| found == text);
    eventually(&format!("{name} contains {text}"), has_text).await.unwrap();
}

fn change(c: &Cluster, edit: impl FnOnce(&mut Value)) {
    c.api.modify(&PODS, "default", "web", edit).unwrap();
}

fn resize(c: &Cluster) {
    change(c, |pod| pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!("200m"));
}

/// Events of pods arrive in order, so the node has seen all earlier changes once a new pod runs.
async fn until_seen(c: &Cluster) -> String {
    let uid = c.create("later", with_volumes(&[files()]));
    c.until_ready("later").await;
    uid
}

async fn until_call(c: &Cluster, call: &str) {
    eventually(call, || c.runtime.count(call) > 0).await.unwrap();
}

#[tokio::test]
async fn a_change_during_the_mount_reaches_the_volume() {
    for (file, text) in [("annotations", "new"), ("labels", "new"), ("key", "new"), ("cpu", "200")] {
        let mut c = node();
        hold_secrets(&c);
        let uid = c.create("web", with_volumes(&[files(), secret()]));
        until_file(&c, &uid, "key", "old").await;

        match file {
            "cpu" => resize(&c),
            "key" => {
                c.api.modify(&CONFIG_MAPS, "default", "map", |map| map["data"]["key"] = json!(text)).unwrap();
            }
            _ => change(&c, |pod| pod["metadata"][file]["key"] = json!(text)),
        }
        let later = until_seen(&c).await;
        until_file(&c, &later, "key", if file == "key" { text } else { "old" }).await;

        c.api.pass();
        until_file(&c, &uid, file, text).await;
        c.stop().await;
    }
}

#[tokio::test]
async fn a_change_during_a_refresh_is_not_lost() {
    let mut c = node();
    let mut spec = with_volumes(&[files(), secret()]);
    spec["volumes"].as_array_mut().unwrap().push(json!({"name": "spare", "emptyDir": {}}));
    let uid = c.create("web", spec);
    c.until_ready("web").await;

    // The next agent cannot read the Secret, so each refresh waits for it after writing the other volume.
    c.stop().await;
    hold_secrets(&c);
    c.start();
    for text in ["1", "2", "3"] {
        change(&c, |pod| pod["metadata"]["annotations"]["key"] = json!(text));
        until_file(&c, &uid, "annotations", text).await;
    }

    let mounts = json!([{"name": "spare", "mountPath": "/spare"}]);
    let debugger = json!({"name": "d", "image": "busybox:1", "volumeMounts": mounts});
    change(&c, |pod| pod["spec"]["ephemeralContainers"] = json!([debugger]));
    eventually("the ephemeral container runs", || !c.runtime.running("d").is_empty()).await.unwrap();
    assert!(c.events().iter().all(|(reason, _)| reason != "Failed"), "{:?}", c.events());
    c.stop().await;
}

#[tokio::test]
async fn an_image_that_is_replaced_during_its_pull_never_runs() {
    let mut c = node();
    c.runtime.hold_call("pull old:1", true);
    c.runtime.hold_call("pull new:1", true);
    c.create("web", json!({"containers": [{"name": "c", "image": "old:1"}]}));
    until_call(&c, "pull old:1").await;

    change(&c, |pod| pod["spec"]["containers"][0]["image"] = json!("new:1"));
    until_call(&c, "pull new:1").await;
    c.runtime.hold_call("pull old:1", false);
    c.until_event("Pulled", "old:1").await;
    c.runtime.hold_call("pull new:1", false);

    c.until_ready("web").await;
    assert_eq!(c.runtime.config_of(&c.runtime.running("c")[0]).image.image, "new:1");
    assert_eq!(c.runtime.count("create_container"), 1);
    c.stop().await;
}

#[tokio::test]
async fn a_resize_during_the_creation_of_the_sandbox_applies_before_a_container_starts() {
    let mut c = node();
    c.runtime.hold_call("run_pod_sandbox web 0", true);
    c.create("web", with_volumes(&[]));
    until_call(&c, "run_pod_sandbox web").await;

    resize(&c);
    until_seen(&c).await;
    c.runtime.hold_call("run_pod_sandbox web 0", false);
    c.until_ready("web").await;

    let calls = c.runtime.calls();
    let resized = calls.iter().position(|call| call == "update_pod_sandbox_resources 204");
    let created = calls.iter().rposition(|call| call.starts_with("create_container"));
    assert!(resized.is_some() && resized < created, "{calls:#?}");
    c.stop().await;
}

#[tokio::test]
async fn a_deadline_or_a_deletion_during_the_start_ends_the_pod() {
    for is_deleted in [false, true] {
        let mut c = node();
        hold_secrets(&c);
        c.runtime.hold_call("run_pod_sandbox web 0", true);
        c.runtime.hold_call("pull slow:1", true);
        let mut spec = with_volumes(&[secret()]);
        spec["containers"][0]["image"] = json!("slow:1");
        c.create("web", spec);
        until_call(&c, "run_pod_sandbox web").await;
        until_call(&c, "pull slow:1").await;

        if is_deleted {
            c.delete("web").await;
        } else {
            change(&c, |pod| pod["spec"]["activeDeadlineSeconds"] = json!(1));
            c.until_event("DeadlineExceeded", "deadline").await;
        }
        c.api.pass();
        c.runtime.hold_call("run_pod_sandbox web 0", false);

        if is_deleted {
            c.until_gone("web").await;
        } else {
            c.until("web", "it fails", |pod| pod["status"]["reason"] == "DeadlineExceeded").await;
        }
        until_call(&c, "stop_pod_sandbox").await;
        assert_eq!(c.runtime.count("create_container"), 0);
        c.stop().await;
    }
}
