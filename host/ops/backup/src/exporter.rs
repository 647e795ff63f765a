//! The master's side of a backup: exports its store and files.

use crate::archive::{FORMAT, Manifest, is_safe_name};
use crate::error::BackupError;
use crate::external::{ExternalError, ExternalStore};
use crate::source::{ExportRequest, ExportStarted, Part, Source};
use crate::{CLUSTER, ENCRYPTION, MODULES, PKI, POLICIES, SNAPSHOT};
use async_trait::async_trait;
use base64::Engine;
use orlop_apimachinery::{ErrorChain, Reason, Status};
use orlop_client::https::{HttpsClient, HttpsConfig};
use orlop_pki::Keyring;
use orlop_raft::{Backup, RaftStore};
use orlop_store::Store;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io::Cursor;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::Mutex;

/// Approximate size of a part.
const PART_BYTES: usize = 1 << 20;
/// An export that is idle for this long is dropped, because it keeps the store from reclaiming space.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_SESSIONS: usize = 4;

/// The files that a master exports in addition to its store.
pub struct MasterFiles {
    /// The master's name.
    pub master: String,
    /// The directory of its keys.
    pub pki: PathBuf,
    /// The contents of [`CLUSTER`].
    pub cluster: Vec<u8>,
    /// See [`ENCRYPTION`].
    pub encryption: Option<PathBuf>,
    /// See [`POLICIES`]. A file in a later directory replaces one of the same name.
    pub policies: Vec<PathBuf>,
    /// See [`MODULES`].
    pub modules: PathBuf,
    /// Its admin kubeconfig, which is used to reach the nodes and is not exported.
    pub kubeconfig: PathBuf,
}

