//! Disks of cloud plugins, for which the node acts as the driver. The control plane attaches a disk and reports its
//! device. The node formats and mounts it.
//!
//! The device path comes from a plugin. Therefore a device that the host itself uses is rejected, and a device is
//! formatted only if `blkid` finds nothing on it.

use crate::volumes::teardown::is_mount;
use nix::mount::{MntFlags, umount2};
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::Path;
use std::{fs, io};
use tokio::process::Command;

/// Why a cloud disk cannot be mounted or unmounted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DiskError {
    #[error("{program}: {cause}; install it on the node")]
    Spawn { program: String, cause: io::Error },
    #[error("{program} failed: {stderr}")]
    Failed { program: String, stderr: String },
    #[error("the device {device} is not there yet")]
    Missing {
        device: String,
        #[source]
        source: io::Error,
    },
    #[error("{device} is not a block device")]
    NotBlockDevice { device: String },
    /// Usually the host itself uses the device.
    #[error("the device {device} cannot be opened for this volume")]
    Busy {
        device: String,
        #[source]
        source: io::Error,
    },
    #[error("the device {device} cannot be read")]
    Unreadable {
        device: String,
        #[source]
        source: io::Error,
    },
    #[error("the file system {fs_type:?} is not supported: choose ext4 or xfs")]
    UnsupportedFileSystem { fs_type: String },
    #[error("the device {device} contains {found:?}, not {expected}; it is left unchanged")]
    WrongContents { device: String, found: String, expected: String },
    #[error("cannot create {path}")]
    CreateDir {
        path: String,
        #[source]
        source: io::Error,
    },
    #[error("cannot unmount")]
    Unmount(#[source] io::Error),
}

/// Whether a driver's name is that of a cloud plugin.
pub(crate) fn is_ours(driver: &str) -> bool {
    driver.ends_with(".cloud.orlop.dev")
}

/// Runs a command and returns its exit code and output. Fails unless the code is in `expected`.
async fn run(program: &str, args: &[&str], expected: &[i32]) -> Result<(i32, String), DiskError> {
    let search = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
    let out = Command::new(program).args(args).env("PATH", search).output().await;
    let out = out.map_err(|cause| DiskError::Spawn { program: program.to_owned(), cause })?;
    match out.status.code().filter(|code| expected.contains(code)) {
        Some(code) => Ok((code, String::from_utf8_lossy(&out.stdout).trim().to_owned())),
        None => Err(DiskError::Failed {
            program: program.to_owned(),
            stderr: String::from_utf8_lossy(&out.stderr).trim().to_owned(),
        }),
    }
}

/// Checks that the disk exists and, unless other pods on this node share it, that it is not in use.
pub(crate) fn check(device: &str, is_shared: bool) -> Result<(), DiskError> {
    let found =
        fs::metadata(device).map_err(|source| DiskError::Missing { device: device.to_owned(), source })?;
    if !device.starts_with("/dev/") || !found.file_type().is_block_device() {
        return Err(DiskError::NotBlockDevice { device: device.to_owned() });
    }
    let flags = if is_shared { 0 } else { nix::libc::O_EXCL };
    let opened = fs::File::options().read(true).custom_flags(flags).open(device);
    opened.map(drop).map_err(|source| DiskError::Busy { device: device.to_owned(), source })
}

/// Mounts the disk, formatting it with `fs_type` first if it is blank.
pub(crate) async fn mount(
    device: &str,
    target: &str,
    fs_type: &str,
    options: &[String],
) -> Result<(), DiskError> {
    if !["ext4", "xfs"].contains(&fs_type) {
        return Err(DiskError::UnsupportedFileSystem { fs_type: fs_type.to_owned() });
    }
    // `blkid` reports an unreadable disk and a blank disk in the same way.
    let mut first = [0; 4096];
    fs::File::open(device)
        .and_then(|mut disk| std::io::Read::read_exact(&mut disk, &mut first))
        .map_err(|source| DiskError::Unreadable { device: device.to_owned(), source })?;
    match run("blkid", &["-p", "-o", "value", "-s", "TYPE", "-s", "PTTYPE", device], &[0, 2]).await? {
        (2, _) => _ = run(&format!("mkfs.{fs_type}"), &["-q", device], &[0]).await?,
        (_, found) if found == fs_type => {}
        (_, found) => {
            return Err(DiskError::WrongContents {
                device: device.to_owned(),
                found,
                expected: fs_type.to_owned(),
            });
        }
    }
    fs::create_dir_all(target).map_err(|source| DiskError::CreateDir { path: target.to_owned(), source })?;
    // The mount is always writable, because other pods may share it. Each container's mount has its own mode.
    let options = [&["rw".to_owned()], options].concat().join(",");
    run("mount", &["-n", "-t", fs_type, "-o", &options, device, target], &[0]).await.map(drop)
}

/// Flushes and unmounts the disk, so that it can be detached.
pub(crate) async fn unmount(target: &str) -> Result<(), DiskError> {
    let target = Path::new(target).to_owned();
    let unmount = move || {
        if is_mount(&target)? {
            nix::unistd::syncfs(fs::File::open(&target)?).ok();
            umount2(&target, MntFlags::UMOUNT_NOFOLLOW)?;
        }
        // For a raw block volume, the target is a symlink.
        let _ = fs::remove_file(&target);
        std::io::Result::Ok(())
    };
    tokio::task::spawn_blocking(unmount).await.map_err(io::Error::other).flatten().map_err(DiskError::Unmount)
}
