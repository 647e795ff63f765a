//! `emptyDir`: a directory on disk or in memory that is removed with its pod.

use super::kind::{Context, Kind, Prepared};
use super::memory;
use super::mounted::{Access, Place};
use crate::huge_pages;
use crate::pod::model::spec_of;
use crate::quantity::whole;
use async_trait::async_trait;
use orlop_types::core::v1::EmptyDirVolumeSource;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use std::{fs, io};

#[async_trait]
impl Kind for EmptyDirVolumeSource {
    async fn prepare(&self, cx: &Context<'_>) -> Prepared {
        let (path, medium, gid) =
            (cx.path("empty-dir"), self.medium.clone().unwrap_or_default(), cx.fs_group());
        let size = cx.memory(self.size_limit.as_ref().and_then(|limit| whole(&limit.0)));
        let page_size = huge_pages::page_size(spec_of(cx.pod), &medium);
        let place = Place { path: path.clone(), access: Access::Writable };
        Ok((place, Box::new(move || empty_dir(&path, &medium, size, page_size, gid))))
    }
}

fn empty_dir(
    path: &Path,
    medium: &str,
    size: i64,
    page_size: Option<i64>,
    gid: Option<u32>,
) -> io::Result<()> {
    let is_new = !path.exists();
    match medium {
        "" if !is_new => {}
        "" => {
            fs::create_dir_all(path)?;
            fs::set_permissions(path, fs::Permissions::from_mode(0o777))?;
        }
        "Memory" => memory::mount_at(path, size)?,
        _ if medium.starts_with("HugePages") => {
            let mismatch = || {
                io::Error::other(format!(
                    "medium {medium} must match exactly one hugepages-SIZE resource in the pod's limits"
                ))
            };
            memory::mount_huge_pages(path, page_size.ok_or_else(mismatch)?)?;
        }
        _ => return Err(io::Error::other(format!("unknown storage medium {medium:?}"))),
    }
    let meta = fs::metadata(path)?;
    if let Some(gid) = gid
        && (is_new || meta.gid() != gid)
    {
        chown(path, None, Some(gid))?;
        fs::set_permissions(path, fs::Permissions::from_mode(meta.mode() & 0o7777 | 0o2770))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::teardown;

    #[test]
    fn empty_dirs() {
        let dir = tempfile::tempdir().unwrap();
        let pod = dir.path().join("pod");
        let (disk, memory) = (pod.join("disk"), pod.join("memory"));
        empty_dir(&disk, "", 0, None, Some(1234)).unwrap();
        fs::write(disk.join("f"), "x").unwrap();
        empty_dir(&disk, "", 0, None, Some(1234)).unwrap();
        assert!(disk.join("f").exists(), "mounting again keeps the content");
        let meta = fs::metadata(&disk).unwrap();
        assert_eq!((meta.gid(), meta.mode() & 0o7777), (1234, 0o2777));
        empty_dir(&pod.join("root"), "", 0, None, Some(0)).unwrap();
        assert_eq!(fs::metadata(pod.join("root")).unwrap().mode() & 0o7777, 0o2777);
        empty_dir(&memory, "Memory", 1 << 20, None, None).unwrap();
        empty_dir(&memory, "Memory", 1 << 20, None, None).unwrap();
        assert!(teardown::is_mount(&memory).unwrap());
        assert_eq!(fs::metadata(&memory).unwrap().mode() & 0o7777, 0o1777);
        let size = nix::sys::statvfs::statvfs(&memory).unwrap();
        assert_eq!(size.blocks() * size.fragment_size(), 1 << 20);
        assert!(empty_dir(&pod.join("x"), "HugePages", 0, None, None).is_err());
        if Path::new("/sys/kernel/mm/hugepages/hugepages-2048kB").exists() {
            empty_dir(&pod.join("x"), "HugePages", 0, Some(2 << 20), None).unwrap();
            assert_eq!(nix::sys::statvfs::statvfs(&pod.join("x")).unwrap().block_size(), 2 << 20);
        }
        teardown::remove_tree(&pod).unwrap();
        assert!(!pod.exists());
    }
}
