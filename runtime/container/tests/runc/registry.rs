//! Pulling, from Debian's docker-registry on loopback.

use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::body::Bytes;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use orlop_container::Registries;
use orlop_container::RuntimeError;
use orlop_container::cri::*;
use orlop_container::image::pull::Puller;
use orlop_container::image::store::ImageStore;
use serde_json::json;
use tokio::io::AsyncReadExt;

use crate::support::*;

struct Registry {
    child: Child,
    address: String,
    _directory: tempfile::TempDir,
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

async fn send(
    method: &str,
    url: &str,
    kind: &str,
    body: Vec<u8>,
    auth: bool,
) -> hyper::Response<hyper::body::Incoming> {
    let client = Client::builder(TokioExecutor::new()).build_http::<Full<Bytes>>();
    let mut request = Request::builder().method(method).uri(url).header("content-type", kind);
    if auth {
        request = request.header("authorization", "Basic dXNlcjpzZWNyZXQ=");
    }
    client.request(request.body(Full::new(body.into())).unwrap()).await.unwrap()
}

impl Registry {
    async fn start(with_password: bool) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let address = format!("127.0.0.1:{port}");
        let data = directory.path().join("data");
        let mut config = format!(
            "version: 0.1\nlog: {{level: error}}\nstorage:\n  filesystem: {{rootdirectory: {}}}\nhttp: {{addr: {address}}}\n",
            data.display()
        );
        if with_password {
            // user / secret
            let line = "user:$2b$05$zvHrCDmwImW/CAnzAMqARO8M5fnVQlxVD8phJuTQyWS5tvJ8e056i\n";
            let file = directory.path().join("htpasswd");
            std::fs::write(&file, line).unwrap();
            config.push_str(&format!("auth:\n  htpasswd: {{realm: test, path: {}}}\n", file.display()));
        }
        let path = directory.path().join("config.yml");
        std::fs::write(&path, config).unwrap();
        let child = Command::new("docker-registry")
            .arg("serve")
            .arg(&path)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("docker-registry is installed");
        let registry = Self { child, address, _directory: directory };
        until("the registry listens", || async { std::net::TcpStream::connect(&registry.address).ok() })
            .await;
        registry
    }

    async fn blob(&self, repository: &str, bytes: &[u8], auth: bool) {
        let base = format!("http://{}/v2/{repository}/blobs/uploads/", self.address);
        let begun = send("POST", &base, "application/json", Vec::new(), auth).await;
        assert_eq!(begun.status(), 202);
        let location = begun.headers()["location"].to_str().unwrap().to_owned();
        let location =
            if location.starts_with('/') { format!("http://{}{location}", self.address) } else { location };
        let join = if location.contains('?') { '&' } else { '?' };
        let url = format!("{location}{join}digest={}", digest(bytes));
        let done = send("PUT", &url, "application/octet-stream", bytes.to_vec(), auth).await;
        assert_eq!(done.status(), 201);
    }

    async fn push(&self, repository: &str, tag: &str, image: &Parts, auth: bool) {
        self.blob(repository, &image.config, auth).await;
        for layer in &image.layers {
            self.blob(repository, layer, auth).await;
        }
        self.manifest(repository, tag, "application/vnd.oci.image.manifest.v1+json", &image.manifest, auth)
            .await;
    }

    async fn manifest(&self, repository: &str, tag: &str, kind: &str, bytes: &[u8], auth: bool) {
        let url = format!("http://{}/v2/{repository}/manifests/{tag}", self.address);
        let answer = send("PUT", &url, kind, bytes.to_vec(), auth).await;
        let status = answer.status();
        let body = answer.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(status, 201, "{}", String::from_utf8_lossy(&body));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pull_and_run() {
    let f = Fixture::new().await;
    let registry = Registry::start(false).await;
    let top = tar(&[file("pulled", b"yes\n")]);
    let image = parts(&[busybox_layer(), top], Compression::Gzip, json!({"Cmd": ["cat", "/pulled"]}));
    registry.push("team/app", "v1", &image, false).await;
    let name = format!("{}/team/app:v1", registry.address);
    let id = f.runtime.pull_image(&ImageSpec::new(&name), None).await.unwrap();
    assert_eq!(id, digest(&image.config));
    let found = f.runtime.image_status(&ImageSpec::new(&name)).await.unwrap().unwrap();
    assert_eq!(found.repo_digests, [format!("{}/team/app@{}", registry.address, digest(&image.manifest))]);
    let pod = f.run_pod("pulled").await;
    let mut config = shell("main", "");
    config.command = Vec::new();
    config.image = ImageSpec::new(&id);
    let container = f.run_container(&pod, config).await;
    f.wait_exit(&container).await;
    assert_eq!(f.log_text(&container).await, "yes\n");

    // By digest, and through an index that has several platforms.
    let by_digest = format!("{}/team/app@{}", registry.address, digest(&image.manifest));
    assert_eq!(f.runtime.pull_image(&ImageSpec::new(by_digest), None).await.unwrap(), id);
    let kind = "application/vnd.oci.image.manifest.v1+json";
    let platform = |arch: &str| json!({"os": "linux", "architecture": arch});
    let index = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.index.v1+json",
        "manifests": [{
            "mediaType": kind, "digest": digest(&image.manifest), "size": image.manifest.len(), "platform": platform("amd64"),
        }],
    });
    let index = serde_json::to_vec(&index).unwrap();
    registry.manifest("team/app", "multi", "application/vnd.oci.image.index.v1+json", &index, false).await;
    let multi = format!("{}/team/app:multi", registry.address);
    assert_eq!(f.runtime.pull_image(&ImageSpec::new(multi), None).await.unwrap(), id);

