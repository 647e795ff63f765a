//! Detects a directory whose disk is not mounted, and which would pass for an empty one.

use orlop_container::mount_table;
use std::io;
use std::path::{Path, PathBuf};

const FSTAB: &str = "/etc/fstab";

/// Checks that the file systems that `/etc/fstab` has for a directory are mounted. Blocks.
///
/// # Errors
/// If one is not mounted, or that cannot be checked.
pub fn ensure_mounted(directory: &Path) -> io::Result<()> {
    let table = match std::fs::read(FSTAB) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        table => table.map_err(|error| io::Error::other(format!("cannot read {FSTAB}: {error}")))?,
    };

    let directory = std::path::absolute(directory)?;
    for point in resolved_mount_points(&String::from_utf8_lossy(&table), &directory) {
        if !mount_table::below(&point)?.contains(&point) {
            return Err(io::Error::other(format!(
                "{} is on {}, which is not mounted; mount it, or remove it from {FSTAB}",
                directory.display(),
                point.display()
            )));
        }
    }
    Ok(())
}

/// The table may name a mount point through a symlink, such as `/mnt` on Fedora CoreOS.
fn resolved_mount_points(table: &str, directory: &Path) -> Vec<PathBuf> {
    let mut points = mount_points(table, &resolve(directory));
    points.extend(mount_points(table, directory).iter().map(|point| resolve(point)));
    points
}

/// Follows the links in the part of the path that exists.
pub(crate) fn resolve(path: &Path) -> PathBuf {
    let resolved =
        path.ancestors().find_map(|it| Some(it.canonicalize().ok()?.join(path.strip_prefix(it).ok()?)));
    resolved.as_deref().unwrap_or(path).components().collect()
}

/// Returns the mount points at or above a directory, except `/`. None is accessed, because a network file system can block.
fn mount_points(table: &str, directory: &Path) -> Vec<PathBuf> {
    table
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'))
        .filter_map(|line| line.split_whitespace().nth(1))
        .map(|point| PathBuf::from(point.replace(r"\040", " ")))
        .filter(|point| point.parent().is_some() && directory.starts_with(point))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_system_above_the_directory_counts() {
        let table =
            "/dev/a / ext4\n#/dev/b /var ext4\n/dev/c\t/srv/my\\040disk/ xfs nofail\n/dev/d none swap\n";
        let disk = PathBuf::from("/srv/my disk");
        assert_eq!(mount_points(table, &disk.join("orlop")), [disk]);
        assert!(mount_points(table, Path::new("/var/lib/orlop")).is_empty());
    }

    #[test]
    fn a_mount_point_may_be_named_through_a_symlink() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        std::fs::create_dir_all(root.join("var/mnt/data")).unwrap();
        std::os::unix::fs::symlink("var/mnt", root.join("mnt")).unwrap();

        let table = format!("/dev/a {}/mnt/data xfs nofail\n", root.display());
        assert_eq!(resolved_mount_points(&table, &root.join("mnt/data/orlop")), [root.join("var/mnt/data")]);
    }
}
