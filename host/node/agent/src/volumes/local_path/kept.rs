//! The directories of `local-path` volumes that no PersistentVolume refers to. These functions block.
//!
//! A deleted volume is renamed to `NAME.deleted-TIME`, and erased after [`RETENTION`] or when its disk runs low. An
//! orphan keeps its name, and is never erased. Each directory has a record in [`RECORDS`] beside it, which says whose
//! data it is. The records are on the volumes' disk because they must survive the loss of the data directory.

pub(crate) mod orphans;
#[cfg(test)]
mod tests;

use super::directory;
use crate::config::NodeConfig;
use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::local_path::{KEEP_DELETED, PersistentVolume, RESTORING_ON};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::transfer::{KeptState, KeptVolume};
use orlop_record::{Record, RecordError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::{fs, io};

const RETENTION: SignedDuration = SignedDuration::from_hours(7 * 24);
const RECORDS: &str = ".records";
const TIME: &str = "%Y%m%dT%H%M%S%.3fZ";
/// The reasons in the names of the directories that are erased in time.
const DELETED: &str = "deleted";
const DISCARDED: &str = "discarded";
/// A directory gets this reason before its first file is removed, so that a partial one is never brought back.
const ERASING: &str = "erasing";

/// Keeps a directory from being erased while it is brought back.
static RENAMES: Mutex<()> = Mutex::new(());

/// Whose data a directory is.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Owner {
    /// Its PersistentVolume, without what changes while the volume is in use.
    manifest: Value,
    /// Whether the node has seen that its PVC or PersistentVolume was deleted.
    is_released: bool,
    /// Whether the node has seen its PersistentVolume on another node. No pod uses the directory from then on, even if a
    /// restore of the cluster leads the volume back here.
    #[serde(default)]
    is_superseded: bool,
}

impl Record for Owner {
    const FORMAT: u32 = 1;
}

impl Owner {
    pub(super) fn of(volume: &Object, is_released: bool) -> Self {
        let mut metadata = json!({"name": volume.name(), "uid": volume.uid()});
        for field in ["labels", "annotations"] {
            if let map @ Value::Object(_) = volume.value_at(&format!("metadata.{field}")) {
                metadata[field] = map;
            }
        }

        Self {
            manifest: json!({"metadata": metadata, "spec": volume.value_at("spec")}),
            is_released,
            is_superseded: false,
        }
    }

    /// Records that `directory` has the data of this volume.
    pub(super) fn save(&self, directory: &Path) -> io::Result<()> {
        orlop_durable::create_dir_all(directory.with_file_name(RECORDS), 0o700)?;

        self.write_file(&record_of(directory)).map_err(|error| match error {
            RecordError::Io { source, .. } => source,
            other => io::Error::other(other),
        })
    }

    fn read(directory: &Path) -> Option<Self> {
        let owner = Self::read_file(&record_of(directory));
        owner
            .inspect_err(
                |error| tracing::warn!(error = %ErrorChain(error), "ignoring the record of a volume"),
            )
            .ok()?
    }

    /// Returns the name of the node that has written the record.
    fn node(&self) -> Option<String> {
        let volume = self.volume()?;
        volume.annotation(RESTORING_ON).or(volume.provisioned_on()).map(str::to_owned)
    }

    fn volume(&self) -> Option<PersistentVolume> {
        PersistentVolume::from_value(&self.manifest).ok()
    }
}

/// Returns whether the volume of `directory` has been on another node since pods last used the directory.
pub(super) fn is_superseded(directory: &Path) -> bool {
    Owner::read(directory).is_some_and(|owner| owner.is_superseded)
}

fn record_of(directory: &Path) -> PathBuf {
    let name = directory.file_name().unwrap_or_default();
    directory.with_file_name(RECORDS).join(name).with_added_extension("json")
}

/// A directory that is erased in time.
pub(crate) struct Expiring {
    pub(crate) path: PathBuf,
    reason: String,
    since: Timestamp,
}

impl Expiring {
    fn named(path: PathBuf) -> Option<Self> {
        let name = path.file_name()?.to_str()?;
        let (reason, time) = [DELETED, DISCARDED, ERASING]
            .into_iter()
            .find_map(|reason| Some((reason, name.rsplit_once(&format!(".{reason}-"))?.1)))?;

        let time = jiff::civil::DateTime::strptime(TIME, time).ok()?;
        let since = time.to_zoned(jiff::tz::TimeZone::UTC).ok()?.timestamp();
        Some(Self { reason: reason.to_owned(), since, path })
    }

    fn expires(&self) -> Timestamp {
        self.since.saturating_add(RETENTION).unwrap_or(self.since)
    }

    pub(crate) fn is_due(&self, now: Timestamp) -> bool {
        self.reason == ERASING || self.expires() <= now
    }

    /// Removes the directory and its record.
    pub(crate) fn erase(&self) -> io::Result<()> {
        if self.reason == ERASING {
            return erase_in_place(&self.path);
        }

        let doomed = {
            let _guard = RENAMES.lock();
            if !self.path.try_exists()? {
                return Ok(());
            }
            // Without a record it is not listed either, in case a full disk has no room for the new name.
            remove_record(&self.path)?;
            let doomed = with_reason(&self.path.with_file_name("volume"), ERASING);
            rename(&self.path, &doomed).map_or_else(|_| self.path.clone(), |()| doomed)
        };

        tracing::info!(path = %self.path.display(), "erasing a deleted volume");
        erase_in_place(&doomed)
    }
}

