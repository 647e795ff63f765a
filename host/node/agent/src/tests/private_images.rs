//! A private image that is on the node runs only for pods whose credentials can pull it.

use super::*;
use base64::Engine;
use orlop_container::ImageService;
use orlop_container::cri::{AuthConfig, ImageSpec};

const IMAGE: &str = "example.org/private:1";

fn put_secret(c: &Cluster, namespace: &str, password: &str) {
    let config = json!({"auths": {"example.org": {"username": "team", "password": password}}});
    let data = base64::engine::general_purpose::STANDARD.encode(config.to_string());
    let secret = json!({"apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": "pull", "namespace": namespace}, "data": {".dockerconfigjson": data}});
    c.api.put(&SECRETS, secret).unwrap();
}

fn spec(name: &str, policy: &str) -> Value {
    json!({"containers": [{"name": name, "image": IMAGE, "imagePullPolicy": policy}]})
}

fn with_secret(mut spec: Value) -> Value {
    spec["imagePullSecrets"] = json!([{"name": "pull"}]);
    spec
}

/// Creates a pod, and returns whether it runs or cannot get an image.
async fn runs(c: &Cluster, namespace: &str, mut spec: Value) -> bool {
    let name = spec["containers"][0]["name"].as_str().unwrap().to_owned();
    spec["nodeName"] = json!("node-a");
    let metadata = json!({"name": name, "namespace": namespace});
    c.api.put(&PODS, json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})).unwrap();

    let pod = || c.api.peek(&PODS, namespace, &name).unwrap().to_value();
    let is_refused = |pod: &Value| {
        let reason = pod["status"]["containerStatuses"][0]["state"]["waiting"]["reason"].as_str();
        matches!(reason, Some("ErrImagePull" | "ImagePullBackOff" | "ErrImageNeverPull"))
    };
    eventually(&name, || ready(&pod()) || is_refused(&pod())).await.unwrap();
    ready(&pod())
}

async fn restarts(c: &Cluster, name: &str) {
    let first = c.runtime.running(name).remove(0);
    c.runtime.exit(&first, 1);
    eventually("it runs again", || c.runtime.running(name).iter().any(|id| *id != first)).await.unwrap();
}

/// Starts a node on which the pod `owner` in the namespace `team` runs the image.
async fn with_owner() -> Cluster {
    let mut c = Cluster::new();
    put_secret(&c, "team", "right");
    c.start();
    assert!(runs(&c, "team", with_secret(spec("owner", "IfNotPresent"))).await);
    c
}

#[tokio::test]
async fn other_pods_are_refused_with_every_policy_and_as_a_volume() {
    let mut c = with_owner().await;
    put_secret(&c, "other", "wrong");

    for policy in ["Always", "IfNotPresent", "Never"] {
        let name = policy.to_lowercase();
        assert!(!runs(&c, "team", spec(&name, policy)).await, "{policy}");
        assert!(!runs(&c, "other", with_secret(spec(&name, policy))).await, "{policy}");

        let mounting = json!({
            "volumes": [{"name": "v", "image": {"reference": IMAGE, "pullPolicy": policy}}],
            "containers": [{"name": name, "image": "busybox:1", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
        });
        assert!(!runs(&c, "volumes", mounting).await, "{policy}");
    }
    c.stop().await;
}

#[tokio::test]
async fn known_credentials_and_allowed_pods_need_no_registry_after_a_restart() {
    let mut c = with_owner().await;
    c.stop().await;
    c.runtime.set_registry(false);
    put_secret(&c, "copy", "right");

    c.start();
    assert!(runs(&c, "copy", with_secret(spec("copy", "Never"))).await);
    assert!(!runs(&c, "team", spec("stranger", "IfNotPresent")).await);
    c.stop().await;

    // The node does not store Secrets.
    c.lose_api();
    c.start();
    restarts(&c, "owner").await;
    c.stop().await;
}

#[tokio::test]
async fn a_damaged_record_allows_only_the_pods_that_ran_the_image() {
    let mut c = with_owner().await;
    c.stop().await;
    for record in std::fs::read_dir(&c.config.image_pull_dir).unwrap() {
        std::fs::write(record.unwrap().path(), "\0\0").unwrap();
    }

    c.runtime.set_registry(false);
    c.start();
    restarts(&c, "owner").await;
    assert!(!runs(&c, "team", with_secret(spec("offline", "IfNotPresent"))).await);

    c.runtime.set_registry(true);
    assert!(!runs(&c, "team", spec("stranger", "IfNotPresent")).await);
    assert!(runs(&c, "team", with_secret(spec("verified", "IfNotPresent"))).await);
    c.stop().await;
}

#[tokio::test]
async fn after_an_upgrade_only_the_namespaces_that_ran_an_image_keep_it() {
    let mut c = with_owner().await;
    c.stop().await;
    std::fs::remove_dir_all(&c.config.image_pull_dir).unwrap();

    c.runtime.set_registry(false);
    c.start();
    restarts(&c, "owner").await;
    assert!(runs(&c, "team", spec("replacement", "Never")).await);
    assert!(!runs(&c, "other", spec("stranger", "IfNotPresent")).await);
    c.stop().await;
}

#[tokio::test]
async fn an_image_without_a_record_is_closed_until_an_administrator_pulls_it() {
    let mut c = Cluster::new();
    // As if the power had failed between a pull and its record.
    let auth = AuthConfig { password: "right".into(), ..AuthConfig::default() };
    c.runtime.pull_image(&ImageSpec::new(IMAGE), Some(auth)).await.unwrap();
    c.start();
    assert!(!runs(&c, "other", spec("before", "Never")).await);

    crate::share_images(&c.runtime, &c.config.image_pull_dir, &[IMAGE.to_owned()]).await.unwrap();
    assert!(runs(&c, "other", spec("after", "Never")).await);

    // That ends with the image.
    c.runtime.remove_image(&ImageSpec::new(IMAGE)).await.unwrap();
    put_secret(&c, "team", "right");
    assert!(runs(&c, "team", with_secret(spec("owner", "IfNotPresent"))).await);
    assert!(!runs(&c, "other", spec("again", "Never")).await);
    c.stop().await;
}

#[tokio::test]
async fn public_and_imported_images_stay_open_when_a_pod_pulls_them_with_credentials() {
    let mut c = Cluster::new();
    put_secret(&c, "team", "right");
    c.runtime.add_images(["example.org/imported:1"]);
    c.start();
    let pod = |name: String, image: &str, policy: &str| json!({"containers": [{"name": name, "image": format!("example.org/{image}:1"), "imagePullPolicy": policy}]});
    assert!(runs(&c, "other", pod("first".into(), "public", "IfNotPresent")).await);

    for image in ["imported", "public"] {
        assert!(runs(&c, "team", with_secret(pod(format!("pulls-{image}"), image, "Always"))).await);
        assert!(runs(&c, "other", pod(image.into(), image, "Never")).await, "{image}");
    }
    c.stop().await;
}
