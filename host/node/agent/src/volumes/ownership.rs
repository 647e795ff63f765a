//! Applies `fsGroup` to a volume that already has files.

use super::claim::is_device;
use super::kind::Context;
use crate::events::{Recorder, Severity, Subject};
use crate::pod::model::spec_of;
use crate::registry::Registry;
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use orlop_client::Cache;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use std::sync::Arc;

/// The maximum directory depth. Each level takes two file descriptors.
const MAX_DEPTH: usize = 256;

pub(super) struct Group {
    gid: u32,
    trusts_root: bool,
    volume: String,
    recorder: Recorder,
    pod: Subject,
    registry: Arc<Registry>,
    pods: Cache,
}

impl Group {
    /// Returns `None` if the volume's ownership must not change.
    pub(super) fn of(cx: &Context<'_>) -> Option<Self> {
        let gid = cx.fs_group().filter(|_| !cx.is_read_only() && !is_device(cx))?;
        let policy = spec_of(cx.pod).security_context.as_ref()?.fs_group_change_policy.as_deref();
        Some(Self {
            gid,
            trusts_root: policy == Some("OnRootMismatch"),
            volume: cx.name.to_owned(),
            recorder: cx.set.recorder.clone(),
            pod: Subject::pod(cx.pod, cx.uid, None),
            registry: cx.set.registry.clone(),
            pods: cx.set.pods.clone(),
        })
    }

    /// Changes the ownership of the volume at `path`, unless one of the pods with the UIDs `other_users` still runs. Blocks.
    ///
    /// # Errors
    /// If the group must change and only terminating pods are in the way, so that the setup is tried again.
    pub(super) fn apply(&self, path: &Path, mut other_users: Vec<String>) -> io::Result<()> {
        other_users.retain(|uid| self.registry.get(uid).is_none_or(|pod| !pod.published().is_finished));
        if other_users.is_empty() {
            return self.change(path);
        }

        let actual = fs::metadata(path)?.gid();
        if actual == self.gid {
            return Ok(());
        }
        if self.are_terminating(&other_users) {
            let message = format!(
                "waiting for a terminating pod to stop before the group changes from {actual} to {}",
                self.gid
            );
            return Err(io::Error::new(io::ErrorKind::ResourceBusy, message));
        }

        let message = format!(
            "Another pod uses volume {:?}, so it keeps group {actual} instead of fsGroup {}",
            self.volume, self.gid
        );
        self.recorder.record(self.pod.clone(), Severity::Warning, "AlreadyMountedVolume", message);
        Ok(())
    }

    /// The API cache has a pod's deletion before it has the replacement. The pod's worker may learn of it later.
    fn are_terminating(&self, uids: &[String]) -> bool {
        let is_synced = self.pods.resource_version() != 0;
        let pods = self.pods.list();
        is_synced && pods.iter().all(|pod| pod.is_being_deleted() || uids.iter().all(|uid| uid != pod.uid()))
    }

    /// Files that cannot be changed are reported in an Event.
    fn change(&self, path: &Path) -> io::Result<()> {
        let meta = fs::metadata(path)?;
        if self.trusts_root && meta.gid() == self.gid && meta.mode() & 0o2770 == 0o2770 {
            return Ok(());
        }

        if let Err(error) = share(&File::open(path)?, self.gid, MAX_DEPTH) {
            let message =
                format!("fsGroup was not applied to all files of volume {:?}: {error}", self.volume);
            self.recorder.record(self.pod.clone(), Severity::Warning, "FailedFSGroup", message);
        }
        Ok(())
    }
}

fn path_of(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

/// Changes the group of everything below `file`, and of `file` itself last. Other pods may be modifying the volume, so
/// each file is changed through a descriptor and symlinks are never followed. Returns the first error after trying all.
fn share(file: &File, gid: u32, depth: usize) -> io::Result<()> {
    let meta = file.metadata()?;
    if meta.is_symlink() {
        return Ok(());
    }
    let below = if meta.is_dir() { share_entries(file, gid, depth) } else { Ok(()) };

    let mode = meta.mode() | if meta.is_dir() { 0o2770 } else { 0o660 };
    if meta.gid() != gid || meta.mode() != mode {
        chown(path_of(file), None, Some(gid))?;
        fs::set_permissions(path_of(file), Permissions::from_mode(mode))?;
    }
    below
}

fn share_entries(directory: &File, gid: u32, depth: usize) -> io::Result<()> {
    let too_deep = || io::Error::other(format!("it has more than {MAX_DEPTH} levels of directories"));
    let depth = depth.checked_sub(1).ok_or_else(too_deep)?;
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_NO_XDEV);

    let mut result = Ok(());
    for entry in fs::read_dir(path_of(directory))? {
        let changed = match openat2(directory, entry?.file_name().as_os_str(), how) {
            Ok(file) => share(&file.into(), gid, depth),
            // It was removed, or it is a mount point and so not part of the volume.
            Err(Errno::ENOENT | Errno::EXDEV) => Ok(()),
            Err(error) => Err(error.into()),
        };
        if changed.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ReadOnlyFilesystem) {
            return changed;
        }
        result = result.and(changed);
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::OpenOptionsExt;

    #[test]
    fn the_group_is_applied_to_the_whole_volume_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let at = |path: &str| dir.path().join(path);
        fs::create_dir_all(at("volume/a")).unwrap();
        for file in ["volume/a/f", "outside"] {
            File::options().write(true).create_new(true).mode(0o400).open(at(file)).unwrap();
        }
        std::os::unix::fs::symlink(dir.path(), at("volume/link")).unwrap();
        let has = |path| fs::metadata(at(path)).map(|meta| (meta.gid(), meta.mode() & 0o2770)).unwrap();
        let volume = File::open(at("volume")).unwrap();
        assert!(share(&volume, 7, 1).is_err() && has("volume").0 == 7, "an error does not stop the rest");
        share(&volume, 7, 2).unwrap();
        assert_eq!(["volume", "volume/a/f", "outside"].map(has), [(7, 0o2770), (7, 0o660), (0, 0o400)]);
    }
}
