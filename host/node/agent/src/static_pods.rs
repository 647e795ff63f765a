//! Static pods: manifests in a folder, noticed by inotify and by a slow rescan. Those of a URL and those that are pushed
//! are put into a second folder, and so outlive the agent.
//!
//! A pod's uid is the hash of its manifest, file and node, so that a changed file is another pod.
//! A bad manifest is reported and skipped; it keeps the pod of its last good version only while
//! the file's name lasts, never others from running.

pub(crate) mod url;

use crate::config::NodeConfig;
use crate::logs::follow::Watch;
use crate::pod::model::spec_of;
use crate::pods::Key;
use k8s_openapi::api::core::v1::{Pod, Toleration};
use orlop_apimachinery::names::{dns1123_label, dns1123_subdomain};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashMap};
use std::ffi::OsStr;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Annotation of a mirror pod: hash of the static pod it mirrors.
pub(crate) const MIRROR: &str = "kubernetes.io/config.mirror";
const HASH: &str = "kubernetes.io/config.hash";
const SOURCE: &str = "kubernetes.io/config.source";
const SEEN: &str = "kubernetes.io/config.seen";

/// Largest manifest; upstream's number.
pub(crate) const MAX_BYTES: u64 = 10 << 20;

const RECEIVED: &str = "received-manifests";

/// The folder of manifests that came by HTTP.
pub(crate) fn received(config: &NodeConfig) -> PathBuf {
    config.root_dir.join(RECEIVED)
}

/// One static pod.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StaticPod {
    pub(crate) uid: Box<str>,
    pub(crate) pod: Arc<Pod>,
}

/// A manifest that can be used.
pub(crate) struct Manifest {
    pub(crate) key: Key,
    pub(crate) pod: StaticPod,
    /// What its author should know even so; empty for nothing.
    pub(crate) remark: String,
    /// What the API server would warn of: unknown fields.
    pub(crate) warnings: Vec<String>,
}

/// Reads one manifest: JSON or YAML, one Pod.
///
/// # Errors
/// What is wrong with it, for the log.
pub(crate) fn parse(text: &[u8], path: &Path, config: &NodeConfig) -> Result<Manifest, String> {
    let node = config.node_name.as_str();
    let mut documents = orlop_yaml::documents(text);
    let document = documents.next().ok_or("it is empty")?.map_err(|e| e.to_string())?;
    let (mut value, duplicates) = document.to_value().map_err(|e| e.to_string())?;
    let mut remarks: Vec<String> = duplicates.iter().map(ToString::to_string).collect();
    if documents.next().is_some() {
        remarks.push("only the first document is used".to_owned());
    }
    let text_of = |field: &str| value.get(field).and_then(Value::as_str);
    if (text_of("apiVersion"), text_of("kind")) != (Some("v1"), Some("Pod")) {
        return Err("apiVersion and kind must be v1 and Pod".to_owned());
    }
    let of_metadata = |field: &str| value["metadata"][field].as_str().filter(|text| !text.is_empty());
    let full = format!("{}-{}", of_metadata("name").ok_or("metadata.name is missing")?, node.to_lowercase());
    let namespace = of_metadata("namespace").unwrap_or("default").to_owned();
    value["metadata"]["name"] = json!(full);
    if value["metadata"]["namespace"].is_null() || value["metadata"]["namespace"] == "" {
        value["metadata"]["namespace"] = json!(namespace);
    }
    if let Some(spec) = value.get_mut("spec").and_then(Value::as_object_mut) {
        spec.insert("nodeName".to_owned(), json!(node));
    }
    let warnings = (config.validate_pod)(&mut value)?;
    let mut pod: Pod = serde_json::from_value(value).map_err(|e| format!("not a valid Pod: {e}"))?;
    // Names become paths.
    if let Some(fault) = dns1123_label(&namespace).first().or(dns1123_subdomain(&full).first()) {
        return Err(format!("{namespace}/{full} cannot be the name of a pod: {fault}"));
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
    // It outlives taints of its node, as upstream.
    spec.tolerations.get_or_insert_default().push(Toleration {
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        ..Toleration::default()
    });
    pod.status = None;
    Ok(Manifest {
        key: (namespace.into(), full.into()),
        pod: StaticPod { uid: uid.into(), pod: Arc::new(pod) },
        remark: remarks.join("; "),
        warnings,
    })
}

/// What a pod that the API server does not know cannot have.
fn check(pod: &Pod) -> Result<(), String> {
    let spec = spec_of(pod);
    if spec.containers.is_empty() {
        return Err("spec.containers must name at least one container".to_owned());
    }
    for container in spec.containers.iter().chain(spec.init_containers.iter().flatten()) {
        if container.name.is_empty() || container.image.as_deref().unwrap_or_default().is_empty() {
            return Err("every container needs a name and an image".to_owned());
        }
    }
    let names = spec.containers.iter().chain(spec.init_containers.iter().flatten()).map(|c| &c.name);
    if let Some(name) = names
        .chain(spec.volumes.iter().flatten().map(|v| &v.name))
        .find(|name| name.contains('/') || name.starts_with('.'))
    {
        return Err(format!("{name:?} cannot be the name of a container or volume"));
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
            return Err(format!("a static pod may not reference API objects (volume {:?})", volume.name));
        }
    }
    if crate::volumes::count_references(pod) > 0 || spec.resource_claims.iter().flatten().next().is_some() {
        return Err("a static pod may not reference Secrets, ConfigMaps or ResourceClaims".to_owned());
    }
    if spec.service_account_name.as_ref().is_some_and(|name| !name.is_empty()) {
        return Err("a static pod may not have a service account".to_owned());
    }
    Ok(())
}

