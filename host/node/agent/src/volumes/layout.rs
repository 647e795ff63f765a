//! Volumes where backup agents and storage drivers expect them: `KUBELET_DIR/pods/UID/volumes/kubernetes.io~KIND/NAME`.
//!
//! Other nodes or a kubelet may use the same kubelet directory, so nothing there is removed because it is unknown. The
//! pod's directory in the data directory has a symlink [`RECORD`] to what the pod owns there, and a symlink for each kind
//! of volume. Release 0.1 had directories in place of the latter, and its pods keep them.
//!
//! A volume whose files are elsewhere is bind-mounted at its place. All calls block.

use super::teardown;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use orlop_container::mount_table;
use std::fs::{self, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

const RECORD: &str = "kubelet";

/// The directory of one kind of volume, relative to that of the pod.
pub(super) fn kind_dir(kind: &str) -> PathBuf {
    Path::new("volumes").join(format!("kubernetes.io~{kind}"))
}

/// Returns the path of the volume `name` in a pod's directory.
pub(crate) fn volume_path(pod_dir: &Path, kind: &str, name: &str) -> PathBuf {
    pod_dir.join(kind_dir(kind)).join(name)
}

/// Creates the symlink that records `target` as this node's, before `target` exists. Idempotent.
pub(crate) fn record(link: &Path, target: &Path) -> io::Result<()> {
    if link.is_symlink() {
        return Ok(());
    }
    let device = |path: &Path| path.ancestors().find_map(|above| Some(fs::metadata(above).ok()?.dev()));
    let parent = link.parent().ok_or(io::ErrorKind::InvalidInput)?;
    // Within one file system, the journal preserves the order across a power failure.
    if device(link) == device(&parent.join(target)) {
        return fs::create_dir_all(parent).and_then(|()| symlink(target, link));
    }
    orlop_durable::create_dir_all(parent, 0o755)?;
    symlink(target, link)?;
    orlop_durable::sync_parent(link)
}

/// The pod's directory below the kubelet directory, if it has one.
fn published(pod_dir: &Path) -> Option<PathBuf> {
    let target = fs::read_link(pod_dir.join(RECORD)).ok()?;
    (target.file_name() == pod_dir.file_name()).then(|| pod_dir.join(target))
}

/// Creates the pod's directory below the kubelet directory, for new volumes of these kinds. Idempotent.
pub(super) fn publish(kubelet_dir: &Path, pod_dir: &Path, kinds: &[&str]) -> io::Result<()> {
    let uid = pod_dir.file_name().ok_or(io::ErrorKind::InvalidInput)?;
    // Use a relative link within the data directory, so that the data directory can be moved.
    let inside = pod_dir.ancestors().nth(2).and_then(|root| kubelet_dir.strip_prefix(root).ok());
    let top = inside.map_or_else(|| kubelet_dir.to_owned(), |inside| Path::new("../..").join(inside));
    record(&pod_dir.join(RECORD), &top.join("pods").join(uid))?;
    let target = published(pod_dir).ok_or(io::ErrorKind::InvalidData)?;
    fs::create_dir_all(&target)?;
    // It holds tokens, and directories that every user may write.
    fs::set_permissions(&target, Permissions::from_mode(0o750))?;
    fs::create_dir_all(pod_dir.join("volumes"))?;
    for kind in kinds.iter().map(|kind| kind_dir(kind)) {
        fs::create_dir_all(target.join(&kind))?;
        match symlink(Path::new("..").join(RECORD).join(&kind), pod_dir.join(&kind)) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            result => result?,
        }
    }
    Ok(())
}

/// Makes the directory `source` appear at the place of the volume `name`, unless it is that place. Idempotent.
pub(super) fn expose(pod_dir: &Path, kind: &str, name: &str, source: &Path) -> io::Result<()> {
    if source.parent().is_some_and(|parent| parent.starts_with(pod_dir) && parent.is_symlink()) {
        return Ok(());
    }
    let Some(pod) = published(pod_dir) else { return Ok(()) };
    let target = pod.join(kind_dir(kind)).join(name);

    // A local volume may have moved since, and backup agents must not read the old copy.
    let file_id = |path: &Path| fs::metadata(path).ok().map(|metadata| (metadata.dev(), metadata.ino()));
    if kind == "local-volume" && file_id(&target) != file_id(source) {
        teardown::remove_tree(&target)?;
    }
    mirror(source, &target)
}

