//! The file of one watch: a snapshot of its objects, followed by their changes. Everything here blocks.
//!
//! Invariant: a file that [`read_current`] accepts has every change for which [`Log::append`] has returned `Ok`.
//!
//! The kernel keeps what a process has written, so within one boot that takes no sync. After a reboot, only a sealed
//! file is accepted. A seal is written after a sync, and the first change after it is synced too.
//!
//! A log that is never replayed need not be current, so its changes do not wait for the disk.

use bytes::Bytes;
use orlop_apimachinery::Object;
use orlop_apimachinery::raw::JsonText;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const FORMAT: u32 = 2;
const SEAL: &[u8] = b"\"seal\"\n";
/// Changes may always take this much space before a new snapshot replaces them.
const MIN_COMPACTION_BYTES: usize = 1 << 20;

/// A JSON value in the file. Objects are as the API returned them.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Record {
    Header { format: u32, boot: String },
    Put(JsonText<'static>),
    Delete(Key),
    Seal,
}

/// A namespace and a name.
pub(super) type Key = (Box<str>, Box<str>);

pub(super) fn key(object: &Object) -> Key {
    (object.namespace().into(), object.name().into())
}

pub(super) enum Change {
    Put(Arc<Object>),
    Delete(Key),
}

/// What a log promises.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Guarantee {
    /// A reader can tell whether the log has every change.
    Current,
    /// The last changes may be lost unnoticed.
    LastKnown,
}

/// A file that this process has written.
pub(super) struct Log {
    path: PathBuf,
    guarantee: Guarantee,
    snapshot_bytes: usize,
    appended_bytes: usize,
    is_sealed: bool,
}

fn write_put(out: &mut impl Write, object: &Object) -> io::Result<usize> {
    let bytes = object.bytes();
    out.write_all(b"{\"put\":")?;
    out.write_all(&bytes)?;
    out.write_all(b"}\n")?;
    Ok(bytes.len())
}

/// Returns the size of the objects.
fn write_snapshot<'a>(
    out: &mut impl Write,
    boot: &str,
    objects: impl Iterator<Item = &'a Arc<Object>>,
) -> io::Result<usize> {
    writeln!(out, "{}", serde_json::json!({"header": {"format": FORMAT, "boot": boot}}))?;
    let mut bytes = 0;
    for object in objects {
        bytes += write_put(out, object)?;
    }
    out.write_all(SEAL)?;
    Ok(bytes)
}

impl Log {
    /// Replaces the file by a snapshot, durably.
    pub(super) fn create<'a>(
        path: &Path,
        boot: &str,
        guarantee: Guarantee,
        objects: impl Iterator<Item = &'a Arc<Object>>,
    ) -> io::Result<Self> {
        path.parent().map_or(Ok(()), |directory| orlop_durable::create_dir_all(directory, 0o755))?;
        let mut out = BufWriter::new(orlop_durable::StagedFile::create(path, orlop_durable::PRIVATE)?);
        let snapshot_bytes = write_snapshot(&mut out, boot, objects)?;

        out.into_inner().map_err(io::IntoInnerError::into_error)?.commit()?;
        Ok(Self { path: path.to_owned(), guarantee, snapshot_bytes, appended_bytes: 0, is_sealed: true })
    }

    /// Like [`Self::create`] for a file that does not exist, so that a power cut loses nothing that was there. A pod that
    /// waits for its ConfigMaps then does not wait for the disk.
    pub(super) fn create_unsynced<'a>(
        path: &Path,
        boot: &str,
        objects: impl Iterator<Item = &'a Arc<Object>>,
    ) -> io::Result<Self> {
        let mut text = Vec::new();
        let snapshot_bytes = write_snapshot(&mut text, boot, objects)?;

        path.parent().map_or(Ok(()), |directory| orlop_durable::create_dir_all(directory, 0o755))?;
        orlop_durable::write_unsynced(path, text, orlop_durable::PRIVATE)?;
        let guarantee = Guarantee::LastKnown;
        Ok(Self { path: path.to_owned(), guarantee, snapshot_bytes, appended_bytes: 0, is_sealed: false })
    }

    /// After an error, the file is no longer current.
    pub(super) fn append(&mut self, changes: &[Change]) -> io::Result<()> {
        let mut records = Vec::new();
        for change in changes {
            match change {
                Change::Put(object) => _ = write_put(&mut records, object)?,
                Change::Delete(key) => writeln!(records, "{}", serde_json::json!({"delete": key}))?,
            }
        }

        let mut file = File::options().append(true).open(&self.path)?;
        file.write_all(&records)?;
        self.appended_bytes += records.len();
        let was_sealed = std::mem::take(&mut self.is_sealed);
        if was_sealed && self.guarantee == Guarantee::Current { file.sync_data() } else { Ok(()) }
    }

    /// Makes the file valid after a reboot. After an error, it is no longer current.
    pub(super) fn seal(&mut self) -> io::Result<()> {
        if self.is_sealed || self.guarantee == Guarantee::LastKnown {
            return Ok(());
        }

        let mut file = File::options().append(true).open(&self.path)?;
        file.sync_data()?;
        file.write_all(SEAL)?;
        self.is_sealed = true;
        file.sync_data()
    }

    /// Returns whether the caller must [`sync`] a log that is never sealed.
    pub(super) fn take_unsynced(&mut self) -> bool {
        self.guarantee == Guarantee::LastKnown && !std::mem::replace(&mut self.is_sealed, true)
    }

    /// Returns whether the changes outweigh the snapshot, so that a new one costs a constant amount for each.
    pub(super) fn needs_compaction(&self) -> bool {
        self.appended_bytes > self.snapshot_bytes.max(MIN_COMPACTION_BYTES)
    }
}

