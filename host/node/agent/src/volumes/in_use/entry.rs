//! The record and the pins of one volume, locked against other threads and processes.
//!
//! A pin is a private bind mount of a recorded directory. It keeps a hidden copy reachable, and its device and inode
//! numbers from being reused. It does not survive a reboot or `orlop reset`.

use super::conflict::{Replaced, VolumeConflict};
use super::history::{Returned, VolumeCopy};
use super::location::{self, Location};
use super::record::{Directory, Inode, VolumeRecord};
use super::{InUseError, VolumesInUse, generation};
use crate::host_facts;
use crate::volumes::{layout, subpath, teardown};
use nix::mount::{MsFlags, mount};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use orlop_apimachinery::ErrorChain;
use orlop_record::Record;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, Metadata, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, Instant};

/// How long to wait for a thread that may hang on the volume's file system.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// A pod that uses a volume.
#[derive(Clone)]
pub(crate) struct PodName {
    pub(crate) uid: String,
    /// `NAMESPACE/NAME`
    pub(crate) name: String,
}

impl PodName {
    pub(crate) fn of(pod: &orlop_types::core::v1::Pod, uid: &str) -> Self {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        Self { uid: uid.to_owned(), name: format!("{namespace}/{name}") }
    }
}

pub(super) struct Entry {
    file: PathBuf,
    pins: PathBuf,
    record: VolumeRecord,
    /// The directories that the last comparison found replaced.
    replaced: BTreeSet<PathBuf>,
    /// The outermost directory above `pins` that did not exist before.
    created: PathBuf,
    _lock: File,
}

/// An open directory.
struct Opened {
    file: File,
    metadata: Metadata,
}

impl Opened {
    /// Returns `None` if there is no usable directory.
    fn at(root: &Path, sub: &Path) -> Option<Self> {
        let file = subpath::open_existing(root, sub).ok()?;
        let metadata = file.metadata().ok().filter(Metadata::is_dir)?;
        Some(Self { file, metadata })
    }

    fn is_empty(&self) -> bool {
        fs::read_dir(location::path_of(&self.file)).is_ok_and(|mut entries| entries.next().is_none())
    }
}

fn metadata(opened: Option<&Opened>) -> Option<&Metadata> {
    opened.map(|opened| &opened.metadata)
}

/// A container that has mounted a directory above `sub` may rename its `copies`, but cannot mount a disk on it.
/// `mounted` has the devices of the mounted directories.
fn is_renamed(mounted: &BTreeMap<PathBuf, u64>, sub: &Path, copies: &[Option<&Opened>]) -> bool {
    let mut devices = sub.ancestors().skip(1).filter_map(|above| mounted.get(above));
    devices.any(|device| copies.iter().flatten().all(|copy| copy.metadata.dev() == *device))
}

pub(super) fn normalize(sub: &Path) -> PathBuf {
    sub.components().filter(|component| *component != Component::CurDir).collect()
}

fn file_name(path: &Path) -> String {
    let digest = Sha256::digest(path.as_os_str().as_encoded_bytes());
    hex::encode(digest.get(..8).unwrap_or_default())
}

/// Creates and locks a directory, which the holder of the lock may remove.
fn lock_directory(path: &Path) -> Result<File, InUseError> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    while Instant::now() < deadline {
        let parent = path.parent().ok_or(io::Error::from(io::ErrorKind::InvalidInput))?;
        parent.parent().map_or(Ok(()), fs::create_dir_all)?;
        // Users of the host must not reach the volumes, which every user may write.
        let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
        let directory = match created.and_then(|()| File::open(path)) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::AlreadyExists) => {
                continue;
            }
            directory => directory?,
        };

        match directory.try_lock() {
            Ok(()) if directory.metadata()?.nlink() > 0 => return Ok(directory),
            Ok(()) | Err(TryLockError::WouldBlock) => std::thread::sleep(Duration::from_millis(5)),
            Err(TryLockError::Error(error)) => return Err(error.into()),
        }
    }
    Err(InUseError::Unresponsive)
}

