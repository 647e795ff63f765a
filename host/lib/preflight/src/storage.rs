//! Checks whether a directory can hold containers, whose root file systems are overlays with their upper layer in it.

use crate::mounts::{self, Mount};
use crate::{Check, which};
use std::fs;
use std::path::Path;
use std::process::{self, Command};

/// Arguments: the `mount` program. The kernel mounts an overlay read-only if it cannot use the work directory.
const MOUNT_AND_WRITE: &str =
    r#""$0" -t overlay -o lowerdir=lower,upperdir=upper,workdir=work overlay merged && : >merged/file"#;

/// Checks the file system of `data`, which need not exist.
///
/// It mounts an overlay in a temporary directory, in a mount namespace of its own. Without the permission to do that, it
/// finds only the problems that the mount table shows.
#[must_use]
pub fn file_system(data: &Path) -> Check {
    let containers = data.join("containers");
    let name = Mount::containing(&containers).map_or_else(|| "unknown".to_owned(), |mount| mount.file_system);
    let subject = format!("file system for {}", data.display());

    // The node runs its shim from the data directory.
    if let Some(mount) = Mount::containing(&data.join("bin")).filter(|mount| mount.has_option("noexec")) {
        let problem = format!("{} at {} is mounted with noexec", mount.file_system, mount.point.display());
        return Check::require(&subject, false, &problem);
    }

    let problem = format!("containers cannot be stored on {name}, because overlayfs cannot write to it");
    match mounts::existing_ancestor(&containers).and_then(|directory| holds_overlay(&directory)) {
        Some(works) => Check::require(&subject, works, &problem),
        None if name == "overlay" => Check::require(&subject, false, &problem),
        None => Check::recommend(
            &subject,
            false,
            &format!("cannot test containers on {name}; that needs root, unshare, mount and a writable disk"),
        ),
    }
}

/// Checks that the disk of `data` is not so full that the node evicts pods.
#[must_use]
pub fn free_space(data: &Path) -> Option<Check> {
    let mut stat = Command::new(which("stat")?);
    let output = stat.args(["-f", "-c", "%a %b"]).arg(mounts::existing_ancestor(data)?).output().ok()?;
    let output = String::from_utf8(output.stdout).ok()?;
    let (available, total) = output.trim().split_once(' ')?;

    let is_enough = available.parse::<u64>().ok()? > total.parse::<u64>().ok()? / 10;
    Some(Check::recommend(
        "free space",
        is_enough,
        "pods are evicted while less than 10% of the disk is free",
    ))
}

/// Returns whether this process may mount file systems, or `None` without `unshare`.
#[must_use]
pub fn may_mount() -> Option<bool> {
    Some(in_mount_namespace(":")?.output().ok()?.status.success())
}

/// Returns `None` if the test cannot be run.
fn holds_overlay(directory: &Path) -> Option<bool> {
    let mut command = in_mount_namespace(MOUNT_AND_WRITE).filter(|_| may_mount() == Some(true))?;
    command.arg(which("mount")?);

    let scratch = directory.join(format!(".orlop-check-{}", process::id()));
    fs::create_dir(&scratch).ok()?;
    let output = ["lower", "upper", "work", "merged"]
        .iter()
        .try_for_each(|name| fs::create_dir(scratch.join(name)))
        .and_then(|()| command.current_dir(&scratch).output());

    // The mount has ended with its namespace.
    let _ = fs::remove_dir_all(&scratch);
    Some(output.ok()?.status.success())
}

fn in_mount_namespace(script: &str) -> Option<Command> {
    let mut command = Command::new(which("unshare")?);
    command.args(["--mount", "/bin/sh", "-c", script]);
    Some(command)
}
