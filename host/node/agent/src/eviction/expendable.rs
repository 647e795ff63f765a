//! Gives up the space of deleted volumes and of a master's own backups, before a disk comes under pressure.

use super::filesystem::Filesystem;
use super::thresholds::Eviction;
use crate::config::NodeConfig;
use crate::events::{Recorder, Severity, Subject};
use crate::host_facts;
use crate::volumes::local_path::kept;
use jiff::Timestamp;
use orlop_container::usage::measure;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

const PERIOD: Duration = Duration::from_secs(2);
/// A disk of volumes that hangs must not hold up the evictions for another disk for ever.
const TURN_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs until it is dropped.
pub(super) async fn run(config: &Arc<NodeConfig>, recorder: &Recorder) {
    let mut reported = None;
    loop {
        let failure = reclaim(config, recorder).await.err().map(|error| error.to_string());
        if let Some(error) = failure.as_ref().filter(|_| failure != reported) {
            tracing::warn!(error, "cannot erase a deleted volume or an old backup");
        }

        reported = failure;
        orlop_polling::tick(PERIOD).await;
    }
}

/// Erases what has expired, and then the oldest of what is on a disk that is low.
pub(super) async fn reclaim(config: &Arc<NodeConfig>, recorder: &Recorder) -> io::Result<()> {
    let config = config.clone();
    let recorder = recorder.clone();
    let report = move |config: &NodeConfig, path: &Path| {
        let message =
            format!("Erased the deleted volume {} early, because its disk is low on space", path.display());
        recorder.record(Subject::node(&config.node_name), Severity::Warning, "DeletedVolumeErased", message);
    };

    let work = move || reclaim_now(&config, |path| report(&config, path));
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

/// `on_early` is called for each volume that is erased before its time. Blocks.
fn reclaim_now(config: &NodeConfig, on_early: impl Fn(&Path)) -> io::Result<()> {
    // A caller that is about to evict a pod waits for the space that is being freed.
    static TURN: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let _turn = TURN.try_lock_for(TURN_TIMEOUT).ok_or(io::ErrorKind::TimedOut)?;

    let volumes = erase_volumes(config, on_early);
    let backups = config.backup_dir.as_deref().map_or(Ok(()), |it| remove_backups(it, &config.eviction));
    volumes.and(backups)
}

/// Returns the first failure only after every volume was tried.
fn erase_volumes(config: &NodeConfig, on_early: impl Fn(&Path)) -> io::Result<()> {
    let mut result = Ok(());
    for volume in kept::expiring(config)? {
        // The volume's own directory would show its quota instead of the disk.
        let disk = volume.path.parent().unwrap_or(&volume.path);
        if volume.is_due(Timestamp::now()) {
            result = result.and(volume.erase());
        } else if config.eviction.is_nearly_low(disk) {
            result = result.and(volume.erase().inspect(|()| on_early(&volume.path)));
        }
    }
    result
}

/// Erases the oldest deleted volumes on the disk of `directory` until it has `bytes` to spare, if that is possible. Blocks.
pub(crate) fn make_room(config: &NodeConfig, directory: &Path, bytes: u64) -> io::Result<()> {
    let has_room = || config.eviction.spare_bytes(directory) >= bytes;
    if has_room() {
        return Ok(());
    }

    let mut volumes = kept::expiring(config)?;
    let disk = Filesystem::of(directory);
    volumes.retain(|volume| disk.as_ref().is_some_and(|disk| disk.holds(&volume.path)));

    let kept_bytes: u64 = volumes.iter().map(|volume| measure(&volume.path).used_bytes).sum();
    if config.eviction.spare_bytes(directory) + kept_bytes < bytes {
        return Ok(());
    }
    volumes.iter().take_while(|_| !has_room()).try_for_each(kept::Expiring::erase)
}

/// Removes backups only if that keeps the disk above its threshold. Backups are usually too small to help, and a disk
/// that fills up makes it likelier that one is needed.
fn remove_backups(directory: &Path, eviction: &Eviction) -> io::Result<()> {
    // A directory that does not exist is on no disk.
    if !eviction.is_nearly_low(directory) {
        return Ok(());
    }

    let mut backups = list_backups(directory)?;
    let [(available, capacity), _] = host_facts::disk(directory);
    let threshold = eviction.disk_threshold(capacity.cast_unsigned());
    let size: u64 = backups.iter().map(|(_, bytes)| bytes).sum();

    let mut available = available.cast_unsigned();
    if available + size < threshold {
        return Ok(());
    }
    while let Some((oldest, bytes)) = backups.pop()
        && available < threshold + bytes
    {
        tracing::warn!(path = %oldest.display(), "removing a backup, because its disk is low on space");
        fs::remove_file(oldest)?;
        available += bytes;
    }
    Ok(())
}

/// Returns the backups and their sizes on disk, newest first.
fn list_backups(directory: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    let mut backups = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if entry
            .file_name()
            .to_str()
            .is_some_and(|name| name.starts_with("orlop-") && name.ends_with(".tar.zst"))
        {
            backups.push((metadata.mtime(), entry.path(), metadata.blocks() * 512));
        }
    }

    backups.sort();
    Ok(backups.into_iter().rev().map(|(_, path, bytes)| (path, bytes)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::{memory, teardown};

    const MIB: usize = 1 << 20;

    #[test]
    fn deleted_volumes_go_first_and_backups_only_if_that_helps() {
        let root = tempfile::tempdir().unwrap();
        let disk = root.path().join("disk");
        memory::mount_at(&disk, 100 << 20).unwrap();
        let mut config = NodeConfig::new("node", [192, 0, 2, 1].into(), &disk);
        config.backup_dir = Some(disk.join("backups"));

        let now = Timestamp::now();
        let deleted = |hours: i64| {
            let time = (now - jiff::SignedDuration::from_hours(hours)).strftime("%Y%m%dT%H%M%S%.3fZ");
            format!("volumes/pvc-1.deleted-{time}/rows")
        };
        let files =
            [deleted(2), deleted(1), "backups/orlop-a-1.tar.zst".into(), "backups/orlop-a-2.tar.zst".into()];
        for file in files.iter().map(|file| disk.join(file)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, vec![1; 5 * MIB]).unwrap();
        }

        let mut observed = Vec::new();
        for others in [60, 68, 73, 77, 91] {
            fs::write(disk.join("others"), vec![1; others * MIB]).unwrap();
            reclaim_now(&config, |_| {}).unwrap();
            observed.push(files.iter().filter(|file| disk.join(file).exists()).count());
        }

        teardown::remove_tree(&disk).unwrap();
        assert_eq!(observed, [4, 3, 2, 1, 1]);
    }

    #[test]
    fn a_deleted_volume_gives_way_to_a_snapshot_only_if_that_then_fits() {
        let root = tempfile::tempdir().unwrap();
        let disk = root.path().join("disk");
        memory::mount_at(&disk, 100 << 20).unwrap();
        let config = NodeConfig::new("node", [192, 0, 2, 1].into(), &disk);
        let deleted = config.local_path_dir.join("pvc-1.deleted-20270101T000000.000Z");
        fs::create_dir_all(&deleted).unwrap();
        fs::write(deleted.join("rows"), vec![1; 50 * MIB]).unwrap();

        let is_kept = [10, 95, 60].map(|needed| {
            make_room(&config, &disk, needed << 20).unwrap();
            deleted.exists()
        });

        teardown::remove_tree(&disk).unwrap();
        assert_eq!(is_kept, [true, true, false]);
    }
}