/// The mirror of a static pod, to be created in the API.
pub(crate) fn mirror_of(static_pod: &StaticPod, node: &str, node_uid: &str) -> Value {
    let mut value = serde_json::to_value(static_pod.pod.as_ref()).unwrap_or_default();
    value["apiVersion"] = json!("v1");
    value["kind"] = json!("Pod");
    let meta = &mut value["metadata"];
    if let Some(fields) = meta.as_object_mut() {
        fields.remove("uid");
    }
    meta["annotations"][MIRROR] = json!(static_pod.uid);
    meta["annotations"][SEEN] = json!(jiff::Timestamp::now().to_string());
    if !node_uid.is_empty() {
        meta["ownerReferences"] = json!([
            {"apiVersion": "v1", "kind": "Node", "name": node, "uid": node_uid, "controller": true}
        ]);
    }
    value
}

/// Keeps `out` equal to the folder, until `cancel`.
pub(crate) async fn follow(
    config: Arc<NodeConfig>,
    out: watch::Sender<Option<Arc<HashMap<Key, StaticPod>>>>,
    cancel: CancellationToken,
) {
    let Some(dir) = config.static_pod_dir.clone() else {
        out.send_replace(Some(Arc::default()));
        cancel.cancelled().await;
        return;
    };
    let mut faults: BTreeMap<PathBuf, String> = BTreeMap::new();
    let (mut watch, mut found) = (None, HashMap::new());
    let (mut more_faults, more) = (BTreeMap::new(), received(&config));
    let more_watch = std::fs::create_dir_all(&more).and_then(|()| Watch::directory(&more)).ok();
    loop {
        if watch.is_none() {
            watch = Watch::directory(&dir).ok();
        }
        match read(&dir, &config, &mut faults) {
            Ok(now) => found = now,
            Err(error) => {
                tracing::warn!(%error, path = %dir.display(), "the folder of static pods cannot be read");
                // What ran goes on.
                watch = None;
            }
        }
        // What the machine's own folder says wins.
        let mut all = read(&more, &config, &mut more_faults).unwrap_or_default();
        all.extend(found.clone());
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

fn read(
    dir: &Path,
    config: &NodeConfig,
    faults: &mut BTreeMap<PathBuf, String>,
) -> io::Result<HashMap<Key, StaticPod>> {
    let mut paths: Vec<PathBuf> = std::fs::read_dir(dir)?.filter_map(|e| e.ok().map(|e| e.path())).collect();
    paths.sort();
    faults.retain(|path, _| paths.contains(path));
    let mut found = HashMap::new();
    for path in paths.into_iter().filter(|path| is_manifest(path)) {
        let result = content(&path).and_then(|text| parse(&text, &path, config));
        let fault = match result {
            Ok(Manifest { key, .. }) if found.contains_key(&key) => {
                format!("another manifest already has the name {}/{}", key.0, key.1)
            }
            Ok(Manifest { key, pod, remark, mut warnings }) => {
                found.insert(key, pod);
                warnings.extend(Some(remark).filter(|remark| !remark.is_empty()));
                if warnings.is_empty() {
                    faults.remove(&path);
                    continue;
                }
                warnings.join("; ")
            }
            Err(error) => error,
        };
        // Said once per fault, not at every rescan.
        if faults.get(&path) != Some(&fault) {
            tracing::warn!(path = %path.display(), error = fault, "a static pod manifest has a fault; correct or remove the file");
            faults.insert(path, fault);
        }
    }
    Ok(found)
}

/// By its name. Editors leave all kinds of files behind.
fn is_manifest(path: &Path) -> bool {
    let hidden = path.file_name().is_some_and(|n| n.as_encoded_bytes().starts_with(b"."));
    let known = |end: &OsStr| ["yaml", "yml", "json"].iter().any(|known| end.eq_ignore_ascii_case(known));
    !hidden && path.extension().is_some_and(known) && path.is_file()
}

fn content(path: &Path) -> Result<Vec<u8>, String> {
    let mut text = Vec::new();
    let file = std::fs::File::open(path).map_err(|e| e.to_string())?;
    file.take(MAX_BYTES + 1).read_to_end(&mut text).map_err(|e| e.to_string())?;
    if text.len() as u64 > MAX_BYTES {
        return Err(format!("it is larger than {MAX_BYTES} bytes"));
    }
    Ok(text)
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
        config.validate_pod = |pod| Err(pod["metadata"]["name"].to_string());
        assert_eq!(error(GOOD, &config).unwrap(), "\"web-n\"");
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
    fn bad_manifests_say_why_and_hurt_nobody() {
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
        let mut faults = BTreeMap::new();
        let found = read(dir.path(), &node("n"), &mut faults).unwrap();
        assert_eq!(found.len(), 1);
        let names: Vec<&str> = faults.keys().map(|p| p.file_name().unwrap().to_str().unwrap()).collect();
        assert_eq!(
            names,
            ["a.yaml", "b.yaml", "c.yaml", "d.yaml", "d2.yaml", "d3.json", "d4.yaml", "f.yaml"]
        );
    }

    #[test]
    fn files_may_be_named_and_end_in_many_ways() {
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
        let mut faults = BTreeMap::new();
        let found = read(dir.path(), &node("n"), &mut faults).unwrap();
        let mut names: Vec<&str> = found.keys().map(|key| key.1.as_ref()).collect();
        names.sort_unstable();
        assert_eq!(names, ["a-n", "b-n", "c-n", "d-n"]);
        let said: Vec<&str> = faults.values().map(String::as_str).collect();
        assert_eq!(said, ["only the first document is used", "line 5: key \"kind\" already set in map"]);
    }

    #[tokio::test]
    async fn the_directory_is_followed() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = NodeConfig::new("n", "127.0.0.1".parse().unwrap(), dir.path().join("root"));
        config.static_pod_dir = Some(dir.path().to_owned());
        config.static_pod_rescan = std::time::Duration::from_secs(3600);
        let (tx, mut rx) = watch::channel(None);
        let cancel = CancellationToken::new();
        let task = tokio::spawn(follow(Arc::new(config), tx, cancel.clone()));
        rx.wait_for(Option::is_some).await.unwrap();
        std::fs::write(dir.path().join("web.yaml"), GOOD).unwrap();
        rx.wait_for(|pods| pods.as_ref().is_some_and(|p| p.len() == 1)).await.unwrap();
        std::fs::remove_file(dir.path().join("web.yaml")).unwrap();
        rx.wait_for(|pods| pods.as_ref().is_some_and(|p| p.is_empty())).await.unwrap();
        cancel.cancel();
        task.await.unwrap();
    }
}
