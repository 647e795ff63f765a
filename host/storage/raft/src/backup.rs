//! Snapshots in files: made of a store that runs or of its folder, looked at, and restored.
//!
//! A file is the stream of `snapshot`, zeros up to a multiple of 512 bytes, and the SHA-256 of all that, which is
//! what `etcdctl snapshot save` insists on.

use crate::blocking::Blocking;
use crate::directory::{Directory, corrupt};
use crate::log::Engine as _;
use crate::record::Progress;
use crate::snapshot::{SnapshotError, Writer, read};
use crate::space::Space;
use crate::state::{Engine as _, View};
use crate::types::{FOUNDER, LogId, Membership, Node, StoredMembership};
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

/// Makes the parts of a file.
struct File {
    stream: Writer,
    /// `None` after the last part.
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

/// A store at one moment, as the parts of a file.
pub struct Backup {
    view: Arc<View>,
    file: Option<File>,
    blocking: Blocking,
}

impl Backup {
    pub(crate) fn new(view: Arc<View>, blocking: Blocking) -> Self {
        Self { view, file: Some(File::new()), blocking }
    }

    /// `None` after the last one. Not cancel-safe.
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

/// Writes a snapshot of the store in `directory`, which must not run. It has all that the log has, also writes that
/// no majority is known to have. Blocks.
///
/// Returns what the log is known to have lost, in words.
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
            "the state has lost writes that the log no longer has, and with them all later ones".to_owned(),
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

/// What a snapshot holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The store's revision.
    pub revision: u64,
    /// Living keys.
    pub keys: u64,
    /// Leases.
    pub leases: usize,
}

/// Reads a whole snapshot, and checks it. Blocks.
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

/// Makes `directory`, which must not exist, the store of the only member of a new cluster. Blocks.
///
/// It has the keys of `file`, if there is one, without their past. All revisions are raised by `bump`: where that covers
/// the writes since the snapshot, each key is newer than what any client remembers, and each watch must read anew.
///
/// # Errors
/// [`SnapshotError`]; the caller removes what there is of the folder.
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
    // As if a log had been purged, so that members who join get a snapshot, and not a log that lacks all this.
    let applied = Some(LogId::new(CommittedLeaderId::new(0, 0), 1));
    let members =
        Membership::new(vec![BTreeSet::from([FOUNDER])], BTreeMap::from([(FOUNDER, Node::default())]));
    let progress = Progress { applied, membership: StoredMembership::new(applied, members) };
    state.commit(vec![Counters { revision, compacted: revision }.write()], &progress)?;
    Ok(state.sync()?)
}