    // An incorrect platform label does not prevent a pull.
    let swapped =
        |bytes: &[u8], from: &str, to: &str| String::from_utf8_lossy(bytes).replace(from, to).into_bytes();
    let config = swapped(&image.config, "amd64", "s390x");
    let manifest = swapped(&image.manifest, &id, &digest(&config));
    registry.push("team/app", "foreign", &Parts { config, manifest, layers: image.layers }, false).await;
    let foreign = ImageSpec::new(format!("{}/team/app:foreign", registry.address));
    f.runtime.pull_image(&foreign, None).await.unwrap();
    let platform = f.runtime.image_status(&foreign).await.unwrap().unwrap().foreign_platform.clone();
    assert_eq!((found.foreign_platform, platform.as_deref()), (None, Some("linux/s390x")));

    let missing = format!("{}/team/app:none", registry.address);
    let error = f.runtime.pull_image(&ImageSpec::new(missing), None).await.unwrap_err();
    assert!(matches!(error, RuntimeError::ImagePull { .. }), "{error:?}");
    let error = f.runtime.pull_image(&ImageSpec::new("docker.io/UPPER"), None).await.unwrap_err();
    assert!(matches!(error, RuntimeError::InvalidImageName { .. }), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn private_images_need_the_secret() {
    let f = Fixture::new().await;
    let registry = Registry::start(true).await;
    let image = parts(&[tar(&[file("f", b"x")])], Compression::Zstd, json!({}));
    registry.push("private/app", "v1", &image, true).await;
    let name = ImageSpec::new(format!("{}/private/app:v1", registry.address));
    let wrong = AuthConfig { username: "user".into(), password: "wrong".into(), ..Default::default() };
    for auth in [None, Some(wrong)] {
        let error = f.runtime.pull_image(&name, auth).await.unwrap_err();
        assert!(matches!(error, RuntimeError::ImagePull { .. }), "{error:?}");
    }
    let right = AuthConfig { auth: "dXNlcjpzZWNyZXQ=".into(), ..Default::default() };
    assert_eq!(f.runtime.pull_image(&name, Some(right)).await.unwrap(), digest(&image.config));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_registry_is_reported() {
    let f = Fixture::new().await;
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let error =
        f.runtime.pull_image(&ImageSpec::new(format!("127.0.0.1:{port}/x:1")), None).await.unwrap_err();
    assert!(matches!(error, RuntimeError::RegistryUnavailable { .. }), "{error:?}");
}

/// Proxies to a registry and counts the bytes. While `broken` is set, it closes each connection after 100 kB.
async fn relay(to: String, broken: Arc<AtomicBool>, passed: Arc<AtomicUsize>) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            let (mut asks, mut hears) = listener.accept().await.unwrap().0.into_split();
            let (says, mut listens) = tokio::net::TcpStream::connect(&to).await.unwrap().into_split();
            let left = 100_000u64.saturating_sub(passed.load(SeqCst) as u64);
            let (most, passed) = (if broken.load(SeqCst) { left } else { u64::MAX }, passed.clone());
            let mut says = tokio_util::io::InspectReader::new(says.take(most), move |bytes| {
                passed.fetch_add(bytes.len(), SeqCst);
            });
            tokio::spawn(async move { tokio::io::copy(&mut asks, &mut listens).await });
            tokio::spawn(async move { tokio::io::copy(&mut says, &mut hears).await });
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_has_its_own_password_may_fail_half_way_and_sends_a_layer_once() {
    let (origin, mirror, dir) =
        (Registry::start(false).await, Registry::start(true).await, tempfile::tempdir().unwrap());
    let image = parts(&[busybox_layer()], Compression::Gzip, json!({}));
    mirror.push("cache/app", "v1", &image, true).await;
    let (broken, passed) = (Arc::new(AtomicBool::new(true)), Arc::new(AtomicUsize::new(0)));
    let at = relay(mirror.address.clone(), broken.clone(), passed.clone()).await;
    let logins = dir.path().join("config.json");
    std::fs::write(&logins, json!({"auths": {&at: {"auth": "dXNlcjpzZWNyZXQ="}}}).to_string()).unwrap();
    let registries = Registries {
        mirrors: vec![format!("*=http://{at}/cache").parse().unwrap()],
        credentials: vec![logins],
        ..Registries::default()
    };
    let store = Arc::new(ImageStore::open(&dir.path().join("images")).unwrap());
    let (puller, name) = (Puller::new(store.clone(), registries), format!("{}/app:v1", origin.address));
    let error = puller.pull(&name, None).await.unwrap_err().to_string();
    assert!(error.contains("at the mirror") && store.list().is_empty(), "{error}");
    assert_eq!(std::fs::read_dir(store.temporary().parent().unwrap()).unwrap().count(), 1, "a partial layer");

    broken.store(false, SeqCst);
    passed.store(0, SeqCst);
    futures::future::try_join_all((0..4).map(|_| puller.pull(&name, None))).await.unwrap();
    assert!(store.find(&name).unwrap().is_some() && passed.load(SeqCst) < image.layers[0].len());

    let mut foreign = parts(&[tar(&[file("f", b"x")])], Compression::Gzip, json!({"Cmd": ["f"]}));
    let config = String::from_utf8(foreign.config.clone()).unwrap().replace("linux", "plan9").into_bytes();
    foreign.manifest = String::from_utf8(foreign.manifest)
        .unwrap()
        .replace(&digest(&foreign.config), &digest(&config))
        .into_bytes();
    origin.push("foreign", "v1", &Parts { config, ..foreign }, false).await;
    let name = format!("{}/foreign:v1", origin.address);
    puller.pull(&name, None).await.unwrap();
    let platform = store.find(&name).unwrap().unwrap().foreign_platform.clone();
    assert!(platform.is_some_and(|platform| platform.starts_with("plan9/")), "labels are often wrong");
}
