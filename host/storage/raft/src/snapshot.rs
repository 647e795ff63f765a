//! Snapshots: the tables as one stream. A snapshot is produced from a [`View`] while writes continue, received into a
//! spool file, and installed in place of the existing state.
//!
//! Version 1 of the stream: `ORLOPSNP`, the version byte, the applied log position, the records (tag 1, table, key,
//! value), tag 0, the number of records, and the SHA-256 of everything before it.
//!
//! An incoming snapshot is verified completely before it replaces anything.

use crate::record::Progress;
use crate::state::View;
use bytes::Bytes;
use orlop_store::codec::{DecodeError, Encoder};
use orlop_store::{Table, TableError, Tables};
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::{BufReader, ErrorKind, Read, Write};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const MAGIC: &[u8; 8] = b"ORLOPSNP";
const VERSION: u8 = 1;
const END: u8 = 0;
const RECORD: u8 = 1;

/// Maximum size of a field in the stream. A record is never larger than a transaction.
const MAX_FIELD: u64 = 16 << 20;

/// Size of a chunk, in bytes.
const PART: usize = 256 << 10;
/// Bytes of a spool file that are synced at once. The log's syncs may have to wait for them.
const SYNC_STEP: usize = 4 << 20;

/// Why a snapshot cannot be written, received or installed.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// A file or network operation failed.
    #[error("the snapshot could not be read or written")]
    Io(#[from] std::io::Error),
    /// The tables cannot be read.
    #[error(transparent)]
    Table(#[from] TableError),
    /// The storage engine failed.
    #[error("the storage engine failed")]
    Engine(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The data directory cannot be opened.
    #[error(transparent)]
    Directory(#[from] crate::OpenError),
    /// The data is not an Orlop snapshot.
    #[error("this is not a snapshot of Orlop's store; use etcd's tools to restore a snapshot of etcd")]
    Foreign,
    /// The snapshot is truncated or damaged.
    #[error("the snapshot is corrupt")]
    Corrupt(#[source] DecodeError),
    /// Its checksum is wrong.
    #[error("the checksum of the snapshot is wrong")]
    Checksum,
    /// It is not the one that was announced.
    #[error("the snapshot is not the one that was announced")]
    Mismatch,
}

impl From<fjall::Error> for SnapshotError {
    fn from(error: fjall::Error) -> Self {
        Self::Engine(Box::new(error))
    }
}

/// Produces the stream in chunks.
pub(crate) struct Writer {
    /// The start of the next chunk.
    head: Encoder,
    /// The table number and key to continue from. `None` after the last chunk.
    place: Option<(u8, Vec<u8>)>,
    count: u64,
    hash: Sha256,
}

impl Writer {
    pub(crate) fn new(progress: &Progress) -> Self {
        let mut head = Encoder::default();
        head.rest(MAGIC).u8(VERSION).bytes(&progress.encode());
        Self { head, place: Some((0, Vec::new())), count: 0, hash: Sha256::new() }
    }

    /// `tables` must be the same each time. Blocks.
    pub(crate) fn next_part(&mut self, tables: &dyn Tables) -> Result<Option<Bytes>, TableError> {
        let Some((first, mut from)) = self.place.take() else { return Ok(None) };
        let mut part = std::mem::take(&mut self.head);
        for (number, table) in (0u8..).zip(Table::ALL).skip(first.into()) {
            tables.scan(table, &std::mem::take(&mut from), None, &mut |key, value| {
                if part.len() >= PART {
                    self.place = Some((number, key.to_vec()));
                    return Ok(ControlFlow::Break(()));
                }
                part.u8(RECORD).u8(number).bytes(key).bytes(value);
                self.count += 1;
                Ok(ControlFlow::Continue(()))
            })?;
            if self.place.is_some() {
                break;
            }
        }
        if self.place.is_none() {
            part.u8(END).varint(self.count);
        }
        let mut part = part.finish();
        self.hash.update(&part);
        if self.place.is_none() {
            part.extend_from_slice(&self.hash.finalize_reset());
        }
        Ok(Some(part.into()))
    }
}

/// An outgoing or incoming snapshot.
pub(crate) struct SnapshotData(Inner);

enum Inner {
    Outgoing { view: Arc<View>, writer: Writer },
    Incoming { file: File, unsynced: usize, spool: Spool },
    Whole { spool: Spool },
}

/// A spool file, which is removed on drop.
struct Spool {
    path: PathBuf,
    kept: bool,
}

impl Drop for Spool {
    fn drop(&mut self) {
        if !self.kept {
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

impl std::fmt::Debug for SnapshotData {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match &self.0 {
            Inner::Outgoing { .. } => "SnapshotData(outgoing)",
            Inner::Incoming { .. } => "SnapshotData(incoming)",
            Inner::Whole { .. } => "SnapshotData(whole)",
        })
    }
}

impl SnapshotData {
    pub(crate) fn outgoing(view: Arc<View>, progress: Progress) -> Self {
        Self(Inner::Outgoing { view, writer: Writer::new(&progress) })
    }

    pub(crate) fn receive(spool: &Path) -> Result<Self, SnapshotError> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        std::fs::create_dir_all(spool)?;
        let path = spool.join(format!("incoming-{}", NEXT.fetch_add(1, Ordering::Relaxed)));
        let file = File::create(&path)?;
        Ok(Self(Inner::Incoming { file, unsynced: 0, spool: Spool { path, kept: false } }))
    }

    /// The next part of an outgoing snapshot. Blocking: not for async threads.
    ///
    /// # Errors
    /// [`SnapshotError`]; `Mismatch` for an incoming one.
    pub(crate) fn next_part(&mut self) -> Result<Option<Bytes>, SnapshotError> {
        let Inner::Outgoing { view, writer } = &mut self.0 else { return Err(SnapshotError::Mismatch) };
        Ok(writer.next_part(&*view.tables)?)
    }

    /// Appends a part to an incoming snapshot. Blocking: not for async threads.
    ///
    /// # Errors
    /// [`SnapshotError`]; `Mismatch` for an outgoing one.
    pub(crate) fn write_part(&mut self, part: &[u8]) -> Result<(), SnapshotError> {
        let Inner::Incoming { file, unsynced, .. } = &mut self.0 else { return Err(SnapshotError::Mismatch) };
        file.write_all(part)?;
        *unsynced += part.len();
        if *unsynced >= SYNC_STEP {
            *unsynced = 0;
            file.sync_data()?;
        }
        Ok(())
    }

    /// Finishes and verifies a complete incoming snapshot, and returns it with its size. Blocks.
    ///
    /// # Errors
    /// [`SnapshotError`] if it differs from what the sender wrote.
    pub(crate) fn check(self) -> Result<(Self, u64), SnapshotError> {
        let Inner::Incoming { file, spool, .. } = self.0 else { return Err(SnapshotError::Mismatch) };
        file.sync_all()?;
        spool.path.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())?;
        read(&spool.path, |_, _, _| Ok(()))?;
        Ok((Self(Inner::Whole { spool }), file.metadata()?.len()))
    }

    pub(crate) fn into_spool(self) -> Result<PathBuf, SnapshotError> {
        let Inner::Whole { mut spool } = self.0 else { return Err(SnapshotError::Mismatch) };
        spool.kept = true;
        Ok(spool.path.clone())
    }
}

/// Reads a stream field by field, hashing it.
struct Source<R> {
    inner: R,
    hash: Sha256,
}

impl<R: Read> Source<R> {
    fn fill(&mut self, buf: &mut [u8]) -> Result<(), SnapshotError> {
        self.inner.read_exact(buf).map_err(|e| match e.kind() {
            ErrorKind::UnexpectedEof => SnapshotError::Corrupt(DecodeError::Truncated),
            _ => SnapshotError::Io(e),
        })?;
        self.hash.update(&*buf);
        Ok(())
    }

    fn u8(&mut self) -> Result<u8, SnapshotError> {
        let mut b = [0];
        self.fill(&mut b)?;
        Ok(b[0])
    }

    fn varint(&mut self) -> Result<u64, SnapshotError> {
        let mut v = 0u64;
        for shift in (0..63).step_by(7) {
            let byte = self.u8()?;
            v |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(v);
            }
        }
        Err(SnapshotError::Corrupt(DecodeError::Integer))
    }

    fn bytes(&mut self) -> Result<Vec<u8>, SnapshotError> {
        let n = self.varint()?;
        if n > MAX_FIELD {
            return Err(SnapshotError::Corrupt(DecodeError::Integer));
        }
        let mut buf = vec![0; usize::try_from(n).map_err(|_| SnapshotError::Corrupt(DecodeError::Integer))?];
        self.fill(&mut buf)?;
        Ok(buf)
    }
}

/// Reads a whole stream and checks it.
pub(crate) fn read(
    path: &Path,
    mut each: impl FnMut(Table, Vec<u8>, Vec<u8>) -> Result<(), SnapshotError>,
) -> Result<Progress, SnapshotError> {
    let mut source = Source { inner: BufReader::new(File::open(path)?), hash: Sha256::new() };
    let mut magic = [0; 8];
    source.fill(&mut magic)?;
    let tag = |record, found| SnapshotError::Corrupt(DecodeError::Tag { record, found });
    if magic != *MAGIC {
        return Err(SnapshotError::Foreign);
    }
    match source.u8()? {
        VERSION => {}
        found => return Err(SnapshotError::Corrupt(DecodeError::Version { found })),
    }
    let progress = Progress::decode(&source.bytes()?).map_err(SnapshotError::Corrupt)?;
    let mut count = 0;
    loop {
        match source.u8()? {
            RECORD => {
                let number = source.u8()?;
                let table =
                    Table::ALL.get(usize::from(number)).copied().ok_or_else(|| tag("table", number))?;
                let (key, value) = (source.bytes()?, source.bytes()?);
                // The engine panics on longer keys.
                if key.is_empty() || key.len() > u16::MAX.into() {
                    return Err(SnapshotError::Corrupt(DecodeError::Truncated));
                }
                each(table, key, value)?;
                count += 1;
            }
            END => break,
            found => return Err(tag("snapshot", found)),
        }
    }
    if source.varint()? != count {
        return Err(SnapshotError::Corrupt(DecodeError::Truncated));
    }
    let expected = source.hash.clone().finalize();
    let mut sum = [0; 32];
    source.fill(&mut sum)?;
    if expected[..] != sum[..] {
        return Err(SnapshotError::Checksum);
    }
    Ok(progress)
}

/// Removes the spool files of abandoned transfers.
pub(crate) fn clear_spool(spool: &Path) {
    for file in std::fs::read_dir(spool).into_iter().flatten().flatten() {
        let _ = std::fs::remove_file(file.path());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::Directory;
    use crate::published::Published;
    use crate::state::{self, Job, StateMachine};
    use crate::types::{Command, LogId};
    use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
    use openraft::{CommittedLeaderId, Entry, EntryPayload};
    use orlop_store::{Op, Range, Request, Txn, encode_batch, range};

    fn entry(index: u64, key: &str, value: &str) -> Entry<crate::types::TypeConfig> {
        let op = Op::Put { key: key.to_owned().into(), value: value.to_owned().into() };
        let batch = encode_batch(&[Request::Txn(Txn { success: vec![op], ..Txn::default() })]);
        let log_id = LogId::new(CommittedLeaderId::new(1, 1), index);
        Entry { log_id, payload: EntryPayload::Normal(Command(batch.into())) }
    }

    struct Opened {
        machine: StateMachine,
        published: Arc<Published>,
        thread: std::thread::JoinHandle<()>,
    }

    fn open(path: &Path) -> Opened {
        let (space, directory) =
            (Arc::new(crate::space::Space::new(path, 0, 0)), Directory::claim(path).unwrap());
        let (disk, progress) = state::disk::Disk::open(&directory, 1 << 20, &space).unwrap();
        let (machine, worker) = state::new(Box::new(disk), progress, 1, space, directory.spool()).unwrap();
        Opened { machine, published: worker.published.clone(), thread: std::thread::spawn(|| worker.run()) }
    }

    fn close(opened: Opened) {
        assert!(opened.machine.jobs.send(Job::Stop).is_ok());
        opened.thread.join().unwrap();
    }

    fn all(opened: &Opened) -> Vec<String> {
        let view = opened.published.view().unwrap();
        let everything = Range { start: "".into(), end: "\0".into(), ..Range::default() };
        let result = range(&*view.tables, view.counters, &everything).unwrap();
        result.kvs.iter().map(|kv| format!("{kv:?}")).collect()
    }

    #[tokio::test]
    async fn snapshot_replaces_the_state_of_another_member() {
        let temp = tempfile::tempdir().unwrap();
        let mut a = open(&temp.path().join("a"));
        let entries: Vec<_> =
            (1..3000).map(|n| entry(n, &format!("k{}", n % 700), &"a".repeat(200))).collect();
        a.machine.apply(entries).await.unwrap();
        let mut snapshot = a.machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        // The stream contains the state at the time of the snapshot, without later writes.
        let expected = all(&a);
        a.machine.apply([entry(3000, "later", "x")]).await.unwrap();
        let parts: Vec<_> = std::iter::from_fn(|| snapshot.snapshot.next_part().unwrap()).collect();
        assert!(parts.len() > 1);
        let stream = parts.concat();

        let mut b = open(&temp.path().join("b"));
        b.machine.apply([entry(1, "only b", "x"), entry(2, "k5", "from b")]).await.unwrap();
        // A damaged or truncated stream changes nothing.
        let before = all(&b);
        for damaged in [
            &stream[..stream.len() - 1],
            &[&stream[..stream.len() / 2], b"x", &stream[stream.len() / 2 + 1..]].concat(),
        ] {
            let mut data = b.machine.begin_receiving_snapshot().await.unwrap();
            data.write_part(damaged).unwrap();
            assert!(data.check().is_err());
        }
        let spool = temp.path().join("b/snapshots");
        assert_eq!(std::fs::read_dir(spool).unwrap().count(), 0, "nothing of them is left");
        assert_eq!(all(&b), before);
        let mut data = b.machine.begin_receiving_snapshot().await.unwrap();
        for part in stream.chunks(10_000) {
            data.write_part(part).unwrap();
        }
        let (data, size) = data.check().unwrap();
        assert_eq!(size, stream.len() as u64);
        b.machine.install_snapshot(&snapshot.meta, Box::new(data)).await.unwrap();
        assert_eq!(all(&b), expected);
        assert_eq!(b.machine.applied_state().await.unwrap().0, snapshot.meta.last_log_id);
        close(b);
        let b = open(&temp.path().join("b"));
        assert_eq!(all(&b), expected, "after a restart");
        close(b);
        close(a);
    }
}
