//! Saves API objects on disk, so that the agent can start while no API server is reachable.
//!
//! Each pod has a directory below `checkpoint/`, named by its UID. It holds the last known pod and the sources of each
//! container's environment. Secrets are never written. A container whose environment needs a Secret restarts only when
//! the API server is back, while volumes stay as they are on disk or in memory.
//!
//! Each file is a versioned record that is replaced as a whole. Files are not synced: data lost in a power failure is
//! fetched again, and a damaged record is ignored.
//!
//! Compare `pkg/kubelet/checkpointmanager`, which saves other data.

use crate::config::NodeConfig;
use k8s_openapi::api::core::v1::ConfigMap;
use orlop_apimachinery::Object;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// The name of the checkpoint in the agent's directory.
pub(crate) const DIRECTORY: &str = "checkpoint";
const VERSION: u32 = 1;
/// The size limit of a record, for both writing and reading.
const MAX_BYTES: u64 = 8 << 20;
/// The maximum number of pods that are loaded.
const MAX_PODS: usize = 4096;
/// The file that holds the pod.
const POD: &str = "pod.json";

/// The envelope of every record.
#[derive(Serialize, Deserialize)]
struct Record<T> {
    version: u32,
    object: T,
}

/// The inputs of a container's environment, other than its pod and Secrets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EnvironmentSources {
    /// The Service environment variables, in order.
    pub(crate) services: Vec<(String, String)>,
    /// `None` for a ConfigMap that did not exist.
    pub(crate) config_maps: BTreeMap<String, Option<Arc<ConfigMap>>>,
}

/// The unwritten changes of one pod.
#[derive(Default)]
struct Pending {
    /// The existing files are removed first.
    removed: bool,
    files: BTreeMap<String, Vec<u8>>,
}

/// Queues records and writes them in the background.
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

    /// Saves a pod from the API.
    pub(crate) fn put_pod(&self, object: &Object) {
        self.put(object.uid(), POD.to_owned(), &object.to_value());
    }

    /// Saves the sources of a container's environment.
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

    /// Removes the records of a pod that was deleted from the API.
    pub(crate) fn remove(&self, uid: &str) {
        if is_file_name(uid) {
            self.pending.lock().insert(uid.into(), Pending { removed: true, files: BTreeMap::new() });
            self.wake.notify_one();
        }
    }

    /// Writes queued records until `cancel`, then flushes the rest.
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
                    tracing::warn!(%error, %path, "cannot checkpoint pods; they will be unknown after a restart without an API server");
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
            if removed && let Err(error) = orlop_container::tree::remove(&dir) {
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

    /// Loads the last known pods.
    pub(crate) fn pods(&self) -> Vec<Arc<Object>> {
        pods_in(&self.dir)
    }

    /// Loads the last known sources of a container's environment.
    pub(crate) async fn environment(&self, uid: &str, container: &str) -> Option<EnvironmentSources> {
        let path = self.dir.join(uid).join(environment_file(container));
        tokio::task::spawn_blocking(move || read(&path)).await.ok().flatten()
    }
}

/// Loads the pods of the checkpoint in `dir`.
pub(crate) fn pods_in(dir: &Path) -> Vec<Arc<Object>> {
    let Ok(directories) = fs::read_dir(dir) else { return Vec::new() };
    let records = directories.flatten().take(MAX_PODS).filter_map(|directory| {
        let pod = Object::from_value(&read(&directory.path().join(POD))?).ok()?;
        (directory.file_name() == pod.uid()).then(|| Arc::new(pod))
    });
    records.collect()
}

fn environment_file(container: &str) -> String {
    format!("environment-{container}.json")
}

fn is_file_name(name: &str) -> bool {
    !name.is_empty() && name.len() < 200 && !name.starts_with('.') && !name.contains('/')
}

fn write(dir: &Path, file: &str, record: &[u8]) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    // The file is private, because an environment may hold confidential values.
    orlop_durable::write_unsynced(dir.join(file), record, orlop_durable::PRIVATE)
}

/// Returns `None` if the record is missing or unusable.
fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    let file = File::open(path).ok()?;
    let mut text = Vec::new();
    let parsed = file.take(MAX_BYTES + 1).read_to_end(&mut text).map_err(serde_json::Error::io);
    match parsed.and_then(|_| serde_json::from_slice::<Record<T>>(&text)) {
        Ok(record) if record.version == VERSION => Some(record.object),
        Ok(Record { version, .. }) => {
            tracing::warn!(path = %path.display(), version, "ignoring a checkpoint record with an unknown version");
            None
        }
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "ignoring a damaged checkpoint record");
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
    async fn records_survive_a_restart() {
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
