//! The disks of cloud plugins, for which the node is its own driver: a master attaches them and says as which device; here they
//! get a file system, and are mounted.
//!
//! What the device is comes from a plugin. So one that the machine itself uses is refused, and only one on which `blkid` finds
//! nothing at all is formatted.

use crate::volumes::teardown::is_mount;
use nix::mount::{MntFlags, umount2};
use std::fs;
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::Path;
use tokio::process::Command;

/// Whether a driver's name is that of a cloud plugin.
pub(crate) fn is_ours(driver: &str) -> bool {
    driver.ends_with(".cloud.orlop.dev")
}

/// The exit code, where it is one of `expected`, and the output.
async fn run(program: &str, args: &[&str], expected: &[i32]) -> Result<(i32, String), String> {
    let search = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
    let out = Command::new(program).args(args).env("PATH", search).output().await;
    let out = out.map_err(|e| format!("{program}: {e}; install it on the node"))?;
    match out.status.code().filter(|code| expected.contains(code)) {
        Some(code) => Ok((code, String::from_utf8_lossy(&out.stdout).trim().to_owned())),
        None => Err(format!("{program} failed: {}", String::from_utf8_lossy(&out.stderr).trim())),
    }
}

/// Whether the disk is there, and, unless other pods of this node have it, is used by nobody.
pub(crate) fn check(device: &str, is_shared: bool) -> Result<(), String> {
    let found = fs::metadata(device).map_err(|e| format!("the device {device} is not there yet: {e}"))?;
    if !device.starts_with("/dev/") || !found.file_type().is_block_device() {
        return Err(format!("{device} is no block device"));
    }
    let flags = if is_shared { 0 } else { nix::libc::O_EXCL };
    let opened = fs::File::options().read(true).custom_flags(flags).open(device);
    opened.map(drop).map_err(|e| format!("the device {device} cannot be taken: {e}"))
}

/// Mounts the disk, which gets a file system of this type where it is blank.
pub(crate) async fn mount(
    device: &str,
    target: &str,
    fs_type: &str,
    options: &[String],
) -> Result<(), String> {
    if !["ext4", "xfs"].contains(&fs_type) {
        return Err(format!("the file system {fs_type:?} is not supported: choose ext4 or xfs"));
    }
    // `blkid` says the same of a disk that cannot be read as of a blank one.
    let mut first = [0; 4096];
    fs::File::open(device)
        .and_then(|mut disk| std::io::Read::read_exact(&mut disk, &mut first))
        .map_err(|e| format!("the device {device} cannot be read: {e}"))?;
    match run("blkid", &["-p", "-o", "value", "-s", "TYPE", "-s", "PTTYPE", device], &[0, 2]).await? {
        (2, _) => _ = run(&format!("mkfs.{fs_type}"), &["-q", device], &[0]).await?,
        (_, found) if found == fs_type => {}
        (_, found) => {
            return Err(format!(
                "the device {device} has {found:?} on it, not {fs_type}; it is left as it is"
            ));
        }
    }
    fs::create_dir_all(target).map_err(|e| format!("cannot create {target}: {e}"))?;
    // Always writable, as other pods may have it; containers get it as they ask.
    let options = [&["rw".to_owned()], options].concat().join(",");
    run("mount", &["-n", "-t", fs_type, "-o", &options, device, target], &[0]).await.map(drop)
}

/// Returns when all is written, so that the disk may be detached.
pub(crate) async fn unmount(target: &str) -> Result<(), String> {
    let target = Path::new(target).to_owned();
    let unmount = move || {
        if is_mount(&target)? {
            nix::unistd::syncfs(fs::File::open(&target)?).ok();
            umount2(&target, MntFlags::UMOUNT_NOFOLLOW)?;
        }
        // Of a disk that is given as a device, it is a link.
        let _ = fs::remove_file(&target);
        std::io::Result::Ok(())
    };
    tokio::task::spawn_blocking(unmount)
        .await
        .map_err(|e| e.to_string())?
        .map_err(|e| format!("cannot unmount: {e}"))
}
