//! Finds the mount points that nested mounts need in their outer volume.

use orlop_container::cri::Mount;
use std::path::{Component, Path, PathBuf};

/// Returns `inner` relative to `outer`, if it lies below it and neither path contains `..`.
fn below<'a>(outer: &Path, inner: &'a Path) -> Option<&'a Path> {
    let plain = |path: &Path| path.components().all(|c| !matches!(c, Component::ParentDir));
    let way = inner.strip_prefix(outer).ok()?;
    (plain(outer) && plain(inner) && !way.as_os_str().is_empty()).then_some(way)
}

/// Returns the mount points that the volume at `outer` needs, relative to it, and whether each is a directory. A deeper
/// mount has its mount point in the intermediate volume. `files` are additional file mounts.
pub(super) fn mountpoints(outer: &str, mounts: &[Mount], files: &[String]) -> Vec<(PathBuf, bool)> {
    let outer = Path::new(outer);
    let own = mounts.iter().map(|m| (Path::new(&m.container_path), Some(&m.host_path)));
    let all = own.chain(files.iter().map(|f| (Path::new(f), None)));
    let mut inner: Vec<_> = all.filter_map(|(path, source)| Some((below(outer, path)?, source))).collect();
    // Sorted by components, a mount comes directly before those below it.
    inner.sort();
    inner.dedup_by(|(later, _), (kept, _)| later.starts_with(kept));
    inner
        .into_iter()
        .map(|(path, source)| (path.to_owned(), source.is_some_and(|source| !source.is_file())))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_level_only() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mount = |path: &str, host: &Path| Mount {
            container_path: path.to_owned(),
            host_path: host.to_owned(),
            ..Mount::default()
        };
        let directory = Path::new("/");
        let mounts = [
            mount("/etc/app/", directory),
            mount("/etc/app/data", directory),
            mount("/etc/app/data/deep", directory),
            mount("/etc/app/a/b.conf", file.path()),
            mount("/etc/apple", directory),
            mount("/etc/app/../x", directory),
        ];
        let found = |outer: &str, files: &[String]| {
            let mut found: Vec<(String, bool)> = mountpoints(outer, &mounts, files)
                .into_iter()
                .map(|(path, is_dir)| (path.to_string_lossy().into_owned(), is_dir))
                .collect();
            found.sort();
            found
        };
        let expected = [("a/b.conf".to_owned(), false), ("data".to_owned(), true), ("log".to_owned(), false)];
        assert_eq!(found("/etc/app", &["/etc/app/log".to_owned(), "/dev/log".to_owned()]), expected);
        assert_eq!(found("/etc/app/data", &[]), [("deep".to_owned(), true)]);
        assert!(found("/etc/apple", &[]).is_empty());
    }
}