/// Makes the file and its name durable.
pub(super) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_data()?;
    orlop_durable::sync_parent(path)
}

/// Removes the file durably, if it exists.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
            Ok(())
        }
        removed => removed.and_then(|()| orlop_durable::sync_parent(path)),
    }
}

/// The result of reading a file as far as it is intact.
#[derive(Default)]
struct Contents {
    boot: String,
    objects: BTreeMap<Key, Arc<Object>>,
    has_snapshot: bool,
    is_sealed: bool,
}

impl Contents {
    /// After an error, the records before the damaged one have been applied.
    fn read(&mut self, text: &[u8]) -> io::Result<()> {
        let mut records = serde_json::Deserializer::from_slice(text).into_iter();
        let Some(Record::Header { format: FORMAT, boot }) = records.next().transpose()? else {
            return Err(io::Error::other("unsupported format"));
        };
        self.boot = boot;

        for record in records {
            let record = record?;
            self.is_sealed = matches!(record, Record::Seal);
            match record {
                Record::Header { .. } => return Err(io::Error::other("it has a second header")),
                Record::Put(text) => {
                    let object =
                        Object::from_json(Bytes::from(text.0.into_owned())).map_err(io::Error::other)?;
                    self.objects.insert(key(&object), Arc::new(object));
                }
                Record::Delete(key) => _ = self.objects.remove(&key),
                Record::Seal => self.has_snapshot = true,
            }
        }
        Ok(())
    }
}

/// Fails if the file may lack a change, because a partial or older list of policies would allow too much.
pub(super) fn read_current(path: &Path, current_boot: &str) -> io::Result<Vec<Arc<Object>>> {
    // On a read-only file system, the previous process could neither update nor remove the file.
    let mut text = Vec::new();
    File::options().read(true).append(true).open(path)?.read_to_end(&mut text)?;

    let mut contents = Contents::default();
    contents.read(&text)?;

    let is_same_boot = !contents.boot.is_empty() && contents.boot == current_boot;
    if !(contents.has_snapshot && (contents.is_sealed || is_same_boot)) {
        return Err(io::Error::other("its last changes may be lost"));
    }
    Ok(contents.objects.into_values().collect())
}

/// Returns the snapshot with the changes that are intact. Fails only if the snapshot is incomplete.
pub(super) fn read_last_known(path: &Path) -> io::Result<Vec<Arc<Object>>> {
    let mut contents = Contents::default();
    let read = contents.read(&fs::read(path)?);

    if !contents.has_snapshot {
        return Err(read.err().unwrap_or_else(|| io::Error::other("its snapshot is incomplete")));
    }
    Ok(contents.objects.into_values().collect())
}