fn remove_record(directory: &Path) -> io::Result<()> {
    match fs::remove_file(record_of(directory)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn erase_in_place(directory: &Path) -> io::Result<()> {
    directory::remove(directory)?;
    remove_record(directory)
}

fn with_reason(directory: &Path, reason: &str) -> PathBuf {
    directory.with_added_extension(format!("{reason}-{}", Timestamp::now().strftime(TIME)))
}

/// Renames a directory and its record. The directory has a record at each moment.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    // A mount would move with the directory.
    orlop_container::mount_table::ensure_none_below(from)?;

    if record_of(from).try_exists()? && from.parent() == to.parent() {
        remove_record(to)?;
        fs::copy(record_of(from), record_of(to))?;
        fs::File::open(record_of(to))?.sync_all()?;
        orlop_durable::sync_parent(record_of(to))?;
    }

    orlop_durable::rename(from, to)?;
    remove_record(from)
}

/// Returns the subdirectories of all directories in which this node has created volumes.
fn directories(config: &NodeConfig) -> io::Result<Vec<PathBuf>> {
    let mut all = Vec::new();
    for parent in config.earlier_volume_dirs.iter().chain([&config.local_path_dir]) {
        let entries = match fs::read_dir(parent) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries?,
        };

        for entry in entries {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                all.push(entry.path());
            }
        }
    }
    Ok(all)
}

/// Returns the directories that are erased in time, oldest first.
pub(crate) fn expiring(config: &NodeConfig) -> io::Result<Vec<Expiring>> {
    let mut all: Vec<_> = directories(config)?.into_iter().filter_map(Expiring::named).collect();
    all.sort_by_key(|it| (it.reason != ERASING, it.since));
    Ok(all)
}

/// Returns the deleted and discarded volumes that can be brought back.
pub(crate) fn deleted(config: &NodeConfig) -> io::Result<Vec<KeptVolume>> {
    let describe = |it: Expiring| {
        Some(KeptVolume {
            path: it.path.to_str()?.to_owned(),
            state: if it.reason == DELETED { KeptState::Deleted } else { KeptState::Discarded },
            deleted: Some(format!("{:.3}", it.since)),
            expires: Some(format!("{:.0}", it.expires())),
            manifest: Owner::read(&it.path)?.manifest,
        })
    };
    Ok(expiring(config)?.into_iter().filter(|it| it.reason != ERASING).filter_map(describe).collect())
}

/// Returns whether `path` is a directory of this node with the name and the record of a volume.
pub(crate) fn is_recorded_as(config: &NodeConfig, path: &Path, volume: &str) -> io::Result<bool> {
    let is_listed = directories(config)?.iter().any(|directory| directory == path);
    Ok(is_listed && path.ends_with(volume) && Owner::read(path).is_some())
}

/// Takes the directory of a volume whose PVC was deleted out of use.
pub(super) fn delete(directory: &Path, volume: &Object) -> io::Result<()> {
    if volume.annotation(KEEP_DELETED).as_deref() == Some("false") || !directory.try_exists()? {
        return erase_in_place(directory);
    }

    match Owner::of(volume, true).save(directory).and_then(|()| set_aside(directory, DELETED)) {
        // Deleting a volume must free its space, and a kept one would be erased for that at once.
        Err(error) if error.kind() == io::ErrorKind::StorageFull => {
            tracing::warn!(path = %directory.display(), "erasing a deleted volume, because its disk is full");
            erase_in_place(directory)
        }
        kept => kept,
    }
}

/// Takes an orphan out of use.
pub(crate) fn discard(directory: &Path) -> io::Result<()> {
    let volume = Owner::read(directory).and_then(|owner| owner.volume());
    if volume.is_some_and(|volume| volume.annotation(KEEP_DELETED) == Some("false")) {
        return erase_in_place(directory);
    }
    set_aside(directory, DISCARDED)
}

fn set_aside(directory: &Path, reason: &str) -> io::Result<()> {
    let _guard = RENAMES.lock();
    rename(directory, &with_reason(directory, reason))
}

/// Gives a kept directory the path of a volume.
pub(super) fn bring_back(kept: &Path, directory: &Path) -> io::Result<()> {
    let _guard = RENAMES.lock();
    rename(kept, directory)
}

/// Brings back the directory of a volume that was deleted, and that a restore of the cluster has created again. That
/// directory has all writes up to the deletion. Returns whether `directory` exists now.
pub(super) fn recover(config: &NodeConfig, directory: &Path, uid: &str) -> io::Result<bool> {
    let _guard = RENAMES.lock();
    if directory.try_exists()? {
        return Ok(true);
    }

    let is_same_volume = |it: &Expiring| {
        let owner = Owner::read(&it.path).and_then(|owner| owner.volume());
        it.reason == DELETED && owner.is_some_and(|owner| owner.uid() == uid)
    };
    let Some(deleted) = expiring(config)?.into_iter().rfind(is_same_volume) else { return Ok(false) };

    rename(&deleted.path, directory)?;
    tracing::info!(path = %directory.display(), "brought back the directory of a deleted volume");
    Ok(true)
}
