//! Applies `fsGroup` to a volume that already has files.

use super::claim::is_device;
use super::kind::Context;
use crate::pod::model::spec_of;
use nix::fcntl::OFlag;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::Path;

/// The maximum directory depth. Each level takes two file descriptors.
const MAX_DEPTH: usize = 256;

pub(super) struct Group {
    gid: u32,
    trusts_root: bool,
}

impl Group {
    /// Returns `None` if the volume's ownership must not change.
    pub(super) fn of(cx: &Context<'_>) -> Option<Self> {
        let gid = cx.fs_group().filter(|_| !cx.is_read_only() && !is_device(cx))?;
        let policy = spec_of(cx.pod).security_context.as_ref()?.fs_group_change_policy.as_deref();
        Some(Self { gid, trusts_root: policy == Some("OnRootMismatch") })
    }

    /// Changes the ownership of the volume at `path`. Blocks.
    pub(super) fn apply(&self, path: &Path) -> io::Result<()> {
        let meta = fs::metadata(path)?;
        if self.trusts_root && meta.gid() == self.gid && meta.mode() & 0o2770 == 0o2770 {
            return Ok(());
        }
        share(&path.canonicalize()?, self.gid, MAX_DEPTH)
    }
}

/// Changes the group of everything below `path`, and of `path` itself last. Other pods may be modifying the volume, so
/// each file is changed through a descriptor and symlinks are never followed.
fn share(path: &Path, gid: u32, depth: usize) -> io::Result<()> {
    let flags = OFlag::O_PATH | OFlag::O_NOFOLLOW;
    let file = match File::options().read(true).custom_flags(flags.bits()).open(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    let (meta, held) = (file.metadata()?, format!("/proc/self/fd/{}", file.as_raw_fd()));
    if meta.is_symlink() {
        return Ok(());
    }
    if meta.is_dir() {
        let too_deep = || {
            io::Error::other(format!(
                "fsGroup cannot be applied to more than {MAX_DEPTH} levels of directories"
            ))
        };
        let depth = depth.checked_sub(1).ok_or_else(too_deep)?;
        fs::read_dir(&held)?.try_for_each(|entry| share(&entry?.path(), gid, depth))?;
    }
    chown(&held, None, Some(gid))?;
    fs::set_permissions(
        &held,
        Permissions::from_mode(meta.mode() | if meta.is_dir() { 0o2770 } else { 0o660 }),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert!(
            share(&at("volume"), 7, 1).is_err() && has("volume").0 == 0,
            "a partial result is not mistaken for a complete one"
        );
        share(&at("volume"), 7, 2).unwrap();
        assert_eq!(["volume", "volume/a/f", "outside"].map(has), [(7, 0o2770), (7, 0o660), (0, 0o400)]);
    }
}