impl Entry {
    pub(super) fn lock(volumes: &VolumesInUse, path: &Path) -> Result<Self, InUseError> {
        let path: PathBuf = path.components().collect();
        let name = file_name(&path);
        let pins = volumes.pins.join(&name);
        let created = pins.ancestors().take_while(|above| !above.exists()).last().unwrap_or(&pins).to_owned();
        let lock = lock_directory(&pins)?;

        let file = volumes.records.join(name).with_extension("json");
        let mut record = VolumeRecord::read_file(&file)?.unwrap_or_default();
        let boot_id = host_facts::boot_id();
        if record.boot_id != boot_id {
            record.directories.values_mut().for_each(|directory| directory.pods.clear());
        }

        let record = VolumeRecord { path, boot_id, ..record };
        Ok(Self { file, pins, record, replaced: BTreeSet::new(), created, _lock: lock })
    }

    pub(super) fn is_used_by(&self, uid: &str) -> bool {
        self.record.directories.values().any(|directory| directory.pods.contains_key(uid))
    }

    fn current_copy(&self, sub: &Path) -> Option<VolumeCopy> {
        let current = Opened::at(&self.record.path, sub)?;
        Some(VolumeCopy { inode: Inode::of(&current.metadata), location: Location::of(&current.file).ok()? })
    }

    /// Returns whether `sub` leads to the copy that pods have used last.
    pub(super) fn is_latest(&self, sub: &Path) -> bool {
        let Some(history) = self.record.histories.get(sub) else { return false };
        self.current_copy(sub).is_some_and(|copy| history.is_latest(&copy))
    }

    /// Returns whether pods have last used the volume on the tmpfs that its path leads to, or on that of an earlier boot.
    pub(super) fn is_in_memory(&self) -> bool {
        let path = &self.record.path;
        let file_system = path.ancestors().find_map(|above| statfs(above).ok());
        let is_tmpfs = file_system.is_some_and(|found| found.filesystem_type() == TMPFS_MAGIC);

        // The mount point of a missing disk can be on a tmpfs too.
        let mut used = self.record.histories.values().filter_map(|history| history.latest_location());
        is_tmpfs && Location::of_path(path).is_some_and(|now| used.any(|last| last.has_same_source(&now)))
    }

    /// Returns the directories that lead to a copy which they have left.
    fn returned(&self) -> BTreeMap<PathBuf, Returned> {
        let moved = self.record.histories.iter().filter(|(_, history)| history.has_moved());
        let returned = moved.filter_map(|(sub, history)| {
            let copy = self.current_copy(sub)?;
            let latest = history.later_than(&copy)?.clone();
            Some((sub.clone(), Returned { copy, latest }))
        });
        returned.collect()
    }

    fn set_latest(&mut self, sub: &Path) {
        if let Some(copy) = self.current_copy(sub) {
            self.record.histories.entry(sub.to_owned()).or_default().set_latest(copy);
        }
    }

    /// Returns where the path leads, if that directory's generation is behind the record's.
    fn outdated(&self) -> Option<Location> {
        let current = Opened::at(&self.record.path, Path::new("")).filter(|_| self.record.generation > 0)?;

        let is_behind = match generation::read(&current.file).ok()? {
            Some(generation) => generation < self.record.generation,
            // A tool may have copied the files without their attributes. A clone from before the first count has the
            // same inode.
            None => self.is_latest(Path::new("")),
        };
        Location::of(&current.file).ok().filter(|_| is_behind)
    }

    /// Makes all other copies of the volume outdated. A volume that cannot count is used without this protection.
    fn advance_generation(&mut self) {
        let Some(current) = Opened::at(&self.record.path, Path::new("")) else { return };

        match generation::advance(&current.file, self.record.generation) {
            Ok(generation) => self.record.generation = generation,
            Err(error) => {
                tracing::debug!(path = %self.record.path.display(), %error, "cannot count the uses of a volume");
                self.record.generation = generation::read(&current.file).ok().flatten().unwrap_or(0);
            }
        }
    }

