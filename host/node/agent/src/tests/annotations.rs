//! Tests of the annotations with which a pod asks for the client, confined CPUs and fresh images.

use super::*;
use crate::annotations::{CONFINE_CPUS, MOUNT_CLIENT, REFRESH_IMAGES};
use crate::config::cpu_set::CpuSet;

fn create(c: &Cluster, annotation: &str, name: &str, mut spec: Value) {
    spec["nodeName"] = json!("node-a");
    let metadata = json!({"name": name, "namespace": "default", "annotations": {annotation: "true"}});
    c.api.put(&PODS, json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})).unwrap();
}

fn running(name: &str, image: &str) -> Value {
    json!({"containers": [{"name": name, "image": image, "imagePullPolicy": "IfNotPresent"}]})
}

fn limited(name: &str, cpus: &str) -> Value {
    let resources = json!({"requests": {"cpu": "100m"}, "limits": {"cpu": cpus}});
    json!({"containers": [{"name": name, "image": "busybox:1", "resources": resources}]})
}

fn cpuset(c: &Cluster, name: &str) -> CpuSet {
    let config = c.runtime.config_of(&c.runtime.running(name)[0]);
    match config.resources.cpuset_cpus.as_str() {
        "" => CpuSet::default(),
        list => list.parse().unwrap(),
    }
}

async fn start_confined(c: &Cluster, name: &str, spec: Value) -> CpuSet {
    create(c, CONFINE_CPUS, name, spec);
    c.until_ready(name).await;
    cpuset(c, name)
}

#[tokio::test]
async fn a_pod_that_cannot_get_the_client_starts_and_reports_why() {
    let mut c = Cluster::new();
    c.start();
    c.create("plain", one());
    c.until_ready("plain").await;
    assert!(!c.config.root_dir.join("client").exists());

    let mut spec = running("job", "busybox:1");
    spec["containers"][0]["terminationMessagePath"] = json!("/orlop/client/message");
    create(&c, MOUNT_CLIENT, "job", spec);
    c.until_ready("job").await;
    c.until_event("FailedMountClient", "/orlop/client/message is in the way").await;
    c.stop().await;
}

#[tokio::test]
async fn confined_containers_avoid_each_other_across_a_restart_and_follow_a_resize() {
    let mut c = Cluster::new();
    c.start();
    c.create("plain", limited("plain", "1"));
    c.until_ready("plain").await;

    let mut spec = limited("first", "500m");
    spec["initContainers"] = limited("init", "1")["containers"].take();
    spec["initContainers"][0]["command"] = json!(["0"]);
    let first = start_confined(&c, "first", spec).await;
    c.stop().await;

    c.start();
    let second = start_confined(&c, "second", limited("second", "1")).await;
    assert_eq!([first.0.len(), second.0.len()], [1, 1]);
    assert_ne!(first, second);

    let resized = limited("second", "2")["containers"].take();
    c.api.modify(&PODS, "default", "second", |pod| pod["spec"]["containers"] = resized.clone()).unwrap();
    eventually("the second CPU", || cpuset(&c, "second").0.len() == 2).await.unwrap();
    assert_eq!([cpuset(&c, "first"), cpuset(&c, "plain")], [first, CpuSet::default()]);
    c.stop().await;
}

#[tokio::test]
async fn a_confined_container_leaves_an_exclusive_cpu_and_is_not_widened() {
    // Only one CPU can be exclusive, and a confined container prefers it to the reserved ones.
    let mut reserved = CpuSet::online();
    let free = CpuSet(reserved.0.pop_last().into_iter().collect());
    let mut c = Cluster::new();
    c.config.static_cpus = Some(reserved);
    c.start();
    assert_eq!(start_confined(&c, "shared", limited("shared", "1")).await, free);

    eventually("the reconciliation", || c.runtime.count("update_container") > 0).await.unwrap();
    assert_eq!(cpuset(&c, "shared"), free);

    let mut guaranteed = running("exclusive", "busybox:1");
    guaranteed["containers"][0]["resources"] = json!({"limits": {"cpu": "1", "memory": "1Mi"}});
    assert_eq!(start_confined(&c, "exclusive", guaranteed).await, free);

    eventually("the move", || cpuset(&c, "shared") != free).await.unwrap();
    assert_eq!(cpuset(&c, "shared").0.len(), 1);
    c.stop().await;
}

#[tokio::test]
async fn only_a_pulled_tag_needs_the_registry_again() {
    let by_digest = format!("example.org/train@sha256:{}", "0".repeat(64));
    let mut c = Cluster::new();
    c.start();
    for (name, image) in [("pulls-tag", "example.org/train:1"), ("pulls-digest", &by_digest)] {
        create(&c, REFRESH_IMAGES, name, running(name, image));
        c.until_ready(name).await;
    }

    c.runtime.set_registry(false);
    c.create("plain", running("plain", "example.org/train:1"));
    create(&c, REFRESH_IMAGES, "imported", running("imported", "busybox:1"));
    create(&c, REFRESH_IMAGES, "digest", running("digest", &by_digest));
    for name in ["plain", "imported", "digest"] {
        c.until_ready(name).await;
    }
    assert_eq!(c.runtime.count("pull "), 2);

    create(&c, REFRESH_IMAGES, "tag", running("tag", "example.org/train:1"));
    c.until_event("Failed", "Failed to pull image \"example.org/train:1\"").await;
    assert!(c.runtime.running("tag").is_empty());
    c.stop().await;
}
