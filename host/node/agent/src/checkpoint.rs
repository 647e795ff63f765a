//! What the agent needs of the API, on disk, so that it can begin while no API server can be reached.
//!
//! One folder per pod below `checkpoint/`, by uid: the pod as the API last had it, and what the environment of each of
//! its containers was made of. Secrets are never written: a container whose environment needs one starts again when the
//! API is back, while volumes stay as they are on disk or in memory.
//!
//! A file is a versioned record that is replaced as a whole. It is not synced: what a loss of power takes is fetched
//! again, and a damaged record counts as none.
//!
//! Source: `pkg/kubelet/checkpointmanager`, which keeps other things.

use crate::config::NodeConfig;
use bytes::Bytes;
use k8s_openapi::api::core::v1::ConfigMap;
use orlop_apimachinery::Object;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

const VERSION: u32 = 1;
/// Largest record that is written or read.
const MAX_BYTES: u64 = 8 << 20;
/// Pods that are read at most.
const MAX_PODS: usize = 4096;
/// The pod's own record.
const POD: &str = "pod.json";

/// The outside of every record.
#[derive(Serialize, Deserialize)]
struct Record<T> {
    version: u32,
    object: T,
}

/// What the environment of a container is made of, beside its pod and Secrets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EnvironmentSources {
    /// Variables of Services, in order.
    pub(crate) services: Vec<(String, String)>,
    /// `None` where there was no such ConfigMap.
    pub(crate) config_maps: BTreeMap<String, Option<Arc<ConfigMap>>>,
}

/// What is to be written of one pod.
#[derive(Default)]
struct Pending {
    /// Whatever is there goes first.
    removed: bool,
    files: BTreeMap<String, Vec<u8>>,
}

/// See the module.
pub(crate) struct Checkpoint {
    dir: PathBuf,
    pending: Mutex<BTreeMap<Box<str>, Pending>>,
    wake: Notify,
}

impl Checkpoint {
    pub(crate) fn new(config: &NodeConfig) -> Arc<Self> {
        let dir = config.checkpoint_dir();
        Arc::new(Self { dir, pending: Mutex::default(), wake: Notify::new() })
    }

    /// Keeps a pod of the API.
    pub(crate) fn put_pod(&self, object: &Object) {
        let text = object.bytes();
        match serde_json::from_slice::<&RawValue>(&text) {
            Ok(raw) => self.put(object.uid(), POD.to_owned(), &raw),
            Err(error) => tracing::debug!(name = object.name(), %error, "a pod cannot be kept on disk"),
        }
    }

    /// Keeps what the environment of a container was made of.
    pub(crate) fn put_environment(&self, uid: &str, container: &str, sources: &EnvironmentSources) {
        self.put(uid, environment_file(container), sources);
    }

    fn put<T: Serialize>(&self, uid: &str, file: String, object: &T) {
        let record = match serde_json::to_vec(&Record { version: VERSION, object }) {
            Ok(record) if record.len() as u64 <= MAX_BYTES && is_file_name(uid) => record,
            _ => return,
        };
        self.pending.lock().entry(uid.into()).or_default().files.insert(file, record);
        self.wake.notify_one();
    }

    /// The API no longer has the pod.
    pub(crate) fn remove(&self, uid: &str) {
        if is_file_name(uid) {
            self.pending.lock().insert(uid.into(), Pending { removed: true, files: BTreeMap::new() });
            self.wake.notify_one();
        }
    }

