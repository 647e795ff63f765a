//! docker-registry with a self-signed certificate, client certificates and a password.

use anyhow::{Result, ensure};
use orlop_tests::{Cluster, Running, artifact, capture, eventually, succeed};
use serde_json::json;
use std::fs::{self, File};

const ADDRESS: &str = "127.0.0.1:5443";
const IMAGE: &str = "127.0.0.1:5443/busybox:latest";
/// `user:secret`
const HTPASSWD: &str = "user:$2b$05$zvHrCDmwImW/CAnzAMqARO8M5fnVQlxVD8phJuTQyWS5tvJ8e056i\n";

#[test]
fn a_private_registry_serves_an_unchanged_image_without_get_requests() -> Result<()> {
    orlop_tests::install::apt(&["docker-registry", "skopeo", "openssl"])?;
    let cluster = Cluster::start()?;
    let at = |name: &str| cluster.dir().join(name);
    fs::create_dir(at("certs"))?;
    crate::images::self_signed(&at("certs/ca.crt"), &at("server.key"))?;
    crate::images::self_signed(&at("certs/client.cert"), &at("certs/client.key"))?;
    fs::write(at("htpasswd"), HTPASSWD)?;
    let tls = json!({"certificate": at("certs/ca.crt"), "key": at("server.key"), "clientcas": [at("certs/client.cert")]});
    let config = json!({
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": at("registry")}},
        "http": {"addr": ADDRESS, "tls": tls},
        "auth": {"htpasswd": {"realm": "test", "path": at("htpasswd")}},
    });
    fs::write(at("registry.yml"), config.to_string())?;
    let mut server = cluster.command("docker-registry");
    server.arg("serve").arg(at("registry.yml"));
    let _server = Running(
        server.stdout(File::create(at("access.log"))?).stderr(File::create(at("error.log"))?).spawn()?,
    );
    let mut push = cluster.command("skopeo");
    push.args(["copy", "--dest-creds=user:secret", "--dest-cert-dir"]).arg(at("certs"));
    push.arg(format!("oci-archive:{}", artifact("ORLOP_TEST_IMAGE", "orlop/busybox.tar")?.display()));
    push.arg(format!("docker://{IMAGE}"));
    eventually("skopeo to push the image", || Ok(capture(&mut push)?.success.then_some(())))?;

    fs::create_dir_all(at("data/certs.d"))?;
    fs::rename(at("certs"), at("data/certs.d").join(ADDRESS))?;
    let anonymous = cluster.try_orlop(&["image", "pull", IMAGE])?;
    ensure!(!anonymous.success && anonymous.stderr.contains("401"), "{}", anonymous.stderr);
    let server = format!("--docker-server={ADDRESS}");
    cluster.kubectl(&[
        "create",
        "secret",
        "docker-registry",
        "login",
        &server,
        "--docker-username=user",
        "--docker-password=secret",
    ])?;
    for name in ["first", "second", "third"] {
        let container = json!({"name": "main", "image": IMAGE, "command": ["true"]});
        let spec = json!({"restartPolicy": "Never", "imagePullSecrets": [{"name": "login"}], "containers": [container]});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
        cluster.apply(&pod.to_string())?;
        cluster.wait_for(&["pod", name], "{.status.phase}", "Succeeded")?;
    }
    let gets =
        succeed(cluster.command("grep").arg("GET /v2/busybox/manifests/.*orlop/").arg(at("access.log")))?;
    ensure!(gets.lines().count() == 1, "{gets}");
    Ok(())
}
