//! The directory of a `local-path` volume is created once.

use super::*;
use crate::api::{CLAIMS, VOLUMES};
use orlop_apimachinery::local_path::CREATE_ON;
use std::path::PathBuf;

/// Binds the claim `name` to a volume of that name, and returns its directory.
fn bind(c: &Cluster, name: &str, labels: &Value) -> PathBuf {
    let path = c.config.local_path_dir.join(name);
    let claim = json!({"metadata": {"name": name, "namespace": "default"}, "spec": {"volumeName": name}});
    let uid = c.api.put(&CLAIMS, claim).unwrap().uid().to_owned();
    c.api.modify(&CLAIMS, "default", name, |claim| claim["status"] = json!({"phase": "Bound"})).unwrap();
    let spec = json!({"claimRef": {"uid": uid}, "local": {"path": path}});
    let metadata = json!({"name": name, "labels": labels});
    c.api.put(&VOLUMES, json!({"metadata": metadata, "spec": spec})).unwrap();
    path
}

fn user_of(claim: &str) -> Value {
    json!({
        "containers": [{"name": "c", "image": "busybox:1", "volumeMounts": [{"name": "d", "mountPath": "/d"}]}],
        "volumes": [{"name": "d", "persistentVolumeClaim": {"claimName": claim}}],
    })
}

#[tokio::test]
async fn a_lost_directory_is_reported_and_not_created_again() {
    let mut c = Cluster::new();
    let path = bind(&c, "data", &json!({CREATE_ON: "node-a"}));
    c.start();
    c.create("first", user_of("data"));
    c.until_ready("first").await;
    // The mock API changes no labels through `/status`; the cluster test of volumes covers the node's write.
    c.api.modify(&VOLUMES, "", "data", |volume| volume["metadata"]["labels"][CREATE_ON] = json!("")).unwrap();
    std::fs::remove_dir(&path).unwrap();
    c.create("second", user_of("data"));
    c.until_event("FailedMount", "of volume data is missing on node node-a").await;
    assert!(!path.exists());
    c.stop().await;
}

#[tokio::test]
async fn volumes_of_the_first_release_keep_working() {
    let mut c = Cluster::new();
    c.create("new", user_of("new"));
    bind(&c, "new", &json!({}));
    std::fs::create_dir_all(bind(&c, "kept", &json!({}))).unwrap();
    c.create("kept", user_of("kept"));
    c.start();
    c.until_ready("new").await;
    c.until_ready("kept").await;
    c.stop().await;
}