    /// Writes what is put, until `cancel`, and then the rest.
    pub(crate) async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let mut complained = false;
        loop {
            let goes_on = cancel.run_until_cancelled(self.wake.notified()).await.is_some();
            let this = self.clone();
            match tokio::task::spawn_blocking(move || this.flush()).await {
                Ok(Ok(())) => complained = false,
                Ok(Err(error)) if !complained => {
                    complained = true;
                    let path = self.dir.display();
                    tracing::warn!(%error, %path, "pods cannot be kept on disk; a restart without API servers would not know them");
                }
                _ => {}
            }
            if !goes_on {
                return;
            }
        }
    }

    fn flush(&self) -> io::Result<()> {
        let pending = std::mem::take(&mut *self.pending.lock());
        let mut result = Ok(());
        for (uid, Pending { removed, files }) in pending {
            let dir = self.dir.join(uid.as_ref());
            if removed && let Err(error) = absent(fs::remove_dir_all(&dir)) {
                result = Err(error);
            }
            for (file, record) in files {
                if let Err(error) = write(&dir, &file, &record) {
                    result = Err(error);
                }
            }
        }
        result
    }

    /// The pods that the API had when it was last heard of.
    pub(crate) fn pods(&self) -> Vec<Arc<Object>> {
        let Ok(directories) = fs::read_dir(&self.dir) else { return Vec::new() };
        let records = directories.flatten().take(MAX_PODS).filter_map(|directory| {
            let raw: Box<RawValue> = read(&directory.path().join(POD))?;
            let bytes = Bytes::from(Box::<str>::from(raw).into_string());
            let pod = Object::from_json(bytes).ok()?;
            (directory.file_name() == pod.uid()).then(|| Arc::new(pod))
        });
        records.collect()
    }

    /// What the environment of a container was last made of.
    pub(crate) async fn environment(&self, uid: &str, container: &str) -> Option<EnvironmentSources> {
        let path = self.dir.join(uid).join(environment_file(container));
        tokio::task::spawn_blocking(move || read(&path)).await.ok().flatten()
    }
}

fn environment_file(container: &str) -> String {
    format!("environment-{container}.json")
}

fn is_file_name(name: &str) -> bool {
    !name.is_empty() && name.len() < 200 && !name.starts_with('.') && !name.contains('/')
}

fn absent(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

fn write(dir: &Path, file: &str, record: &[u8]) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    // Environments may say what only the pod should know.
    orlop_durable::write_unsynced(dir.join(file), record, orlop_durable::PRIVATE)
}

/// `None` where there is no record, or none that can be used.
fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    let file = File::open(path).ok()?;
    let mut text = Vec::new();
    let parsed = file.take(MAX_BYTES + 1).read_to_end(&mut text).map_err(serde_json::Error::io);
    match parsed.and_then(|_| serde_json::from_slice::<Record<T>>(&text)) {
        Ok(record) if record.version == VERSION => Some(record.object),
        Ok(Record { version, .. }) => {
            tracing::warn!(path = %path.display(), version, "a record of another version is left aside");
            None
        }
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "a damaged record is left aside");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(uid: &str, phase: &str) -> Object {
        let meta = json!({"name": "web", "namespace": "default", "uid": uid, "resourceVersion": "7"});
        Object::from_value(&json!({"metadata": meta, "status": {"phase": phase}})).unwrap()
    }

    #[tokio::test]
    async fn records_outlive_the_agent() {
        let dir = tempfile::tempdir().unwrap();
        let config = NodeConfig::new("n", "192.0.2.1".parse().unwrap(), dir.path());
        let checkpoint = Checkpoint::new(&config);
        for object in [pod("a", "Pending"), pod("a", "Running"), pod("b", "Running"), pod("../x", "Running")]
        {
            checkpoint.put_pod(&object);
        }
        let sources =
            EnvironmentSources { services: vec![("A".into(), "1".into())], ..EnvironmentSources::default() };
        checkpoint.put_environment("a", "c", &sources);
        checkpoint.remove("b");
        let cancel = CancellationToken::new();
        cancel.cancel();
        checkpoint.run(cancel).await;

        let again = Checkpoint::new(&config);
        let pods = again.pods();
        assert_eq!(pods.len(), 1);
        assert_eq!((pods[0].uid(), pods[0].meta().resource_version), ("a", 7));
        assert_eq!(pods[0].to_value()["status"]["phase"], "Running");
        assert_eq!(again.environment("a", "c").await, Some(sources));
        assert_eq!(again.environment("a", "d").await, None);

        let record = config.checkpoint_dir().join("a").join(POD);
        for bad in ["", "{", r#"{"version":2,"object":{}}"#, r#"{"version":1,"object":[]}"#] {
            fs::write(&record, bad).unwrap();
            assert!(again.pods().is_empty(), "{bad}");
        }
        fs::write(&record, r#"{"version":1,"object":{"metadata":{"name":"web","uid":"a"}}}"#).unwrap();
        assert_eq!(again.pods().len(), 1, "format 1");
        let format_1 = r#"{"version":1,"object":{"services":[["A","1"]],"configMaps":{"gone":null}}}"#;
        fs::write(record.with_file_name("environment-c.json"), format_1).unwrap();
        assert_eq!(again.environment("a", "c").await.unwrap().config_maps.len(), 1);
    }
}
