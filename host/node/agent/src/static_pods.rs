//! Static pods: manifests in a directory, detected by inotify and by a periodic rescan. Manifests from a URL and pushed
//! manifests are stored in a second directory, so they survive a restart of the agent.
//!
//! A pod's UID is the hash of its manifest, path and node, so a changed file is a new pod. An invalid manifest is
//! reported, and its last valid version keeps running. Only the removal of its file stops a pod.

mod directory;
pub(crate) mod url;

use crate::config::NodeConfig;
use crate::events::{Recorder, Severity, Subject};
use crate::logs::follow::Watch;
use crate::pod::model::{PodKey, spec_of};
use directory::Directory;
use orlop_apimachinery::names::{dns1123_label, dns1123_subdomain};
use orlop_policy_file::truncation::Truncated;
use orlop_types::core::v1::{Pod, Toleration};
use orlop_types::meta::v1::OwnerReference;
use orlop_types::prelude::*;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Annotation of a mirror pod: hash of the static pod it mirrors.
pub(crate) const MIRROR: &str = "kubernetes.io/config.mirror";
const HASH: &str = "kubernetes.io/config.hash";
const SOURCE: &str = "kubernetes.io/config.source";
const SEEN: &str = "kubernetes.io/config.seen";

/// The maximum size of a manifest, as upstream.
pub(crate) const MAX_BYTES: u64 = 10 << 20;

const RECEIVED: &str = "received-manifests";

/// Returns the directory of the manifests that were received over HTTP.
pub(crate) fn received(config: &NodeConfig) -> PathBuf {
    config.root_dir.join(RECEIVED)
}

/// One static pod.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StaticPod {
    pub(crate) uid: Box<str>,
    pub(crate) pod: Arc<Pod>,
}

