//! Detects a data directory whose disk is not mounted, and which would pass for that of a new node.

use anyhow::{Context, Result, bail};
use orlop_container::mount_table;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const FSTAB: &str = "/etc/fstab";

/// Fails if `data` has no keys, and `/etc/fstab` has a file system for it that is not mounted.
pub(crate) fn ensure_mounted(data: &Path) -> Result<()> {
    if data.join("pki").exists() {
        return Ok(());
    }

    let table = match std::fs::read(FSTAB) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        table => table.with_context(|| format!("cannot read {FSTAB}"))?,
    };

    let data = resolve(&std::path::absolute(data)?);
    let mounted = mount_table::below(Path::new("/")).context("cannot list the mounts")?;
    if let Some(point) = unmounted(&String::from_utf8_lossy(&table), &data, &mounted) {
        bail!(
            "the data directory {} is on {}, which is not mounted; mount it, or remove it from {FSTAB}",
            data.display(),
            point.display()
        );
    }
    Ok(())
}

/// Follows the links in the part of the path that exists.
fn resolve(path: &Path) -> PathBuf {
    let resolved =
        path.ancestors().find_map(|it| Some(it.canonicalize().ok()?.join(path.strip_prefix(it).ok()?)));
    resolved.as_deref().unwrap_or(path).components().collect()
}

/// The other mount points are not accessed, because a network file system can block.
fn unmounted(table: &str, data: &Path, mounted: &[PathBuf]) -> Option<PathBuf> {
    table
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'))
        .filter_map(|line| line.split_whitespace().nth(1))
        .map(|point| PathBuf::from(point.replace(r"\040", " ")))
        .find(|point| point.parent().is_some() && data.starts_with(point) && !mounted.contains(point))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unmounted_file_system_above_the_directory_counts() {
        let table =
            "/dev/a / ext4\n#/dev/b /var ext4\n/dev/c\t/srv/my\\040disk/ xfs nofail\n/dev/d none swap\n";
        let disk = PathBuf::from("/srv/my disk");
        assert_eq!(unmounted(table, &disk.join("orlop"), &[]), Some(disk.clone()));
        assert_eq!(unmounted(table, &disk.join("orlop"), &[disk]), None);
        assert_eq!(unmounted(table, Path::new("/var/lib/orlop"), &[]), None);
    }
}
