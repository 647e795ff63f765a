//! Mounts that the driver makes: root filesystems (overlayfs) and the pods' `/dev/shm`.
//!
//! All calls block.

use std::fs;
use std::path::Path;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use orlop_preflight::Mount;

use crate::error::RuntimeError;

/// The kernel accepts at most one page of mount options.
const OPTIONS: usize = 4095;

/// Mounts an overlay of `lowers` (directory names under `layers`, highest first) at `target`. Writes go to `upper` in
/// `directory`; without a directory, the mount is read-only. All files get the SELinux `label`.
///
/// # Errors
/// `Unavailable`, with advice, if the kernel or the file system does not support it.
pub(crate) fn overlay(
    layers: &Path,
    lowers: &[String],
    directory: Option<&Path>,
    target: &Path,
    label: Option<&str>,
) -> Result<(), RuntimeError> {
    let context = label.map(|label| format!(",context=\"{label}\"")).unwrap_or_default();
    let absolute: Vec<String> =
        lowers.iter().map(|l| layers.join(l).to_string_lossy().into_owned()).collect();
    let options = overlay_options(&absolute, directory) + &context;
    let result = if options.len() <= OPTIONS {
        mount_overlay(&options, target)
    } else {
        // The options are too long. Use relative layer paths, from a thread with its own working directory.
        let options = overlay_options(lowers, directory) + &context;
        if options.len() > OPTIONS {
            return Err(RuntimeError::InvalidImage(format!(
                "the image has too many layers ({})",
                lowers.len()
            )));
        }
        let (layers, target) = (layers.to_owned(), target.to_owned());
        let thread = std::thread::spawn(move || -> Result<(), nix::Error> {
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_FS)?;
            nix::unistd::chdir(&layers)?;
            mount_overlay(&options, &target)
        });
        thread.join().unwrap_or(Err(nix::Error::EIO))
    };
    result.map_err(|e| match e {
        nix::Error::ENODEV => RuntimeError::Unavailable(
            "the kernel has no overlayfs: load it (modprobe overlay) or use a kernel that has it".to_owned(),
        ),
        nix::Error::EINVAL => {
            let directory = directory.unwrap_or(layers);
            let name = Mount::containing(directory).map_or_else(|| "unknown".to_owned(), |it| it.file_system);
            RuntimeError::Unavailable(format!(
                "overlayfs cannot be used under {}, whose file system is {name}: put the data directory on one such as ext4 or xfs",
                directory.display()
            ))
        }
        nix::Error::EPERM => RuntimeError::Unavailable(
            "mounting overlayfs is not permitted: run the node with CAP_SYS_ADMIN, or in a privileged container".to_owned(),
        ),
        other => RuntimeError::io(format!("mount the root filesystem at {}", target.display()), other),
    })
}

/// Mounts an empty root filesystem in the new directory `scratch`, as for a container, and removes it again.
///
/// # Errors
/// `Unavailable`, with advice, if no container can start. `Io` if the test itself failed, as on a full disk.
pub(crate) fn try_overlay(scratch: &Path) -> Result<(), RuntimeError> {
    let remove = || unmount_all(scratch).and_then(|()| remove_directory(scratch));

    // An earlier process may have been killed here.
    remove()?;
    for directory in ["lower", "upper", "work", "rootfs"].map(|name| scratch.join(name)) {
        fs::create_dir_all(&directory)
            .map_err(|e| RuntimeError::io(format!("create {}", directory.display()), e))?;
    }

    let rootfs = scratch.join("rootfs");
    let result = overlay(scratch, &["lower".to_owned()], Some(scratch), &rootfs, None);
    result.and(unmount(&rootfs)).and(remove())
}

fn overlay_options(lowers: &[String], directory: Option<&Path>) -> String {
    let escape = |path: &str| path.replace('\\', "\\\\").replace(':', "\\:").replace(',', "\\,");
    let lower: Vec<String> = lowers.iter().map(|l| escape(l)).collect();
    let Some(directory) = directory else { return format!("lowerdir={}", lower.join(":")) };
    let (upper, work) = (directory.join("upper"), directory.join("work"));
    format!(
        "lowerdir={},upperdir={},workdir={},index=off",
        lower.join(":"),
        escape(&upper.to_string_lossy()),
        escape(&work.to_string_lossy())
    )
}

fn mount_overlay(options: &str, target: &Path) -> Result<(), nix::Error> {
    let once = |data: &str| mount(Some("overlay"), target, Some("overlay"), MsFlags::empty(), Some(data));
    if !options.contains(",upperdir=") {
        return once(options);
    }
    // A container's writable layer does not outlive the current boot, so it never needs to be synced.
    let volatile = format!("{options},volatile");
    match once(&volatile) {
        // Kernels before 5.10.
        Err(nix::Error::EINVAL) => once(options),
        other => other,
    }
}

/// Mounts a pod's `/dev/shm`.
///
/// # Errors
/// `Io`.
pub(crate) fn shm(target: &Path) -> Result<(), RuntimeError> {
    let flags = MsFlags::MS_NOEXEC | MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    fs::create_dir_all(target).map_err(|e| RuntimeError::io(format!("create {}", target.display()), e))?;
    mount(Some("shm"), target, Some("tmpfs"), flags, Some("mode=1777,size=65536k"))
        .map_err(|e| RuntimeError::io(format!("mount {}", target.display()), e))
}

/// Unmounts `target`, and may remove it. Idempotent.
///
/// # Errors
/// `Io`.
pub(crate) fn unmount(target: &Path) -> Result<(), RuntimeError> {
    // The usual case needs no mount table. This fails if the mount is in use or has others below it.
    match umount2(target, MntFlags::UMOUNT_NOFOLLOW) {
        Ok(()) | Err(nix::Error::EINVAL | nix::Error::ENOENT) => Ok(()),
        Err(_) => unmount_all(target),
    }
}

/// Unmounts everything at or below a directory that is about to be removed.
///
/// # Errors
/// `Io`.
pub(crate) fn unmount_all(directory: &Path) -> Result<(), RuntimeError> {
    crate::unmount::detach_all(directory)
        .map_err(|e| RuntimeError::io(format!("unmount {}", directory.display()), e))
}

/// Removes a directory recursively. Everything in it must already be unmounted. Idempotent.
///
/// # Errors
/// `Io`.
pub(crate) fn remove_directory(path: &Path) -> Result<(), RuntimeError> {
    crate::tree::remove(path).map_err(|e| RuntimeError::io(format!("remove {}", path.display()), e))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_escaped() {
        let lowers = ["/a:b".into(), "/c,d".into()];
        let options = overlay_options(&lowers, Some(Path::new("/e")));
        assert_eq!(options, "lowerdir=/a\\:b:/c\\,d,upperdir=/e/upper,workdir=/e/work,index=off");
        assert_eq!(overlay_options(&lowers, None), "lowerdir=/a\\:b:/c\\,d");
    }
}