/// Why a manifest cannot be used. Its author must correct or remove it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ManifestError {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error("the manifest is larger than {MAX_BYTES} bytes")]
    TooLarge,
    #[error("not a regular file")]
    NotAFile,
    #[error(transparent)]
    Truncated(#[from] Truncated),
    #[error("a process still has it open for writing")]
    BeingWritten,
    #[error("the manifest is empty")]
    Empty,
    #[error(transparent)]
    Yaml(#[from] orlop_yaml::Error),
    #[error("apiVersion and kind must be v1 and Pod")]
    NotAPod,
    #[error("metadata.name is missing")]
    NoName,
    /// The API server would reject the pod.
    #[error(transparent)]
    Rejected(Box<dyn std::error::Error + Send + Sync>),
    #[error("not a valid Pod")]
    Decode(#[source] serde_json::Error),
    /// `detail` is upstream's message.
    #[error("invalid pod name {namespace}/{name}: {detail}")]
    InvalidName { namespace: String, name: String, detail: String },
    #[error("spec.containers must name at least one container")]
    NoContainers,
    #[error("every container needs a name and an image")]
    IncompleteContainer,
    #[error("invalid container or volume name {name:?}")]
    UnsafeName { name: String },
    #[error("a static pod may not reference API objects (volume {volume:?})")]
    ApiVolume { volume: String },
    #[error("a static pod may not reference Secrets, ConfigMaps or ResourceClaims")]
    ApiReference,
    #[error("a static pod may not have a service account")]
    ServiceAccount,
}

/// A valid manifest.
pub(crate) struct Manifest {
    pub(crate) key: PodKey,
    pub(crate) pod: StaticPod,
    /// Problems that do not make the manifest invalid, such as duplicate fields. Empty if there are none.
    pub(crate) problems: String,
    /// The API server's warnings about unknown fields.
    pub(crate) warnings: Vec<String>,
}

/// Parses a manifest with one Pod, in JSON or YAML.
///
/// # Errors
/// Fails if the manifest is not a valid static pod.
pub(crate) fn parse(text: &[u8], path: &Path, config: &NodeConfig) -> Result<Manifest, ManifestError> {
    let node = config.node_name.as_str();
    let mut documents = orlop_yaml::documents(text);
    let document = documents.next().ok_or(ManifestError::Empty)??;
    let (mut value, duplicates) = document.to_value()?;
    let mut problems_found: Vec<String> = duplicates.iter().map(ToString::to_string).collect();
    if documents.next().is_some() {
        problems_found.push("only the first document is used".to_owned());
    }
    let text_of = |field: &str| value.get(field).and_then(Value::as_str);
    if (text_of("apiVersion"), text_of("kind")) != (Some("v1"), Some("Pod")) {
        return Err(ManifestError::NotAPod);
    }
    let of_metadata = |field: &str| value["metadata"][field].as_str().filter(|text| !text.is_empty());
    let full = format!("{}-{}", of_metadata("name").ok_or(ManifestError::NoName)?, node.to_lowercase());
    let namespace = of_metadata("namespace").unwrap_or("default").to_owned();

    // The manifest stays JSON until it is validated, which reports its unknown fields.
    let metadata = &mut value["metadata"];
    metadata["name"] = json!(full);
    let written = &mut metadata["namespace"];
    if written.is_null() || *written == "" {
        *written = json!(namespace);
    }
    if let Some(spec) = value.get_mut("spec").and_then(Value::as_object_mut) {
        spec.insert("nodeName".to_owned(), json!(node));
    }
    let warnings = (config.validate_pod)(&mut value).map_err(ManifestError::Rejected)?;
    let mut pod =
        Pod::from_manifest(&value).map_err(|error| ManifestError::Decode(without_position(&error)))?;
    // The names are used in paths.
    if let Some(error) = dns1123_label(&namespace).first().or(dns1123_subdomain(&full).first()) {
        return Err(ManifestError::InvalidName { namespace, name: full, detail: error.to_string() });
    }
    let mut hash = Sha256::new();
    for part in [text, path.as_os_str().as_encoded_bytes(), node.as_bytes()] {
        hash.update(part);
        hash.update([0]);
    }
    let uid: String = hex::encode(hash.finalize()).chars().take(32).collect();
    let annotations = pod.metadata.annotations.get_or_insert_default();
    annotations.insert(HASH.to_owned(), uid.clone());
    annotations.insert(
        SOURCE.to_owned(),
        if path.parent().is_some_and(|dir| dir.ends_with(RECEIVED)) { "http" } else { "file" }.to_owned(),
    );
    pod.metadata.uid = Some(uid.clone());
    check(&pod)?;
    let spec = pod.spec.get_or_insert_default();
    spec.enable_service_links.get_or_insert(true);
    // A static pod tolerates all `NoExecute` taints, as upstream.
    spec.tolerations.get_or_insert_default().push(Toleration {
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        ..Toleration::default()
    });
    pod.status = None;
    Ok(Manifest {
        key: (namespace.into(), full.into()),
        pod: StaticPod { uid: uid.into(), pod: Arc::new(pod) },
        problems: problems_found.join("; "),
        warnings,
    })
}

/// Checks the restrictions on static pods, which cannot use API objects.
fn check(pod: &Pod) -> Result<(), ManifestError> {
    let spec = spec_of(pod);
    if spec.containers.is_empty() {
        return Err(ManifestError::NoContainers);
    }
    for container in spec.containers.iter().chain(spec.init_containers.iter().flatten()) {
        if container.name.is_empty() || container.image.as_deref().unwrap_or_default().is_empty() {
            return Err(ManifestError::IncompleteContainer);
        }
    }
    let names = spec.containers.iter().chain(spec.init_containers.iter().flatten()).map(|c| &c.name);
    if let Some(name) = names
        .chain(spec.volumes.iter().flatten().map(|v| &v.name))
        .find(|name| name.contains('/') || name.starts_with('.'))
    {
        return Err(ManifestError::UnsafeName { name: name.clone() });
    }
    for volume in spec.volumes.iter().flatten() {
        let mut projections = volume.projected.iter().flat_map(|p| p.sources.iter().flatten());
        if volume.config_map.is_some()
            || volume.secret.is_some()
            || volume.csi.is_some()
            || volume.persistent_volume_claim.is_some()
            || volume.ephemeral.is_some()
            || projections.any(|source| source.downward_api.is_none())
        {
            return Err(ManifestError::ApiVolume { volume: volume.name.clone() });
        }
    }
    if crate::volumes::count_references(pod) > 0 || spec.resource_claims.iter().flatten().next().is_some() {
        return Err(ManifestError::ApiReference);
    }
    if spec.service_account_name.as_ref().is_some_and(|name| !name.is_empty()) {
        return Err(ManifestError::ServiceAccount);
    }
    Ok(())
}

/// Removes the line and column, which are those of the converted manifest and not of the user's file.
fn without_position(error: &serde_json::Error) -> serde_json::Error {
    let position = format!(" at line {} column {}", error.line(), error.column());
    serde::de::Error::custom(error.to_string().trim_end_matches(&position))
}

/// The mirror of a static pod, to be created in the API.
pub(crate) fn mirror_of(static_pod: &StaticPod, node: &str, node_uid: &str) -> Value {
    let mut mirror = Pod::clone(&static_pod.pod);
    let metadata = &mut mirror.metadata;
    metadata.uid = None;

    let annotations = metadata.annotations.get_or_insert_default();
    annotations.insert(MIRROR.to_owned(), static_pod.uid.to_string());
    annotations.insert(SEEN.to_owned(), jiff::Timestamp::now().to_string());

    if !node_uid.is_empty() {
        metadata.owner_references = Some(vec![OwnerReference {
            api_version: "v1".to_owned(),
            kind: "Node".to_owned(),
            name: node.to_owned(),
            uid: node_uid.to_owned(),
            controller: Some(true),
            block_owner_deletion: None,
        }]);
    }
    json!(mirror)
}

/// How long a file must stay absent. Some editors rename a file before they write it again.
const REMOVAL_DELAY: Duration = Duration::from_secs(1);
/// How often a problem that persists gets another Event. `orlop doctor` reads those of the last ten minutes.
const REPORT_INTERVAL: Duration = Duration::from_secs(300);

/// Publishes the current static pods to `out` until `cancel`.
pub(crate) async fn follow(
    config: Arc<NodeConfig>,
    recorder: Recorder,
    out: watch::Sender<Option<Arc<HashMap<PodKey, StaticPod>>>>,
    cancel: CancellationToken,
) {
    let Some(dir) = config.static_pod_dir.clone() else {
        out.send_replace(Some(Arc::default()));
        cancel.cancelled().await;
        return;
    };
    let more = received(&config);
    let more_watch = std::fs::create_dir_all(&more).and_then(|()| Watch::directory(&more)).ok();
    let mut received_manifests = Directory::open(more, config.root_dir.join("last-valid-received.json"));
    let mut local_manifests = Directory::open(dir.clone(), config.root_dir.join("last-valid-manifests.json"));
    let mut watch = None;
    let mut reported = (Vec::new(), Instant::now());
    loop {
        if watch.is_none() {
            watch = Watch::directory(&dir).ok();
        }

        if local_manifests.has_removal() {
            tokio::time::sleep(REMOVAL_DELAY).await;
        }

        // Manifests in the local directory take precedence.
        let mut all = received_manifests.read(&config);
        all.extend(local_manifests.read(&config));
        if local_manifests.is_unreadable() {
            watch = None;
        }

        let problems =
            local_manifests.errors.iter().map(|(path, error)| format!("{}: {error}", path.display()));
        let problems: Vec<String> = problems.collect();
        if problems != reported.0 || reported.1.elapsed() > REPORT_INTERVAL {
            if !problems.is_empty() {
                let node = Subject::node(&config.node_name);
                recorder.record(node, Severity::Warning, "FailedValidation", problems.join(". "));
            }
            reported = (problems, Instant::now());
        }

        let all = Arc::new(all);
        out.send_if_modified(|current| current.replace(all.clone()) != Some(all));
        let changed = async |watch: &Option<Watch>| match watch {
            Some(watch) => watch.changed().await.is_ok(),
            None => std::future::pending().await,
        };
        tokio::select! {
            () = cancel.cancelled() => return,
            true = changed(&more_watch) => {}
            ok = changed(&watch) => {
                if !ok {
                    watch = None;
                }
                // An editor writes in several steps.
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            }
            () = tokio::time::sleep(config.static_pod_rescan) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "apiVersion: v1\nkind: Pod\nmetadata: {name: web, labels: {a: b}}\n\
        spec: {containers: [{name: c, image: busybox}]}\n";

    fn node(name: &str) -> NodeConfig {
        NodeConfig::new(name, "192.0.2.1".parse().unwrap(), "/r")
    }

    #[test]
    fn a_manifest_is_validated_under_its_full_name_and_references_no_api_object() {
        let mut config = node("n");
        let error = |text: &str, config: &NodeConfig| parse(text.as_bytes(), "".as_ref(), config).err();
        for (field, is_allowed) in [
            ("imagePullSecrets: [{name: s}]", false),
            ("volumes: [{name: v, persistentVolumeClaim: {claimName: c}}]", false),
            ("volumes: [{name: v, projected: {sources: [{serviceAccountToken: {path: t}}]}}]", false),
            ("volumes: [{name: v, projected: {sources: [{downwardAPI: {}}]}}]", true),
        ] {
            let text = GOOD.replace("spec: {", &format!("spec: {{{field}, "));
            assert_eq!(error(&text, &config).is_none(), is_allowed, "{field}");
        }
        config.validate_pod = |pod| Err(pod["metadata"]["name"].to_string().into());
        assert_eq!(error(GOOD, &config).unwrap().to_string(), "\"web-n\"");
    }

    #[test]
    fn manifests() {
        let path = Path::new("/m/web.yaml");
        let parse = |text: &str, path: &Path| parse(text.as_bytes(), path, &node("Node1")).unwrap();
        let Manifest { key, pod, .. } = parse(GOOD, path);
        assert_eq!((key.0.as_ref(), key.1.as_ref()), ("default", "web-node1"));
        assert_eq!(parse(GOOD, path).pod.uid, pod.uid);
        assert_ne!(parse(&GOOD.replace("busybox", "other"), path).pod.uid, pod.uid);
        assert_ne!(parse(GOOD, Path::new("/m/x.yaml")).pod.uid, pod.uid);
        let mirror = mirror_of(&pod, "Node1", "n-uid");
        assert_eq!(mirror["metadata"]["annotations"][MIRROR], json!(pod.uid));
        assert_eq!(mirror["metadata"]["ownerReferences"][0]["kind"], "Node");
        assert!(mirror["metadata"].get("uid").is_none());
        assert_eq!(mirror["spec"]["nodeName"], "Node1");
    }

    #[test]
    fn invalid_manifests_are_explained_and_do_not_affect_others() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        write("a.yaml", "}{");
        write("b.yaml", &GOOD.replace("Pod", "Service"));
        write("c.yaml", &GOOD.replace("containers: [{name: c, image: busybox}]", "containers: []"));
        write("d.yaml", &GOOD.replace("web", "NOT OK"));
        write("d2.yaml", "apiVersion: v1\nkind: Pod\nmetadata: {name: bad, annotations: see wiki}\n");
        write("d3.json", "[]");
        write("d4.yaml", "# nothing yet\n");
        write("e.yaml", GOOD);
        write("f.yaml", GOOD);
        write(".g.yaml", GOOD);
        write("h.txt", GOOD);
        let mut manifests = Directory::open(dir.path().to_owned(), dir.path().join(".record"));
        let found = manifests.read(&node("n"));
        let errors = manifests.errors;
        assert_eq!(found.len(), 1);
        let names: Vec<&str> = errors.keys().map(|p| p.file_name().unwrap().to_str().unwrap()).collect();
        assert_eq!(
            names,
            ["a.yaml", "b.yaml", "c.yaml", "d.yaml", "d2.yaml", "d3.json", "d4.yaml", "f.yaml"]
        );
    }

    #[test]
    fn file_names_and_endings_may_vary() {
        let dir = tempfile::tempdir().unwrap();
        let pod = |name: &str| GOOD.replace("web", name);
        let json = r#"{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "d"},
            "spec": {"containers": [{"name": "c", "image": "busybox"}]}}"#;
        let files = [
            ("a.YAML", format!("\u{feff}{}---\n", pod("a").replace('\n', "\r\n"))),
            ("b.yml", format!("# first\n---\n{}---\n{}", pod("b"), pod("x"))),
            ("c.Json", json.replace("\"d\"", "\"c\"")),
            ("d.yaml", format!("{}kind: Pod\n", pod("d"))),
        ];
        for (name, text) in &files {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let mut manifests = Directory::open(dir.path().to_owned(), dir.path().join(".record"));
        let found = manifests.read(&node("n"));
        let errors = manifests.errors;
        let mut names: Vec<&str> = found.keys().map(|key| key.1.as_ref()).collect();
        names.sort_unstable();
        assert_eq!(names, ["a-n", "b-n", "c-n", "d-n"]);
        let said: Vec<&str> = errors.values().map(String::as_str).collect();
        assert_eq!(said, ["only the first document is used", "line 5: key \"kind\" already set in map"]);
    }

    #[test]
    fn only_the_removal_of_its_file_stops_a_pod() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("manifests");
        let file = dir.join("web.yaml");
        let read_after_restart = || Directory::open(dir.clone(), root.path().join("record")).read(&node("n"));
        std::fs::create_dir(&dir).unwrap();
        std::fs::write(&file, GOOD).unwrap();
        let pods = read_after_restart();
        assert_eq!(pods.len(), 1);

        for invalid in ["", "}{", "apiVersion: v1\nkind: Pod\n", &format!("# orlop:begin\n{GOOD}")] {
            std::fs::write(&file, invalid).unwrap();
            assert_eq!(read_after_restart(), pods, "{invalid:?}");
        }

        std::fs::write(dir.join("a-copy.yaml"), GOOD).unwrap();
        assert_eq!(read_after_restart(), pods, "a copy that sorts first");

        std::fs::rename(&dir, root.path().join("aside")).unwrap();
        assert_eq!(read_after_restart(), pods, "a missing directory");
        std::fs::create_dir(&dir).unwrap();
        assert_eq!(read_after_restart(), pods, "a new, empty directory");
        std::fs::write(dir.join("other.yaml"), "").unwrap();
        for _ in 0..2 {
            assert_eq!(read_after_restart(), pods, "another file has returned first");
        }
        std::os::unix::fs::symlink("missing", &file).unwrap();
        assert_eq!(read_after_restart(), pods, "a dangling symlink");

        std::fs::remove_file(&file).unwrap();
        assert!(read_after_restart().is_empty());
        std::fs::write(&file, "").unwrap();
        assert!(read_after_restart().is_empty(), "a removed manifest is forgotten");
    }

    #[tokio::test]
    async fn the_directory_is_followed() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = NodeConfig::new("n", "127.0.0.1".parse().unwrap(), dir.path().join("root"));
        config.static_pod_dir = Some(dir.path().to_owned());
        config.static_pod_rescan = std::time::Duration::from_secs(3600);
        let (tx, mut rx) = watch::channel(None);
        let cancel = CancellationToken::new();
        let recorder = Recorder::new(crate::tests::Cluster::new().client(), "n", cancel.clone()).0;
        let task = tokio::spawn(follow(Arc::new(config), recorder, tx, cancel.clone()));
        rx.wait_for(Option::is_some).await.unwrap();
        std::fs::write(dir.path().join("web.yaml"), GOOD).unwrap();
        rx.wait_for(|pods| pods.as_ref().is_some_and(|p| p.len() == 1)).await.unwrap();
        std::fs::remove_file(dir.path().join("web.yaml")).unwrap();
        rx.wait_for(|pods| pods.as_ref().is_some_and(|p| p.is_empty())).await.unwrap();
        cancel.cancel();
        task.await.unwrap();
    }

    #[test]
    fn a_replaced_directory_may_be_incomplete_unless_a_symlink_was_switched() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        let write = |file: &str, pod: &str| std::fs::write(at(file), GOOD.replace("web", pod)).unwrap();
        let mut manifests = Directory::open(at("link"), at("record"));
        std::fs::create_dir(at("one")).unwrap();
        std::os::unix::fs::symlink("one", at("link")).unwrap();
        write("one/a.yaml", "a");
        write("one/b.yaml", "b");
        let pods = manifests.read(&node("n"));

        std::fs::rename(at("one"), at("two")).unwrap();
        std::fs::create_dir(at("one")).unwrap();
        write("one/a.yaml", "a");
        assert_eq!(manifests.read(&node("n")), pods);

        write("one/renamed.yaml", "b");
        assert_eq!(manifests.read(&node("n")).len(), 2);
        assert!(manifests.errors.is_empty(), "{:?}", manifests.errors);

        std::fs::remove_file(at("two/b.yaml")).unwrap();
        std::fs::remove_file(at("link")).unwrap();
        std::os::unix::fs::symlink("two", at("link")).unwrap();
        assert_eq!(manifests.read(&node("n")).len(), 1);
    }
}