/// Bind-mounts a directory. Idempotent.
pub(crate) fn mirror(source: &Path, target: &Path) -> io::Result<()> {
    if teardown::is_mount(target)? {
        return Ok(());
    }
    fs::create_dir_all(target)?;
    let _stable = teardown::MOUNTS.read();
    mount(Some(source), target, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
    // Unmounting below the copy must not unmount anything below the source.
    set_propagation(target, MsFlags::MS_SLAVE)
}

pub(super) fn set_propagation(target: &Path, flags: MsFlags) -> io::Result<()> {
    Ok(mount(None::<&str>, target, None::<&str>, flags, None::<&str>)?)
}

/// Makes mounts below `dir` propagate between the node and containers. Under systemd they already do.
pub(super) fn share(dir: &Path) -> io::Result<()> {
    let _exclusive = teardown::MOUNTS.write();
    let dir = &dir.canonicalize()?;
    if mount_table::is_shared(dir)? {
        return Ok(());
    }
    if !teardown::is_mount(dir)? {
        let covered = fs::File::open(dir)?;
        mount(Some(dir), dir, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)?;
        // The originals of the mounts that were copied are hidden now, and would keep their directories busy.
        let covered = PathBuf::from(format!("/proc/self/fd/{}", covered.as_raw_fd()));
        let points = mount_table::below(dir)?;
        for hidden in
            points.iter().filter(|point| *point != dir).filter_map(|point| point.strip_prefix(dir).ok())
        {
            let hidden = covered.join(hidden);
            // Make it private first, or the copies of shared mounts would be unmounted too. This fails for a mount
            // that is already gone.
            if set_propagation(&hidden, MsFlags::MS_PRIVATE | MsFlags::MS_REC).is_ok() {
                umount2(&hidden, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)?;
            }
        }
    }
    set_propagation(dir, MsFlags::MS_SHARED | MsFlags::MS_REC)
}

/// Removes a pod's volumes and managed files. What CSI drivers have published is left for them to remove. Idempotent.
pub(crate) fn remove(pod_dir: &Path) -> io::Result<()> {
    // First, because the mounts of subPaths keep their volumes busy.
    teardown::remove_tree(&pod_dir.join("volume-subpaths"))?;
    if let Some(pod) = published(pod_dir) {
        for kind in fs::read_dir(pod.join("volumes")).into_iter().flatten() {
            let kind = kind?.path();
            if !kind.ends_with(kind_dir("csi")) {
                teardown::remove_tree(&kind)?;
            }
        }
        // These fail while a driver has a volume there, and are tried again when it is unpublished.
        let _ = fs::remove_dir(pod.join("volumes"));
        let _ = fs::remove_dir(&pod);
    }
    teardown::remove_tree(pod_dir)
}

/// Unmounts a pod's volumes, as a reboot does. Its files on disk stay. Idempotent.
pub(crate) fn unmount(pod_dir: &Path) -> io::Result<()> {
    orlop_container::unmount::detach_all(pod_dir)?;
    published(pod_dir).map_or(Ok(()), |pod| orlop_container::unmount::detach_all(&pod))
}

/// As [`remove`] for a node whose drivers no longer run: their volumes are unmounted, too.
pub(crate) fn reset(pod_dir: &Path) -> io::Result<()> {
    published(pod_dir).map_or(Ok(()), |pod| teardown::remove_tree(&pod))?;
    teardown::remove_tree(pod_dir)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::memory;

    #[test]
    fn a_pod_removes_its_volumes_but_not_the_data_of_claims_or_drivers() {
        let dir = tempfile::tempdir().unwrap();
        let (kubelet, pod, data) = (dir.path().join("k"), dir.path().join("pods/u"), dir.path().join("data"));
        let volumes = kubelet.join("pods/u/volumes");
        let old = pod.join("volumes/kubernetes.io~configmap/old");
        let (csi, foreign) = (volumes.join("kubernetes.io~csi/pv/mount"), kubelet.join("pods/other"));
        for directory in [&data, &old, &csi, &foreign] {
            fs::create_dir_all(directory).unwrap();
            fs::write(directory.join("f"), "x").unwrap();
        }
        for _ in 0..2 {
            publish(&kubelet, &pod, &["empty-dir", "configmap"]).unwrap();
            expose(&pod, "local-volume", "pv", &data).unwrap();
            expose(&pod, "configmap", "old", &old).unwrap();
        }
        fs::write(pod.join("volumes/kubernetes.io~empty-dir/f"), "x").unwrap();
        for volume in ["empty-dir", "local-volume/pv", "configmap/old"] {
            assert!(volumes.join(format!("kubernetes.io~{volume}/f")).exists(), "{volume}");
        }
        remove(&pod).unwrap();
        assert!(!pod.exists() && fs::read_dir(&volumes).unwrap().count() == 1);
        assert!([data, csi, foreign].iter().all(|directory| directory.join("f").exists()));
    }

    #[test]
    fn sharing_a_directory_keeps_its_mounts_and_leaves_them_removable() {
        let dir = tempfile::tempdir().unwrap();
        let kubelet = dir.path().join("k");
        let (volume, inner) = (kubelet.join("pod/v"), kubelet.join("pod/v/inner"));
        fs::create_dir_all(&volume).unwrap();
        share(&volume).unwrap();
        memory::mount_at(&inner, 1 << 20).unwrap();
        fs::write(inner.join("f"), "x").unwrap();
        share(&kubelet).unwrap();
        assert!(mount_table::is_shared(&kubelet).unwrap() && inner.join("f").exists());
        teardown::remove_tree(&kubelet.join("pod")).unwrap();
        teardown::remove_tree(&kubelet).unwrap();
    }
}
