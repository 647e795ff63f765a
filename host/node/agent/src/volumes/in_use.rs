//! Notices when the path of a local PersistentVolume stops leading to the directory that its containers have mounted.
//!
//! That directory is recorded before a container starts on it, and is forgotten only once its pods have stopped and the
//! path still leads to it. The evidence thus does not depend on the container, or on an agent that runs during the change.
//! The [`history`] of each such directory outlasts its pods.
//!
//! These functions block, for as long as the volume's file system does.

pub(crate) mod adopt;
mod conflict;
mod entry;
pub(crate) mod generation;
mod history;
mod location;
pub(crate) mod monitor;
mod record;
#[cfg(test)]
mod tests;

pub use conflict::VolumeConflict;
pub(crate) use entry::PodName;

use super::claim::VolumeSource;
use entry::Entry;
use orlop_record::{Record, RecordError};
use record::VolumeRecord;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

/// How long the agent waits for a comparison.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Why a volume cannot be used, or cannot be compared with its record.
#[derive(Debug, thiserror::Error)]
pub enum InUseError {
    /// The volume has two copies. The operator must choose one.
    #[error("{}; {}", .0.cause, .0.remedy)]
    Replaced(VolumeConflict),
    /// A copy cannot be chosen while containers write to the other one.
    #[error("the other copy is still in use; delete these pods first, or run `orlop stop`: {pods}")]
    StillInUse {
        /// Their names, separated by commas.
        pods: String,
    },
    /// There is nothing to choose.
    #[error("{} is not the path of a replaced volume; `orlop doctor` lists those", .0.display())]
    NotReplaced(PathBuf),
    /// The record cannot be read or written.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The volume's file system hangs. Retryable.
    #[error("the volume's file system does not respond")]
    Unresponsive,
    /// A system call failed. Retryable.
    #[error("cannot track which directory the volume's containers use")]
    Io(#[from] io::Error),
}

/// A node's records of the local PersistentVolumes that its containers write to.
#[derive(Clone, Debug)]
pub struct VolumesInUse {
    records: PathBuf,
    pins: PathBuf,
}

impl VolumesInUse {
    /// `data_dir` must last as long as the volumes. `run_dir` gets a bind mount of each directory that is in use.
    #[must_use]
    pub fn new(data_dir: &Path, run_dir: &Path) -> Self {
        Self { records: data_dir.join("volumes-in-use"), pins: run_dir.join("pinned-volumes") }
    }

    /// Fails if the volume at `path` has two copies.
    pub(crate) fn check(&self, path: &Path) -> Result<(), InUseError> {
        self.check_sub_path(path, Path::new(""))
    }

    /// Fails if a mount of `sub` of the volume at `path` would show files that have two copies.
    pub(crate) fn check_sub_path(&self, path: &Path, sub: &Path) -> Result<(), InUseError> {
        first(self.compare(path, |_| false)?, sub)
    }

    /// As [`Self::check`], before the volume is restored or deleted. That also settles a volume of which no copy is left.
    pub(crate) fn check_unless_lost(&self, path: &Path) -> Result<(), InUseError> {
        let mut entry = Entry::lock(self, path)?;
        let conflicts = entry.compare(|_| false);

        if entry.is_lost() { entry.forget_directories() } else { first(conflicts, Path::new("")) }
    }

    /// Removes the record of a volume that has been deleted.
    pub(crate) fn forget(&self, path: &Path) -> Result<(), InUseError> {
        Entry::lock(self, path)?.forget()
    }

    /// Records that the node has restored a PersistentVolume at `path`.
    pub(crate) fn renew(&self, path: &Path, name: &str, uid: &str) -> Result<(), InUseError> {
        let mut entry = Entry::lock(self, path)?;
        entry.persistent_volumes().insert(name.to_owned(), uid.to_owned());
        entry.renew()
    }

    /// As [`Self::persistent_volumes`], but empty if `path` now leads to another directory than the one that they used.
    pub(crate) fn users(&self, path: &Path) -> Result<BTreeMap<String, String>, InUseError> {
        let mut entry = Entry::lock(self, path)?;
        Ok(if entry.is_latest(Path::new("")) { entry.persistent_volumes().clone() } else { BTreeMap::new() })
    }

    /// Returns whether pods keep the files of `path` in memory, so that nobody expects them to last.
    pub(crate) fn is_in_memory(&self, path: &Path) -> io::Result<bool> {
        Ok(Entry::lock(self, path).map_err(io::Error::other)?.is_in_memory())
    }

    /// Returns the UIDs of the PersistentVolumes that have used `path`, by name.
    fn persistent_volumes(&self, path: &Path) -> Result<BTreeMap<String, String>, InUseError> {
        Ok(Entry::lock(self, path)?.persistent_volumes().clone())
    }

    /// Removes the record of `path` if only the `deleted` PersistentVolumes have used it, and their pods have stopped.
    fn forget_deleted(&self, path: &Path, deleted: &BTreeMap<String, String>) -> Result<(), InUseError> {
        let mut entry = Entry::lock(self, path)?;
        if entry.has_pods() || entry.persistent_volumes() != deleted { Ok(()) } else { entry.forget() }
    }

