//! Snapshot files: creating them from a running store or its data directory, inspecting them and restoring them.
//!
//! A file consists of the `snapshot` stream, zero padding to a multiple of 512 bytes, and the SHA-256 of both, as
//! `etcdctl snapshot save` requires.

use crate::blocking::Blocking;
use crate::directory::{Directory, corrupt};
use crate::log::Engine as _;
use crate::record::Progress;
use crate::snapshot::{SnapshotError, Writer, read};
use crate::space::Space;
use crate::state::{Engine as _, View};
use crate::types::{FIRST_MEMBER, LogId, Membership, Node, StoredMembership};
use crate::{identity, log, state};
use bytes::Bytes;
use openraft::{CommittedLeaderId, EntryPayload};
use orlop_store::{
    Counters, Lease, MemoryTables, Overlay, Span, Table, Tables, apply, decode_batch, raised, range,
};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

const CACHE_BYTES: u64 = 8 << 20;

/// Produces a snapshot file in chunks.
struct File {
    stream: Writer,
    /// `None` after the last chunk.
    hash: Option<Sha256>,
    length: usize,
}

impl File {
    fn new() -> Self {
        Self { stream: Writer::new(&Progress::default()), hash: Some(Sha256::new()), length: 0 }
    }

    fn next_part(&mut self, tables: &dyn Tables) -> Result<Option<Bytes>, SnapshotError> {
        let Some(mut hash) = self.hash.take() else { return Ok(None) };
        let Some(part) = self.stream.next_part(tables)? else {
            let mut end = vec![0; self.length.next_multiple_of(512) - self.length];
            hash.update(&end);
            end.extend_from_slice(&hash.finalize());
            return Ok(Some(end.into()));
        };
        hash.update(&part);
        self.hash = Some(hash);
        self.length += part.len();
        Ok(Some(part))
    }
}

/// A point-in-time snapshot of a store, read as the chunks of a file.
pub struct Backup {
    view: Arc<View>,
    file: Option<File>,
    blocking: Blocking,
}

impl Backup {
    pub(crate) fn new(view: Arc<View>, blocking: Blocking) -> Self {
        Self { view, file: Some(File::new()), blocking }
    }

    /// Returns the next chunk, or `None` after the last. Not cancel-safe.
    ///
    /// # Errors
    /// [`SnapshotError`]
    pub async fn next_part(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        let (file, view) = (self.file.take().ok_or(SnapshotError::Mismatch)?, self.view.clone());
        let (file, part) = self.blocking.with(file, move |file| file.next_part(&*view.tables)).await?;
        self.file = Some(file);
        part
    }
}

/// Writes a snapshot of the store in `directory`, which must not be running. The snapshot includes the whole log, even
/// writes that are not known to be committed. Blocks.
///
/// Returns a description of any data that the log is known to have lost.
///
/// # Errors
/// [`SnapshotError`]
pub fn save_directory(directory: &Path, out: &mut dyn Write) -> Result<Option<String>, SnapshotError> {
    with_tables(directory, |tables, loss| {
        let mut file = File::new();
        while let Some(part) = file.next_part(tables)? {
            out.write_all(&part)?;
        }
        Ok(loss)
    })
}

/// The value of one key of the store in `directory`, which must not be running. Blocks.
///
/// # Errors
/// [`SnapshotError`]
pub fn read_offline(directory: &Path, key: Bytes) -> Result<Option<Bytes>, SnapshotError> {
    with_tables(directory, |tables, _| {
        let found = range(tables, Counters::load(tables)?, &Span::single(key).into());
        Ok(found.map_err(|e| corrupt(directory, e))?.kvs.pop().map(|kv| kv.value))
    })
}

/// Calls `read` with the state after the whole log, and with a description of what the log is known to have lost.
fn with_tables<T>(
    directory: &Path,
    read: impl FnOnce(&dyn Tables, Option<String>) -> Result<T, SnapshotError>,
) -> Result<T, SnapshotError> {
    std::fs::metadata(directory.join("format"))?;
    let (space, directory) = (Arc::new(Space::new(directory, 0, 0)), Directory::claim(directory)?);
    let (log, bounds) = log::disk::Disk::open(&directory, &space)?;
    let (state, progress) = state::disk::Disk::open(&directory, CACHE_BYTES, &space)?;
    let mut loss = log.loss(&bounds);
    let mut requests = Vec::new();
    if bounds.purged > progress.applied {
        loss = Some(
            "the state is missing writes that are no longer in the log, so all later writes are lost too"
                .to_owned(),
        );
    } else {
        for entry in log.read(progress.applied.map_or(0, |id| id.index + 1), u64::MAX, usize::MAX)? {
            if let EntryPayload::Normal(command) = entry.payload {
                requests.extend(decode_batch(&command.0).map_err(|e| corrupt(&directory.path, e))?);
            }
        }
    }
    let applied = state.tables();
    let mut tables = Overlay::new(&*applied);
    apply(&*applied, Counters::load(&*applied)?, requests)?
        .writes
        .into_iter()
        .for_each(|write| tables.write(write));
    read(&tables, loss)
}

/// A summary of a snapshot's contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The store's revision.
    pub revision: u64,
    /// The number of keys.
    pub keys: u64,
    /// The number of leases.
    pub leases: usize,
}

/// Reads and verifies a whole snapshot. Blocks.
///
/// # Errors
/// [`SnapshotError`]
pub fn inspect(file: &Path) -> Result<Summary, SnapshotError> {
    let (mut meta, mut keys) = (MemoryTables::default(), 0);
    read(file, |table, key, value| {
        match table {
            Table::Current => keys += 1,
            Table::Meta => meta.write(vec![(table, key, Some(value))]),
            Table::Old | Table::Changes => {}
        }
        Ok(())
    })?;
    Ok(Summary { revision: Counters::load(&meta)?.revision, keys, leases: Lease::all(&meta)?.len() })
}

/// Creates `directory`, which must not exist, as the store of a new single-member cluster. Blocks.
///
/// The store gets the keys of `file`, if given, without their history. All revisions are increased by `bump`. If that
/// exceeds the number of writes since the snapshot, every key is newer than any client's cached copy, and every watcher
/// must list again.
///
/// # Errors
/// [`SnapshotError`]. The caller must remove the incomplete directory.
pub fn restore(file: Option<&Path>, directory: &Path, bump: u64) -> Result<(), SnapshotError> {
    std::fs::create_dir(directory)?;
    let (space, directory) = (Arc::new(Space::new(directory, 0, 0)), Directory::claim(directory)?);
    identity::claim(&directory, None)?;
    let (mut state, _) = state::disk::Disk::open(&directory, CACHE_BYTES, &space)?;
    let keep = |table, record| match table {
        Table::Current => raised(record, bump).map(Some),
        Table::Meta => Ok(Some(record)),
        Table::Old | Table::Changes => Ok(None),
    };
    file.map(|file| state.fill(file, keep)).transpose()?;
    let revision = Counters::load(&*state.tables())?.revision.saturating_add(bump);
    // Pretend that the log was purged, so that joining members receive a snapshot instead of a log that lacks the
    // restored data.
    let applied = Some(LogId::new(CommittedLeaderId::new(0, 0), 1));
    let members = Membership::new(
        vec![BTreeSet::from([FIRST_MEMBER])],
        BTreeMap::from([(FIRST_MEMBER, Node::default())]),
    );
    let progress = Progress { applied, membership: StoredMembership::new(applied, members) };
    state.commit(vec![Counters { revision, compacted: revision }.write()], &progress)?;
    Ok(state.sync()?)
}
