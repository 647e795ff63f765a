//! Exports and restores the files of a `local-path` volume, as a zstd-compressed tar archive. These functions block.
//!
//! GNU tar extracts it, with its owners, hard links, holes and extended attributes.

use super::freezer::Writers;
use super::{directory, disk, export, own_path};
use crate::config::NodeConfig;
use crate::registry::Registry;
use crate::volumes::in_use::InUseError;
use orlop_apimachinery::Object;
use orlop_client::transfer::{MAX_FREEZE_SECONDS, VolumeReport};
use orlop_container::{Runtime, mount_table};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// How much of tar's error output is kept.
const MAX_MESSAGE_BYTES: u64 = 1024;

/// Why a volume cannot be exported or restored. The operator must act.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ArchiveError {
    #[error("the volume is not a local-path volume of this node")]
    Foreign,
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

pub(crate) fn export(
    config: &NodeConfig,
    pods: &Registry,
    runtime: &dyn Runtime,
    volume: &Object,
    freeze_seconds: u32,
    output: impl Write,
) -> Result<VolumeReport, ArchiveError> {
    let path = own_path(config, volume).ok_or(ArchiveError::Foreign)?;
    // An empty mount point, or an old copy below it, would replace the good backups.
    disk::ensure_mounted(config, &path)?;
    config.volumes_in_use.check(&path)?;

    let writers = Writers::of(&path, config, pods, runtime);
    let limit = Duration::from_secs(freeze_seconds.min(MAX_FREEZE_SECONDS).into());
    let report = export::run(&path, &writers, limit, &config.eviction, output)?;

    // It may have been replaced while the export waited for its turn.
    config.volumes_in_use.check(&path)?;
    Ok(report)
}

/// Returns whether the volume has files that must be moved aside.
fn check_target(path: &Path, pods: &Registry, replace: bool) -> Result<bool, ArchiveError> {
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
    if !exists {
        return Ok(false);
    }

    // A mount would move aside with the directory.
    mount_table::ensure_none_below(path)?;

    let has_files = fs::read_dir(path)?.next().is_some();
    if has_files && !replace { Err(ArchiveError::NotEmpty) } else { Ok(has_files) }
}

/// Restores a volume completely or not at all. Returns where its previous files are, if it had any.
pub(crate) fn restore(
    config: &NodeConfig,
    pods: &Registry,
    volume: &Object,
    replace: bool,
    input: impl Read,
) -> Result<Option<PathBuf>, ArchiveError> {
    static STAGING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let _guard = STAGING.try_lock_for(Duration::from_secs(5)).ok_or(ArchiveError::Busy)?;
    let path = own_path(config, volume).ok_or(ArchiveError::Foreign)?;
    disk::ensure_mounted(config, &path)?;
    check_target(&path, pods, replace)?;
    config.volumes_in_use.check_unless_lost(&path)?;
    let (staging, limit) = (path.with_file_name(".restoring"), directory::limit(volume));
    directory::create_staging(&staging, limit)?;
    let work = || {
        // The files may exceed the limit, if it was not enforced before or they are now laid out differently.
        orlop_quota::set_limit(&staging, None)?;
        extract(&staging, input)?;
        nix::unistd::syncfs(File::open(&staging)?).map_err(io::Error::from)?;
        config.volumes_in_use.check_unless_lost(&path)?;
        let until = jiff::Timestamp::now().strftime("until-%Y%m%dT%H%M%S%.3fZ").to_string();
        let aside = check_target(&path, pods, replace)?.then(|| path.with_added_extension(until));
        match &aside {
            Some(aside) => orlop_durable::rename(&path, aside)?,
            // Btrfs cannot rename over a subvolume.
            None if path.try_exists()? => fs::remove_dir(&path)?,
            None => {}
        }
        orlop_durable::rename(&staging, &path)?;
        orlop_quota::set_limit(&path, limit)?;
        Ok(aside)
    };
    work().inspect_err(|_| drop(directory::remove(&staging)))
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
        assert!(matches!(check_target(&path, &pods, false), Ok(false)));

        handle.publish_for_tests("c", "id");
        assert!(matches!(check_target(&path, &pods, false), Err(ArchiveError::InUse(_))));
    }
}