/// The master cannot read its own data. The client gets this as status 500.
#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error("this master has no keys")]
    NoKeys,
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Pki(#[from] orlop_pki::PkiError),
    #[error(transparent)]
    Snapshot(#[from] orlop_raft::SnapshotError),
    #[error(transparent)]
    Store(#[from] orlop_store::StoreError),
    #[error("cannot copy etcd")]
    External(#[from] ExternalError),
}

enum Content {
    Store(Box<Backup>),
    /// Not opened yet.
    Path(PathBuf),
    Open(Box<dyn AsyncRead + Send + Sync + Unpin>),
}

struct Session {
    files: VecDeque<(String, Content)>,
    parts: u64,
    last_request: Instant,
}

impl Session {
    async fn next(&mut self) -> Result<Option<Part>, ExportError> {
        let mut data = Vec::new();
        let Some((file, content)) = self.files.front_mut() else { return Ok(None) };
        let file = file.clone();
        while data.len() < PART_BYTES {
            let has_ended = match content {
                Content::Store(store) => store.next_part().await?.map(|part| data.extend(part)).is_none(),
                Content::Open(open) => open.take(PART_BYTES as u64).read_to_end(&mut data).await? == 0,
                Content::Path(path) => {
                    let opened = tokio::fs::File::open(&path).await;
                    *content = Content::Open(Box::new(
                        opened.map_err(|source| ExportError::Read { path: path.clone(), source })?,
                    ));
                    false
                }
            };
            if has_ended {
                self.files.pop_front();
                break;
            }
        }
        Ok(Some(Part { file, data: base64::engine::general_purpose::STANDARD.encode(data) }))
    }
}

/// Where a master has its objects.
pub enum ExportedStore {
    /// In its member of the built-in store.
    Member(Arc<RaftStore>),
    /// In an external etcd.
    External(ExternalStore),
}

/// Exports the data of one master for backups.
pub struct Exporter {
    store: ExportedStore,
    master_files: MasterFiles,
    sessions: Arc<Mutex<HashMap<String, Session>>>,
}

impl Exporter {
    /// Creates an exporter without sessions.
    #[must_use]
    pub fn new(store: ExportedStore, master_files: MasterFiles) -> Self {
        Self { store, master_files, sessions: Arc::default() }
    }

    /// Handles an authorized POST to [`crate::PATH`].
    ///
    /// # Errors
    /// The status to send to the client.
    pub async fn answer(&self, body: &[u8]) -> Result<Value, Status> {
        let request = serde_json::from_slice(body)
            .map_err(|e| Status::bad_request(format!("invalid backup request: {e}")))?;
        let failed =
            |error: ExportError| Status::failure(Reason::InternalError, ErrorChain(&error).to_string());
        if matches!(request, ExportRequest::Cluster) {
            return self.cluster().map(Value::from).map_err(failed);
        }
        if matches!(request, ExportRequest::LastRevocation) {
            return self.keyring().map(|keyring| json!(keyring.last_revocation)).map_err(failed);
        }
        let ExportRequest::Part { session: id, number } = request else {
            let snapshot = match &self.store {
                ExportedStore::Member(store) => {
                    // A master that is partitioned from the others would export stale data.
                    let current = store.read_index().await;
                    current.map_err(|e| Status::failure(Reason::ServiceUnavailable, e.to_string()))?;
                    Content::Store(Box::new(store.backup().map_err(|error| failed(error.into()))?))
                }
                ExportedStore::External(etcd) => {
                    let file = etcd.snapshot().await.map_err(|error| failed(error.into()))?;
                    Content::Open(Box::new(tokio::fs::File::from_std(file)))
                }
            };
            let (manifest, files) = self.begin(snapshot).map_err(failed)?;
            return self.keep(files).await.map(|session| json!(ExportStarted { session, manifest }));
        };
        let session = self.sessions.lock().await.remove(&id).filter(|session| session.parts == number);
        let mut session =
            session.ok_or_else(|| Status::bad_request("the backup was interrupted; take it again"))?;
        let part = session.next().await.map_err(failed)?;
        if part.is_some() {
            self.sessions
                .lock()
                .await
                .insert(id, Session { parts: number + 1, last_request: Instant::now(), ..session });
        }
        Ok(json!(part))
    }

    fn cluster(&self) -> Result<String, ExportError> {
        Ok(self.keyring()?.lineage)
    }

    fn keyring(&self) -> Result<Keyring, ExportError> {
        Keyring::load(&self.master_files.pki)?.ok_or(ExportError::NoKeys)
    }

    fn begin(&self, snapshot: Content) -> Result<(Manifest, VecDeque<(String, Content)>), ExportError> {
        let own = &self.master_files;
        let text = |bytes: Vec<u8>| Content::Open(Box::new(Cursor::new(bytes)));
        let mut files = VecDeque::from([
            (SNAPSHOT.to_owned(), snapshot),
            (CLUSTER.to_owned(), text(own.cluster.clone())),
        ]);
        // Read the keys after the store, so that they are not older than it.
        let keys = orlop_pki::shared_files(&own.pki)?;
        files.extend(keys.into_iter().map(|(name, key)| (format!("{PKI}/{name}"), text(key.into_bytes()))));
        files.extend(own.encryption.clone().map(|file| (ENCRYPTION.to_owned(), Content::Path(file))));
        for (name, directories) in
            [(POLICIES, own.policies.as_slice()), (MODULES, std::slice::from_ref(&own.modules))]
        {
            files.extend(
                list_files(name, directories)?.into_iter().map(|(name, path)| (name, Content::Path(path))),
            );
        }
        let manifest = Manifest {
            format: FORMAT,
            cluster: self.cluster()?,
            time: jiff::Timestamp::now(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            master: own.master.clone(),
        };
        Ok((manifest, files))
    }

    async fn keep(&self, files: VecDeque<(String, Content)>) -> Result<String, Status> {
        let (id, mut sessions) = (format!("{:032x}", rand::random::<u128>()), self.sessions.lock().await);
        if sessions.len() >= MAX_SESSIONS {
            return Err(Status::failure(
                Reason::Conflict,
                "other backups are being taken; try again in two minutes",
            ));
        }
        sessions.insert(id.clone(), Session { files, parts: 0, last_request: Instant::now() });
        let sessions = Arc::downgrade(&self.sessions);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(IDLE_TIMEOUT).await;
                let Some(sessions) = sessions.upgrade() else { return };
                let mut sessions = sessions.lock().await;
                sessions.retain(|_, session| session.last_request.elapsed() < IDLE_TIMEOUT);
                if sessions.is_empty() {
                    return;
                }
            }
        });
        Ok(id)
    }
}

/// Returns the files of the directories by their names in a backup. The last file of each name is used.
fn list_files(prefix: &str, directories: &[PathBuf]) -> Result<BTreeMap<String, PathBuf>, ExportError> {
    let mut files = BTreeMap::new();
    for directory in directories.iter().filter(|directory| directory.exists()) {
        let unreadable = |source| ExportError::Read { path: directory.clone(), source };
        for entry in std::fs::read_dir(directory).map_err(unreadable)? {
            let entry = entry?;
            let name = format!("{prefix}/{}", entry.file_name().to_string_lossy());
            if is_safe_name(&name) && entry.path().is_file() {
                files.insert(name, entry.path());
            }
        }
    }
    Ok(files)
}

#[async_trait]
impl Source for Exporter {
    fn client(&self) -> Result<HttpsClient, BackupError> {
        let config = HttpsConfig::from_kubeconfig(&self.master_files.kubeconfig, None, "orlop-backup");
        HttpsClient::new(config.map_err(|error| BackupError::Client(error.into()))?)
            .map_err(|error| BackupError::Client(error.into()))
    }

    async fn request(&self, request: &Value) -> Result<Value, BackupError> {
        self.answer(request.to_string().as_bytes())
            .await
            .map_err(|status| orlop_client::ApiError::Status(status).into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_valid_policies_replace_missing_and_invalid_ones() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        for file in ["given/grants", "given/invalid", "last/invalid", "last/missing"].map(at) {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "").unwrap();
        }

        let files = list_files(POLICIES, &["unmounted", "given", "last"].map(at)).unwrap();
        assert_eq!(
            Vec::from_iter(files.into_values()),
            ["given/grants", "last/invalid", "last/missing"].map(at)
        );
    }
}