    /// Records that a container of `pod` is about to mount `sub` of the volume at `path` for writing.
    pub(super) fn acquire(
        &self,
        path: &Path,
        sub: &Path,
        pod: &PodName,
        source: Option<&VolumeSource>,
    ) -> Result<(), InUseError> {
        let mut entry = Entry::lock(self, path)?;
        first(entry.compare(|_| false), sub)?;

        entry.persistent_volumes().extend(source.map(|source| (source.name.clone(), source.uid.clone())));
        entry.add(sub, pod)
    }

    /// Compares a volume with its record, and then removes the pods whose UIDs satisfy `has_stopped` from its users.
    fn compare(
        &self,
        path: &Path,
        has_stopped: impl Fn(&str) -> bool,
    ) -> Result<Vec<VolumeConflict>, InUseError> {
        Ok(Entry::lock(self, path)?.compare(has_stopped))
    }

    /// Returns the paths of the recorded volumes, and a conflict for each record that cannot be read.
    fn list(&self) -> io::Result<(Vec<PathBuf>, Vec<VolumeConflict>)> {
        let files = match fs::read_dir(&self.records) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Default::default()),
            files => files?,
        };

        let mut paths = Vec::new();
        let mut unreadable = Vec::new();
        for file in files {
            let file = file?.path();
            if file.extension().is_none_or(|extension| extension != "json") {
                continue;
            }
            match VolumeRecord::read_file(&file) {
                Ok(record) => paths.extend(record.map(|record| record.path)),
                Err(error) => unreadable.push(VolumeConflict::unreadable(&file, &error)),
            }
        }

        paths.sort();
        unreadable.sort();
        Ok((paths, unreadable))
    }

    /// Compares all volumes with their records.
    ///
    /// # Errors
    /// If a comparison is not possible.
    pub fn conflicts(&self) -> Result<Vec<VolumeConflict>, InUseError> {
        self.compare_all(|entry| Ok(entry.compare(|_| false)))
    }

    /// Records that all containers of the node have stopped, and unmounts the pins, so that its volumes can be moved.
    /// Returns those that have been replaced already, and stay blocked.
    ///
    /// # Errors
    /// If a comparison is not possible.
    pub fn release_all(&self) -> Result<Vec<VolumeConflict>, InUseError> {
        self.compare_all(|entry| {
            // The first comparison saves what only the pins show. The result must not refer to them.
            entry.compare(|_| true);
            entry.unpin()?;
            Ok(entry.compare(|_| true))
        })
    }

    /// Forgets which directories are in use, because a release that keeps no records has run since. The agent records
    /// those of the running containers when it starts. The histories stay.
    ///
    /// # Errors
    /// If a record cannot be changed.
    pub fn forget_directories(&self) -> Result<(), InUseError> {
        self.compare_all(|entry| entry.forget_directories().map(|()| Vec::new())).map(drop)
    }

    /// Returns the first failure only after every volume was tried.
    fn compare_all(
        &self,
        compare: fn(&mut Entry) -> Result<Vec<VolumeConflict>, InUseError>,
    ) -> Result<Vec<VolumeConflict>, InUseError> {
        let (paths, mut conflicts) = self.list()?;
        let results: Vec<_> = paths.iter().map(|path| compare(&mut Entry::lock(self, path)?)).collect();

        for result in results {
            conflicts.extend(result?);
        }
        Ok(conflicts)
    }

    /// Chooses the copy that `path` leads to. Returns where the directories of the other copy stay.
    ///
    /// # Errors
    /// [`InUseError::NotReplaced`], [`InUseError::StillInUse`], or a failure to remove the record.
    pub fn accept(&self, path: &Path) -> Result<Vec<String>, InUseError> {
        let mut entry = Entry::lock(self, path)?;
        if entry.compare(|_| false).is_empty() {
            return Err(InUseError::NotReplaced(path.to_owned()));
        }

        entry.accept()
    }
}

/// Fails with the first conflict that affects `sub`.
fn first(conflicts: Vec<VolumeConflict>, sub: &Path) -> Result<(), InUseError> {
    let sub = entry::normalize(sub);
    let found = conflicts.into_iter().find(|conflict| conflict.affects(&sub));
    found.map_or(Ok(()), |conflict| Err(InUseError::Replaced(conflict)))
}

/// Runs `work` on a thread, and stops waiting for it after [`TIMEOUT`].
async fn with_timeout<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, InUseError> + Send + 'static,
) -> Result<T, InUseError> {
    let finished = tokio::time::timeout(TIMEOUT, tokio::task::spawn_blocking(work)).await;
    finished.map_err(|_| InUseError::Unresponsive)?.map_err(io::Error::other)?
}

/// Records that the containers of a pod have stopped. After a failure, its volumes stay in use, which is safe.
pub(crate) async fn release(config: &crate::NodeConfig, uid: &str) {
    for path in super::claim::local_paths(&config.pod_dir(uid)).await.into_values() {
        let volumes = config.volumes_in_use.clone();
        let pod = uid.to_owned();

        if let Err(error) = with_timeout(move || volumes.compare(&path, |user| user == pod)).await {
            let error = orlop_apimachinery::ErrorChain(&error);
            tracing::warn!(uid, %error, "cannot record that a pod has stopped using a volume");
        }
    }
}
