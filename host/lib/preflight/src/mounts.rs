//! Reads the mount table of this process.

use std::fs;
use std::path::{Path, PathBuf};

/// One line of `/proc/self/mountinfo`.
#[derive(Debug)]
pub struct Mount {
    pub point: PathBuf,
    /// The type of its file system, such as `ext4`.
    pub file_system: String,
    /// The options of the mount and of its superblock.
    options: Vec<String>,
}

impl Mount {
    /// Returns the mount that `path` is on, or would be on if it were created.
    #[must_use]
    pub fn containing(path: &Path) -> Option<Self> {
        find(all(), &existing_ancestor(path)?)
    }

    #[must_use]
    pub fn has_option(&self, name: &str) -> bool {
        self.options.iter().any(|option| option == name)
    }

    fn parse(line: &str) -> Option<Self> {
        let (mount, superblock) = line.split_once(" - ")?;
        let mut mount = mount.split(' ').skip(4);
        let mut superblock = superblock.split(' ');

        let point = unescape(mount.next()?).into();
        let file_system = superblock.next()?.to_owned();
        let options = mount.next()?.split(',').chain(superblock.nth(1)?.split(','));
        Some(Self { point, file_system, options: options.map(str::to_owned).collect() })
    }
}

/// Returns all mounts, or none without `/proc`.
pub(crate) fn all() -> Vec<Mount> {
    parse(&String::from_utf8_lossy(&fs::read("/proc/thread-self/mountinfo").unwrap_or_default()))
}

pub(crate) fn parse(mountinfo: &str) -> Vec<Mount> {
    mountinfo.lines().filter_map(Mount::parse).collect()
}

/// Returns the nearest of `path` and its parents that exists, without symbolic links.
pub(crate) fn existing_ancestor(path: &Path) -> Option<PathBuf> {
    std::path::absolute(path).ok()?.ancestors().find_map(|directory| directory.canonicalize().ok())
}

/// Of several mounts at one point, the last hides the others.
fn find(mounts: Vec<Mount>, path: &Path) -> Option<Mount> {
    let above = mounts.into_iter().filter(|mount| path.starts_with(&mount.point));
    above.max_by_key(|mount| mount.point.components().count())
}

fn unescape(field: &str) -> String {
    field.replace(r"\040", " ").replace(r"\011", "\t").replace(r"\012", "\n").replace(r"\134", r"\")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_on_the_nearest_and_latest_mount() {
        let table = "1 0 0:1 / / rw - overlay overlay rw,lowerdir=/l\n\
                     2 1 8:1 / /my\\040disk rw shared:1 - ext4 /dev/sda1 rw\n\
                     3 2 0:2 / /my\\040disk rw,noexec - tmpfs tmpfs rw,size=64k\n";
        let mount = |path| find(parse(table), Path::new(path)).unwrap();

        assert_eq!(mount("/my disk2").file_system, "overlay");
        assert_eq!(mount("/my disk/data").file_system, "tmpfs");
        assert!(mount("/my disk").has_option("noexec"));
    }
}
