//! `local`: a folder or a block device of the node, which stays when its pod goes.

use super::claim::is_device;
use super::kind::{Access, Context, Kind, Place, Prepared};
use crate::pod::model::spec_of;
use async_trait::async_trait;
use k8s_openapi::api::core::v1::LocalVolumeSource;
use nix::fcntl::OFlag;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

/// Folders in folders whose files get the group of a pod; each takes two descriptors.
const DEEPEST: usize = 256;

#[async_trait]
impl Kind for LocalVolumeSource {
    async fn prepare(&self, cx: &Context<'_>) -> Prepared {
        let (path, as_device) = (PathBuf::from(&self.path), is_device(cx));
        let is_ours = path.parent() == Some(&cx.set.config.local_path_dir);
        let spec = spec_of(cx.pod);
        let source = spec.volumes.iter().flatten().find(|volume| volume.name == cx.name);
        let is_read_only =
            source.and_then(|volume| volume.persistent_volume_claim.as_ref()?.read_only) == Some(true);
        let gid = cx.fs_group().filter(|_| !is_read_only && !as_device);
        let policy =
            spec.security_context.as_ref().and_then(|context| context.fs_group_change_policy.as_deref());
        let trusts_root = policy == Some("OnRootMismatch");
        let place = Place { path: path.clone(), access: Access::Writable };
        let step = move || {
            if is_ours && !as_device {
                super::local_path::make(&path)?;
            }
            let fault = |why: &str| io::Error::other(format!("path {path:?} {why}"));
            let meta = fs::metadata(&path).map_err(|e| fault(&format!("cannot be used: {e}")))?;
            if as_device && !meta.file_type().is_block_device() {
                return Err(fault("is no block device"));
            }
            if !as_device && !meta.is_dir() {
                return Err(fault("is no folder: mount the disk on the node, and name its folder"));
            }
            match gid {
                Some(gid) if !(trusts_root && meta.gid() == gid && meta.mode() & 0o2770 == 0o2770) => {
                    share(&path.canonicalize()?, gid, DEEPEST)
                }
                _ => Ok(()),
            }
        };
        Ok((place, Box::new(step)))
    }
}

/// Gives all below `path` to a group, the top last. Other pods may be at work there, so each file is held by a descriptor while it
/// is changed, and no link leads out.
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
                "fsGroup cannot be applied to more than {DEEPEST} folders in each other"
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
    fn a_group_gets_all_of_a_volume_and_nothing_else() {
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
            "half of it does not look like all"
        );
        share(&at("volume"), 7, 2).unwrap();
        assert_eq!(["volume", "volume/a/f", "outside"].map(has), [(7, 0o2770), (7, 0o660), (0, 0o400)]);
    }
}
