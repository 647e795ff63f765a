//! A master's side of a backup.

use crate::archive::{FORMAT, Manifest, is_plain};
use crate::source::{Ask, Begun, Part, Source};
use crate::{CLUSTER, ENCRYPTION, MODULES, PKI, POLICIES, SNAPSHOT};
use anyhow::{Context, Result};
use async_trait::async_trait;
use base64::Engine;
use orlop_apimachinery::{Reason, Status};
use orlop_pki::Keyring;
use orlop_raft::{Backup, RaftStore};
use orlop_store::Store;
use serde_json::{Value, json};
use std::collections::{HashMap, VecDeque};
use std::io::Cursor;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::Mutex;

/// Bytes of a part, about.
const PART: usize = 1 << 20;
/// A backup that nobody asks for so long is forgotten: it keeps the store from freeing room.
const IDLE: Duration = Duration::from_secs(60);
const MAX_SESSIONS: usize = 4;

/// What a master has beside its store.
pub struct Belongings {
    /// Its name.
    pub master: String,
    /// The folder of its keys.
    pub pki: PathBuf,
    /// What is to be [`CLUSTER`].
    pub cluster: Vec<u8>,
    /// See [`ENCRYPTION`].
    pub encryption: Option<PathBuf>,
    /// See [`POLICIES`].
    pub policies: Option<PathBuf>,
    /// See [`MODULES`].
    pub modules: PathBuf,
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
    asked: Instant,
}

impl Session {
    async fn next(&mut self) -> Result<Option<Part>> {
        let mut data = Vec::new();
        let Some((file, content)) = self.files.front_mut() else { return Ok(None) };
        let file = file.clone();
        while data.len() < PART {
            let has_ended = match content {
                Content::Store(store) => store.next_part().await?.map(|part| data.extend(part)).is_none(),
                Content::Open(open) => open.take(PART as u64).read_to_end(&mut data).await? == 0,
                Content::Path(path) => {
                    let opened = tokio::fs::File::open(&path).await;
                    *content = Content::Open(Box::new(
                        opened.with_context(|| format!("cannot read {}", path.display()))?,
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

/// Hands out backups of one master.
pub struct Giver {
    /// `None` beside an etcd.
    store: Option<Arc<RaftStore>>,
    belongings: Belongings,
    sessions: Arc<Mutex<HashMap<String, Session>>>,
}

impl Giver {
    /// `store` is `None` where the objects are in an etcd.
    #[must_use]
    pub fn new(store: Option<Arc<RaftStore>>, belongings: Belongings) -> Self {
        Self { store, belongings, sessions: Arc::default() }
    }

    /// Answers a POST to [`crate::PATH`], which is authorized.
    ///
    /// # Errors
    /// What the client gets.
    pub async fn answer(&self, body: &[u8]) -> Result<Value, Status> {
        let ask = serde_json::from_slice(body)
            .map_err(|e| Status::bad_request(format!("this asks for no backup: {e}")))?;
        let failed = |error: anyhow::Error| Status::failure(Reason::InternalError, format!("{error:#}"));
        if matches!(ask, Ask::Cluster) {
            return self.cluster().map(Value::from).map_err(failed);
        }
        let Ask::Part { session: id, number } = ask else {
            let store = self.store.as_ref().ok_or_else(|| {
                Status::bad_request("the objects of this cluster are in an etcd; back that up, and keep a copy of DATA_DIR/pki")
            })?;
            // A master that is cut off from the others would give what is old.
            store
                .read_index()
                .await
                .map_err(|e| Status::failure(Reason::ServiceUnavailable, e.to_string()))?;
            let (manifest, files) = self.begin(store).map_err(failed)?;
            return self.keep(files).await.map(|session| json!(Begun { session, manifest }));
        };
        let session = self.sessions.lock().await.remove(&id).filter(|session| session.parts == number);
        let mut session =
            session.ok_or_else(|| Status::bad_request("the backup was interrupted; take it again"))?;
        let part = session.next().await.map_err(failed)?;
        if part.is_some() {
            self.sessions
                .lock()
                .await
                .insert(id, Session { parts: number + 1, asked: Instant::now(), ..session });
        }
        Ok(json!(part))
    }

    fn cluster(&self) -> Result<String> {
        Ok(Keyring::load(&self.belongings.pki)?.context("this master has no keys")?.lineage)
    }

    fn begin(&self, store: &RaftStore) -> Result<(Manifest, VecDeque<(String, Content)>)> {
        let own = &self.belongings;
        let text = |bytes: Vec<u8>| Content::Open(Box::new(Cursor::new(bytes)));
        let mut files = VecDeque::from([
            (SNAPSHOT.to_owned(), Content::Store(Box::new(store.backup()?))),
            (CLUSTER.to_owned(), text(own.cluster.clone())),
        ]);
        // After the store, so that they are not older.
        let keys = orlop_pki::shared_files(&own.pki)?;
        files.extend(keys.into_iter().map(|(name, key)| (format!("{PKI}/{name}"), text(key.into_bytes()))));
        files.extend(own.encryption.clone().map(|file| (ENCRYPTION.to_owned(), Content::Path(file))));
        for (name, directory) in [(POLICIES, own.policies.as_ref()), (MODULES, Some(&own.modules))] {
            let Some(directory) = directory.filter(|directory| directory.exists()) else { continue };
            for entry in std::fs::read_dir(directory)
                .with_context(|| format!("cannot read {}", directory.display()))?
            {
                let entry = entry?;
                let name = format!("{name}/{}", entry.file_name().to_string_lossy());
                if is_plain(&name) && entry.path().is_file() {
                    files.push_back((name, Content::Path(entry.path())));
                }
            }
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
        sessions.insert(id.clone(), Session { files, parts: 0, asked: Instant::now() });
        let sessions = Arc::downgrade(&self.sessions);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(IDLE).await;
                let Some(sessions) = sessions.upgrade() else { return };
                let mut sessions = sessions.lock().await;
                sessions.retain(|_, session| session.asked.elapsed() < IDLE);
                if sessions.is_empty() {
                    return;
                }
            }
        });
        Ok(id)
    }
}

#[async_trait]
impl Source for Giver {
    async fn ask(&self, request: &Value) -> Result<Value> {
        self.answer(request.to_string().as_bytes()).await.map_err(|status| anyhow::anyhow!(status.message))
    }
}
