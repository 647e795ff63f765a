//! Takes a snapshot of an external etcd, in the format of the built-in store.
//!
//! The keys of one revision are copied into a temporary store, as `orlop store migrate` does.

use orlop_raft::{OpenError, Options, RaftStore, SnapshotError};
use orlop_store::{Op, Range, Span, Store, StoreError, Txn};
use std::fs::File;
use std::io::{self, Seek};
use std::path::PathBuf;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// How many keys are read at a time. An object has up to a few MiB, and etcd limits a response.
const PAGE_KEYS: usize = 32;
/// The temporary store has each key in its log and in its tables, and the snapshot has it a third time.
const COPIES: u64 = 3;

/// Why there is no snapshot. Retryable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExternalError {
    #[error("the master's disk has too little free space for a copy of etcd")]
    NoSpace,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// An external etcd.
pub struct ExternalStore {
    /// Its keys, as they are stored.
    pub store: Arc<dyn Store>,
    /// The directory for the temporary store, which nothing else uses.
    pub work: PathBuf,
    /// Returns how much may be written there.
    pub spare_bytes: Box<dyn Fn() -> u64 + Send + Sync>,
}

impl ExternalStore {
    /// Returns a file without a name that has the snapshot.
    pub(crate) async fn snapshot(&self) -> Result<File, ExternalError> {
        // One at a time, so that each can remove what a killed process has left.
        static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
        let _turn = TURN.lock().await;
        let _ = tokio::fs::remove_dir_all(&self.work).await;
        orlop_durable::create_dir_all(&self.work, 0o700)?;

        let work = tempfile::tempdir_in(&self.work)?;
        let directory = work.path().join("store");
        let revision = self.store.range(Span::single("/".into()).into()).await?.revision;
        let empty = directory.clone();
        tokio::task::spawn_blocking(move || orlop_raft::restore(None, &empty, revision)).await??;

        let tracker = TaskTracker::new();
        let cancel = CancellationToken::new();
        let stop = cancel.clone().drop_guard();
        let copied = async {
            let copy = RaftStore::open(&directory, Options::default(), tracker.clone(), cancel).await?;
            copy.ready().await?;
            self.copy(revision, &*copy).await
        };
        let copied = copied.await;

        drop(stop);
        tracker.close();
        tracker.wait().await;
        copied?;

        let save = move || {
            let mut file = tempfile::tempfile_in(work.path())?;
            orlop_raft::save_directory(&directory, &mut file)?;
            file.rewind()?;
            Ok(file)
        };
        tokio::task::spawn_blocking(save).await?
    }

    /// Copies the keys of `revision`. Those with leases are skipped, because their owners create them again.
    async fn copy(&self, revision: u64, to: &dyn Store) -> Result<(), ExternalError> {
        let mut spare_bytes = (self.spare_bytes)() / COPIES;
        let mut range = Range { revision, limit: PAGE_KEYS, ..Span::all().into() };

        loop {
            let page = self.store.range(range.clone()).await?;
            let Some(last) = page.kvs.last() else { return Ok(()) };
            range.start = [&last.key[..], &[0]].concat().into();

            let mut puts = Vec::new();
            for stored in page.kvs.into_iter().filter(|stored| stored.lease == 0) {
                let bytes = (stored.key.len() + stored.value.len()) as u64;
                spare_bytes = spare_bytes.checked_sub(bytes).ok_or(ExternalError::NoSpace)?;
                puts.push(to.txn(Txn::of([Op::Put { key: stored.key, value: stored.value }])));
            }
            // The store commits concurrent writes together.
            futures::future::try_join_all(puts).await?;
        }
    }
}