    /// Records that the path leads to the latest copy, because the node has just put that there.
    pub(super) fn renew(&mut self) -> Result<(), InUseError> {
        self.record.histories.clear();
        self.set_latest(Path::new(""));
        self.advance_generation();
        self.save()
    }

    /// Drops the histories of deleted directories, as a `subPathExpr` can name a new one for each pod.
    fn forget_deleted_histories(&mut self) {
        let is_missing = |sub: &Path| {
            let found = self.record.path.join(sub).symlink_metadata();
            found.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        };
        // Unless the directory above it is in place, it may be on a disk that is not mounted.
        let is_deleted = |sub: &Path| {
            is_missing(sub)
                && sub.ancestors().find(|above| !is_missing(above)).is_some_and(|above| self.is_latest(above))
        };

        let unused = self.record.histories.keys().filter(|sub| !self.record.directories.contains_key(*sub));
        let deleted: Vec<_> = unused.filter(|sub| is_deleted(sub)).cloned().collect();
        for sub in deleted {
            self.record.histories.remove(&sub);
        }
    }

    fn pin_path(&self, sub: &Path) -> PathBuf {
        self.pins.join(file_name(sub))
    }

    fn pinned(&self, sub: &Path, directory: &Directory) -> Option<Opened> {
        Opened::at(&self.pin_path(sub), Path::new(""))
            .filter(|pin| Inode::of(&pin.metadata) == directory.inode)
    }

