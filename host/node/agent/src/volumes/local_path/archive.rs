//! Exports and restores the files of a volume that is a directory on this node, as a zstd-compressed tar archive. These functions block.
//!
//! GNU tar extracts it, with its owners, hard links, holes and extended attributes.

use super::freezer::Writers;
use super::{directory, disk, expected, export, foreign, kept, own_path};
use crate::config::NodeConfig;
use crate::eviction::expendable;
use crate::registry::Registry;
use crate::volumes::in_use::InUseError;
use orlop_apimachinery::Object;
use orlop_apimachinery::local_path::{PersistentVolume, RESTORING_ON};
use orlop_client::transfer::{MAX_FREEZE_SECONDS, VolumeContents, VolumeReport};
use orlop_container::{Runtime, mount_table};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// How much of tar's error output is kept.
const MAX_MESSAGE_BYTES: u64 = 1024;

/// Why a volume cannot be exported or restored. The operator must act.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ArchiveError {
    #[error("the volume is not a directory on this node")]
    Foreign,
    #[error("invalid PersistentVolume")]
    Decode(#[from] serde_json::Error),
    #[error("{} contains the node's data directory", .0.display())]
    ContainsNode(PathBuf),
    #[error("a link on this node leads the PersistentVolume {0} to the same files; choose another node")]
    Alias(String),
    #[error("its data is missing or outdated on this node")]
    Lost,
    #[error("{0}")]
    Unreliable(String),
    #[error("{} is a mount point, so its files cannot be moved aside; move them elsewhere first", .0.display())]
    MountPoint(PathBuf),
    #[error("{} is on another disk than the volume; delete the PVC, and run the command again", .0.display())]
    OtherDisk(PathBuf),
    #[error("the pod {0} uses the volume; stop it first, for example by scaling its workload to 0")]
    InUse(String),
    #[error("the volume contains files; add --replace to move them aside")]
    NotEmpty,
    #[error("another volume is being restored on this node; try again afterwards")]
    Busy,
    #[error("cannot run tar; install GNU tar on the node")]
    Start(#[source] io::Error),
    #[error("{0}")]
    Tar(String),
    #[error(transparent)]
    Copies(#[from] InUseError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Extracts an archive into a directory.
pub(super) fn extract(directory: &Path, input: impl Read) -> Result<(), ArchiveError> {
    let mut command = Command::new("tar");
    // With --ignore-zeros, tar reads to the end, where the checksum is.
    command.args(["--extract", "--file=-", "--ignore-zeros", "--warning=no-timestamp"]);
    command.args(["--numeric-owner", "--same-owner", "--same-permissions", "--xattrs", "--xattrs-include=*"]);
    command.arg("--directory").arg(directory).env_remove("TAR_OPTIONS").env("LC_ALL", "C");
    let child = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn();
    let mut child = child.map_err(ArchiveError::Start)?;
    let pipes = child.stdin.take().zip(child.stderr.take());
    let (stdin, mut stderr) = pipes.ok_or(io::Error::from(io::ErrorKind::BrokenPipe))?;

    let mut message = Vec::new();
    let copied = std::thread::scope(|scope| {
        scope.spawn(|| {
            stderr.by_ref().take(MAX_MESSAGE_BYTES).read_to_end(&mut message)?;
            io::copy(&mut stderr, &mut io::sink())
        });
        zstd::stream::copy_decode(input, stdin).inspect_err(|_| drop(child.kill()))
    });

    let status = child.wait()?;
    match (String::from_utf8_lossy(&message).trim(), copied) {
        ("", Ok(())) if status.success() => Ok(()),
        (warnings, Ok(())) if status.success() => {
            tracing::warn!(warnings, "a volume was restored without some of its metadata");
            Ok(())
        }
        ("", Ok(())) => Err(ArchiveError::Tar(format!("tar failed: {status}"))),
        ("", Err(error)) => Err(error.into()),
        (message, _) => Err(ArchiveError::Tar(message.to_owned())),
    }
}

/// The directory of a volume on this node.
struct Target {
    /// The path by which pods and records know it.
    path: PathBuf,
    /// That path without its links, if Orlop has not provisioned the volume.
    foreign: Option<PathBuf>,
}

impl Target {
    /// Fails unless the directory's disk is mounted. An empty mount point, or an old copy below it, would replace the good
    /// backups.
    fn of(config: &NodeConfig, object: &Object) -> Result<Self, ArchiveError> {
        let volume = PersistentVolume::of(object)?;
        let is_arriving = volume.annotation(RESTORING_ON) == Some(&config.node_name);
        let own = match volume.provisioned_on() {
            Some(node) if node != config.node_name && is_arriving => {
                Some(config.local_path_dir.join(volume.name()))
            }
            Some(node) if node != config.node_name => return Err(ArchiveError::Foreign),
            _ => own_path(config, object),
        };

        if let Some(path) = own {
            disk::ensure_mounted(config, &path)?;
            kept::recover(config, &path, volume.uid())?;
            return Ok(Self { path, foreign: None });
        }

        let path = PathBuf::from(volume.directory().ok_or(ArchiveError::Foreign)?);
        disk::ensure_mounted(config, &path)?;
        let resolved = foreign::resolve(&path)?;
        if config.root_dir.starts_with(&resolved) {
            return Err(ArchiveError::ContainsNode(path));
        }
        Ok(Self { path, foreign: Some(resolved) })
    }

    fn directory(&self) -> &Path {
        self.foreign.as_deref().unwrap_or(&self.path)
    }
}

/// Moves the data of volumes to and from this node.
pub(crate) struct Archiver<'a> {
    pub(crate) config: &'a NodeConfig,
    pub(crate) pods: &'a Registry,
    pub(crate) runtime: &'a dyn Runtime,
}

/// Only one volume is restored at a time, because they share the name of the staging directory.
fn take_turn() -> Result<impl Drop, ArchiveError> {
    static STAGING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    STAGING.try_lock_for(Duration::from_secs(5)).ok_or(ArchiveError::Busy)
}

impl Archiver<'_> {
    /// Returns what the node has at the volume's path.
    pub(crate) fn inspect(&self, volume: &Object) -> Result<VolumeContents, ArchiveError> {
        self.contents(&Target::of(self.config, volume)?, volume)
    }

    fn contents(&self, target: &Target, volume: &Object) -> Result<VolumeContents, ArchiveError> {
        if target.foreign.is_none() && kept::is_superseded(&target.path) {
            return Ok(VolumeContents::Lost);
        }
        if expected::node_with_data(self.config, volume, &target.path)?.is_some() {
            return Ok(VolumeContents::Lost);
        }
        Ok(expected::contents(self.config, &PersistentVolume::of(volume)?, &target.path)?)
    }

    /// Fails if a link on this node leads the path of one of the `others` to the volume's files, or the other way round.
    /// The client compares the paths themselves.
    pub(crate) fn ensure_no_alias(
        &self,
        volume: &Object,
        others: &[PersistentVolume],
    ) -> Result<(), ArchiveError> {
        let target = Target::of(self.config, volume)?;
        let Some(own) = &target.foreign else { return Ok(()) };
        let overlap = |one: &Path, other: &Path| one.starts_with(other) || other.starts_with(one);

        for other in
            others.iter().filter(|other| other.name() != volume.name() && other.provisioned_on().is_none())
        {
            if let Some(path) = other.directory().map(Path::new)
                && !overlap(path, &target.path)
                && overlap(&crate::fstab::resolve(path), own)
            {
                return Err(ArchiveError::Alias(other.name().to_owned()));
            }
        }
        Ok(())
    }

    /// Marks the directory of a volume that Orlop has not provisioned, and that has moved away, as outdated. Returns
    /// `false` for other volumes.
    pub(crate) fn leave(&self, object: &Object) -> Result<bool, ArchiveError> {
        let volume = PersistentVolume::of(object)?;
        if volume.provisioned_on().is_some() || expected::other_node(self.config, &volume).is_none() {
            return Ok(false);
        }

        expected::mark_moved(Target::of(self.config, object)?.directory(), &volume)?;
        Ok(true)
    }

    /// Exports a volume that pods may be using.
    pub(crate) fn back_up(
        &self,
        volume: &Object,
        freeze_seconds: u32,
        output: impl Write,
    ) -> Result<VolumeReport, ArchiveError> {
        let Self { config, pods, runtime } = *self;
        let target = Target::of(config, volume)?;
        config.volumes_in_use.check(&target.path)?;
        if self.contents(&target, volume)? == VolumeContents::Lost {
            return Err(ArchiveError::Lost);
        }

        let writers = Writers::of(&target.path, config, pods, runtime);
        let limit = Duration::from_secs(freeze_seconds.min(MAX_FREEZE_SECONDS).into());
        let directory = target.directory();
        let make_room = |bytes| {
            // Without the room, the report says that there is no snapshot.
            let _ = expendable::make_room(config, directory.parent().unwrap_or(directory), bytes);
        };
        let report = export::run(directory, &writers, limit, &config.eviction, make_room, output)?;

        // It may have been replaced while the export waited for its turn.
        config.volumes_in_use.check(&target.path)?;
        Ok(report)
    }

    /// Exports a volume that no pod uses, and fails unless the copy is exact.
    pub(crate) fn move_out(&self, volume: &Object, output: impl Write) -> Result<(), ArchiveError> {
        let path = Target::of(self.config, volume)?.path;
        ensure_unused(&path, self.pods)?;

        // Without time for a freeze, no snapshot is taken, which would need as much free space as the volume.
        let report = self.back_up(volume, 0, output)?;
        report.warning.map_or(Ok(()), |warning| Err(ArchiveError::Unreliable(warning)))?;
        ensure_unused(&path, self.pods)
    }

    /// Returns whether the volume has files that must be moved aside.
    fn check(&self, target: &Target, replace: bool) -> Result<bool, ArchiveError> {
        let has_files = check_target(target, self.pods, replace)?;
        self.config.volumes_in_use.check_unless_lost(&target.path)?;
        Ok(has_files)
    }

    /// Restores a volume completely or not at all. Returns where its previous files are, if it had any.
    pub(crate) fn restore(
        &self,
        volume: &Object,
        replace: bool,
        input: impl Read,
    ) -> Result<Option<PathBuf>, ArchiveError> {
        let _turn = take_turn()?;
        let target = Target::of(self.config, volume)?;
        if let Some(directory) = &target.foreign {
            let aside = foreign::restore(directory, input, || self.check(&target, replace))?;
            self.config.volumes_in_use.renew(&target.path, volume.name(), volume.uid())?;
            return Ok(aside);
        }

        self.check(&target, replace)?;
        let staging = target.path.with_file_name(".restoring");
        directory::create_staging(&staging, directory::limit(volume))?;
        let work = || {
            // The files may exceed the limit, if it was not enforced before or they are now laid out differently.
            orlop_quota::set_limit(&staging, None)?;
            extract(&staging, input)?;
            nix::unistd::syncfs(File::open(&staging)?).map_err(io::Error::from)?;

            let aside = make_room(&target.path, self.check(&target, replace)?)?;
            orlop_durable::rename(&staging, &target.path)?;
            self.adopt(&target.path, volume)?;
            Ok(aside)
        };
        work().inspect_err(|_| drop(directory::remove(&staging)))
    }

    /// Makes the directory `kept` that of a volume. Returns where the volume's previous files are, if it had any.
    pub(crate) fn undelete(
        &self,
        volume: &Object,
        kept: &Path,
        replace: bool,
    ) -> Result<Option<PathBuf>, ArchiveError> {
        let _turn = take_turn()?;
        let had_directory = kept.try_exists()?;
        let target = Target::of(self.config, volume)?;
        if target.foreign.is_some() {
            return Err(ArchiveError::Foreign);
        }

        let mut aside = None;
        if kept == target.path {
            ensure_unused(kept, self.pods)?;
        }
        // Looking up the target brings back the directory of that very volume.
        if kept != target.path && (kept.try_exists()? || !had_directory) {
            let device = |path: &Path| path.parent().unwrap_or(path).metadata().map(|it| it.dev());
            if device(kept)? != device(&target.path)? {
                return Err(ArchiveError::OtherDisk(kept.to_owned()));
            }

            ensure_unused(kept, self.pods)?;
            aside = make_room(&target.path, self.check(&target, replace)?)?;
            kept::bring_back(kept, &target.path)?;
            self.config.volumes_in_use.forget(kept)?;
        }

        self.adopt(&target.path, volume)?;
        Ok(aside)
    }

    /// Takes an orphan out of use.
    pub(crate) fn discard(&self, orphan: &Path) -> Result<(), ArchiveError> {
        ensure_unused(orphan, self.pods)?;
        kept::discard(orphan)?;
        Ok(self.config.volumes_in_use.forget(orphan)?)
    }

    fn adopt(&self, path: &Path, volume: &Object) -> Result<(), ArchiveError> {
        orlop_quota::set_limit(path, directory::limit(volume))?;
        kept::Owner::of(volume, false).save(path)?;
        Ok(self.config.volumes_in_use.renew(path, volume.name(), volume.uid())?)
    }
}

fn ensure_unused(path: &Path, pods: &Registry) -> Result<(), ArchiveError> {
    let exists = path.try_exists()?;
    for handle in pods.all() {
        // A pod may wait for a lost directory, but a running container would keep the deleted one.
        let state = handle.published();
        let is_running =
            state.containers.iter().any(|container| matches!(container.current, Some((_, _, true))));
        if !state.is_finished && state.mounted.contains(path) && (exists || is_running) {
            return Err(ArchiveError::InUse(state.pod.metadata.name.clone().unwrap_or_default()));
        }
    }
    Ok(())
}

/// Returns whether the volume has files that must be moved aside.
fn check_target(target: &Target, pods: &Registry, replace: bool) -> Result<bool, ArchiveError> {
    ensure_unused(&target.path, pods)?;

    let path = target.directory();
    if !path.try_exists()? {
        return Ok(false);
    }
    // A mount would move aside with the directory. A volume that is itself a mount point is filled in place.
    if target.foreign.is_none() || mount_table::below(path)? != [path] {
        mount_table::ensure_none_below(path)?;
    }

    let has_files = foreign::has_files(path)?;
    if has_files && !replace { Err(ArchiveError::NotEmpty) } else { Ok(has_files) }
}

/// Frees the name of a volume's directory. Returns where its files are, if it has any entries.
pub(super) fn make_room(path: &Path, has_files: bool) -> io::Result<Option<PathBuf>> {
    // Btrfs cannot rename over a subvolume.
    if !has_files && (!path.try_exists()? || fs::remove_dir(path).is_ok()) {
        return Ok(None);
    }

    let until = jiff::Timestamp::now().strftime("until-%Y%m%dT%H%M%S%.3fZ").to_string();
    let aside = path.with_added_extension(until);
    orlop_durable::rename(path, &aside)?;
    Ok(Some(aside))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pod::handle::Handle;
    use crate::volumes::mounted::{Access, Mounted, Place};
    use std::sync::Arc;

    #[test]
    fn a_lost_directory_is_not_restored_under_a_running_container() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("lost");
        let mut mounted = Mounted::default();
        mounted.places.insert("data".to_owned(), Place { path: path.clone(), access: Access::Writable });

        let handle = Handle::new("uid", false, Arc::default(), false);
        handle.published.send_modify(|state| state.mounted = Arc::new(mounted));
        let pods = Registry::default();
        pods.insert(handle.clone());
        assert!(ensure_unused(&path, &pods).is_ok());

        handle.publish_for_tests("c", "id");
        assert!(matches!(ensure_unused(&path, &pods), Err(ArchiveError::InUse(_))));
    }
}