    fn pin(&self, sub: &Path, source: &File) -> io::Result<Directory> {
        let target = self.pin_path(sub);
        teardown::remove_tree(&target)?;
        fs::create_dir(&target)?;

        mount(Some(&location::path_of(source)), &target, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
        // A disk that is mounted on the volume's directory must not cover the pin as well.
        layout::set_propagation(&target, MsFlags::MS_PRIVATE)?;
        Directory::new(source, Location::of(source)?)
    }

    /// Compares each recorded directory with its path. Then removes the pods whose UIDs satisfy `has_stopped`, and
    /// forgets the directories that are neither used nor replaced.
    pub(super) fn compare(&mut self, has_stopped: impl Fn(&str) -> bool) -> Vec<VolumeConflict> {
        let mut conflicts = Vec::new();
        // The devices of the directories that are in place. A directory sorts before those below it.
        let mut in_place: BTreeMap<PathBuf, u64> = BTreeMap::new();
        self.replaced.clear();

        let had_pods = self.has_pods();
        let is_partial = self.is_latest(Path::new(""));
        let returned = self.returned();

        for (sub, mut directory) in std::mem::take(&mut self.record.directories) {
            let pinned = self.pinned(&sub, &directory);
            let current = Opened::at(&self.record.path, &sub);
            directory.pods.retain(|uid, _| !has_stopped(uid));

            if directory.matches(metadata(pinned.as_ref()), metadata(current.as_ref())) {
                in_place.extend(current.map(|current| (sub.clone(), current.metadata.dev())));
                directory.is_ambiguous = false;
                if !directory.pods.is_empty() {
                    self.record.directories.insert(sub, directory);
                }
                continue;
            }

            if let Some(location) = pinned.as_ref().and_then(|pin| Location::of(&pin.file).ok()) {
                directory.location = location;
            }

            if is_renamed(&in_place, &sub, &[pinned.as_ref(), current.as_ref()]) {
                continue;
            }

            // Without a pin, a directory is known to be gone only if the path leads to where it was.
            let is_gone = directory.location.is_deleted()
                || pinned.is_none()
                    && Location::of_path(&self.record.path.join(&sub)).as_ref() == Some(&directory.location);
            if is_gone && current.as_ref().is_none_or(Opened::is_empty) {
                // A copy may still arrive while the pods write to their open files.
                if !directory.pods.is_empty() {
                    self.record.directories.insert(sub, directory);
                }
                continue;
            }

            directory.is_ambiguous |= directory.resembles(metadata(current.as_ref()));
            if !self.replaced.iter().any(|above| sub.starts_with(above)) {
                conflicts.push(VolumeConflict::of(&Replaced {
                    volume: &self.record.path,
                    sub: &sub,
                    directory: &directory,
                    pin: pinned.map(|_| self.pin_path(&sub)).as_deref(),
                    current: current.and_then(|current| Location::of(&current.file).ok()),
                    has_returned: sub.ancestors().any(|above| returned.contains_key(above)),
                    is_partial,
                }));
            }
            self.replaced.insert(sub.clone());
            self.record.directories.insert(sub, directory);
        }

        for (sub, Returned { copy, latest }) in returned {
            if conflicts.iter().any(|conflict| sub.starts_with(&conflict.sub)) {
                continue;
            }

            let current = Opened::at(&self.record.path, &sub);
            if latest.has_same_source(&copy.location) && is_renamed(&in_place, &sub, &[current.as_ref()]) {
                self.set_latest(&sub);
            } else {
                conflicts.push(VolumeConflict::returned(&self.record.path, &sub, &copy.location, &latest));
            }
        }
        self.forget_deleted_histories();

        if conflicts.is_empty() {
            conflicts
                .extend(self.outdated().map(|current| VolumeConflict::outdated(&self.record.path, &current)));
        }
        // A copy that was taken while the pods ran lacks their last writes.
        if conflicts.is_empty() && had_pods && !self.has_pods() {
            self.advance_generation();
        }

        // The earlier record gives the same result, so a full disk need not stop the caller.
        if let Err(error) = self.save() {
            let path = self.record.path.display();
            tracing::warn!(%path, error = %ErrorChain(&error), "cannot update the record of a volume");
        }
        conflicts
    }

    /// Records that `pod` uses what `sub` leads to. For a file, that is its directory, as editors replace files.
    pub(super) fn add(&mut self, sub: &Path, pod: &PodName) -> Result<(), InUseError> {
        let sub = normalize(sub);
        let found = sub.ancestors().find_map(|sub| Some((sub, Opened::at(&self.record.path, sub)?)));
        let Some((sub, current)) = found else { return Ok(()) };

        // Only the operator chooses between two copies, also for a container that is already running.
        let returned = self.returned();
        let is_outdated = self.outdated().is_some();
        for directory in sub.ancestors() {
            let mut disputed = self.replaced.iter().chain(returned.keys());
            if !disputed.any(|other| other.starts_with(directory) || directory.starts_with(other)) {
                self.set_latest(directory);
            }
        }

        let is_disputed = !self.replaced.is_empty() || !returned.is_empty() || is_outdated;
        if !is_disputed && !self.is_used_by(&pod.uid) {
            self.advance_generation();
        }

        let known = self.record.directories.remove(sub);
        let known = known.filter(|known| self.replaced.contains(sub) || !known.location.is_deleted());
        let mut directory = match known {
            Some(known) if self.replaced.contains(sub) || self.pinned(sub, &known).is_some() => known,
            known => {
                let pods = known.map(|known| known.pods).unwrap_or_default();
                Directory { pods, ..self.pin(sub, &current.file)? }
            }
        };

        directory.pods.insert(pod.uid.clone(), pod.name.clone());
        self.record.directories.insert(sub.to_owned(), directory);
        self.save()
    }

    /// Records that `pod` uses `mounted`, which is not part of what the volume's path leads to.
    pub(super) fn add_replaced(&mut self, mut mounted: Directory, pod: &PodName) -> Result<(), InUseError> {
        let current = Opened::at(&self.record.path, Path::new(""));
        mounted.is_ambiguous = mounted.resembles(metadata(current.as_ref()));
        if let Some(known) = self.record.directories.remove(Path::new("")) {
            mounted.pods = known.pods;
        }

        mounted.pods.insert(pod.uid.clone(), pod.name.clone());
        self.record.directories.insert(PathBuf::new(), mounted);
        self.save()
    }

    /// Takes over the record of the volume's earlier path.
    pub(super) fn take_over(&mut self, mut earlier: Self) -> Result<(), InUseError> {
        self.record.directories.append(&mut earlier.record.directories);
        self.record.generation = self.record.generation.max(earlier.record.generation);
        self.record.persistent_volumes.append(&mut earlier.record.persistent_volumes);
        for (sub, history) in std::mem::take(&mut earlier.record.histories) {
            self.record.histories.entry(sub).or_insert(history);
        }

        self.save()?;
        earlier.forget()
    }

    /// Returns whether the volume's path leads nowhere, no pod runs on it, and the node can reach no other copy.
    pub(super) fn is_lost(&self) -> bool {
        let is_gone = |(sub, directory): (&PathBuf, &Directory)| {
            directory.pods.is_empty() && self.pinned(sub, directory).is_none()
        };
        self.record.path.try_exists().is_ok_and(|exists| !exists)
            && self.record.directories.iter().all(is_gone)
    }

    pub(super) fn persistent_volumes(&mut self) -> &mut BTreeMap<String, String> {
        &mut self.record.persistent_volumes
    }

    pub(super) fn has_pods(&self) -> bool {
        self.record.directories.values().any(|directory| !directory.pods.is_empty())
    }

    pub(super) fn forget_directories(&mut self) -> Result<(), InUseError> {
        self.record.directories.clear();
        self.save()
    }

    pub(super) fn forget(&mut self) -> Result<(), InUseError> {
        self.record.histories.clear();
        self.forget_directories()
    }

    pub(super) fn unpin(&self) -> io::Result<()> {
        self.record.directories.keys().try_for_each(|sub| teardown::remove_tree(&self.pin_path(sub)))
    }

    /// Chooses the copy at the path, and returns the locations of the other copy's directories.
    pub(super) fn accept(&mut self) -> Result<Vec<String>, InUseError> {
        let directories = self.record.directories.extract_if(.., |sub, _| self.replaced.contains(sub));
        let directories: Vec<_> = directories.map(|(_, directory)| directory).collect();

        let pods: BTreeSet<_> =
            directories.iter().flat_map(|directory| directory.pods.values().cloned()).collect();
        if !pods.is_empty() {
            return Err(InUseError::StillInUse { pods: Vec::from_iter(pods).join(", ") });
        }

        let mut others: Vec<_> = directories.into_iter().map(|directory| directory.location).collect();
        let mut listed = self.replaced.clone();
        for (sub, Returned { latest, .. }) in self.returned() {
            if !sub.ancestors().any(|above| listed.contains(above)) && !others.contains(&latest) {
                others.push(latest);
            }
            listed.insert(sub);
        }

        for sub in Vec::from_iter(self.record.histories.keys().chain(&self.replaced).cloned()) {
            self.set_latest(&sub);
        }
        self.advance_generation();
        self.save()?;
        Ok(others.iter().filter(|location| !location.is_deleted()).map(ToString::to_string).collect())
    }

    /// Writes or removes the record, and then removes the pins that it does not need.
    fn save(&self) -> Result<(), InUseError> {
        if !self.record.directories.is_empty() || !self.record.histories.is_empty() {
            self.file.parent().map_or(Ok(()), |records| orlop_durable::create_dir_all(records, 0o700))?;
            self.record.write_file(&self.file)?;
        } else if self.file.try_exists()? {
            fs::remove_file(&self.file)?;
            orlop_durable::sync_parent(&self.file)?;
        }

        let needed: BTreeSet<_> = self.record.directories.keys().map(|sub| self.pin_path(sub)).collect();
        for pin in fs::read_dir(&self.pins)? {
            let pin = pin?.path();
            if !needed.contains(&pin) {
                teardown::remove_tree(&pin)?;
            }
        }
        Ok(())
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        // This fails while there are pins. Otherwise, a node that was reset keeps no run directory.
        for directory in self.pins.ancestors().take(3).take_while(|it| it.starts_with(&self.created)) {
            let _ = fs::remove_dir(directory);
        }
    }
}
