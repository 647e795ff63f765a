//! Reads the directory of manifests.

use crate::manifest::{self, Manifest};
use orlop_policy_file::directory::{DirectoryId, identify};
use orlop_policy_file::truncation;
use serde::{Deserialize, Serialize};
use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const MAX_FILE_SIZE: u64 = 32 << 20;
const MAX_DEPTH: usize = 8;

/// The largest file that counts as empty. A generator that fails often still prints a line end or `---`.
const MAX_EMPTY_SIZE: u64 = 5;

/// The inode, size and change time of a file.
type Stamp = (u64, u64, i64, i64);

/// The file in which an object was last seen. The default is an unknown one.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Source {
    /// The path below the directory.
    pub(crate) file: String,
    /// The directories that contained the file, from the root down.
    directories: Vec<DirectoryId>,
}

/// The files of the directory at one time.
#[derive(Default, PartialEq)]
pub(crate) struct Contents {
    files: BTreeMap<PathBuf, Stamp>,
    directories: BTreeMap<PathBuf, DirectoryId>,
    /// What could not be listed.
    errors: Vec<String>,
    root: PathBuf,
}

/// The last complete version of each file, by which an aborted copy is recognized. `None` before the first pass.
#[derive(Clone, Default)]
pub(crate) struct Versions(Option<BTreeMap<PathBuf, Arc<[u8]>>>);

impl Versions {
    /// Reads a file, and records it unless it is incomplete.
    fn read(&self, path: &Path, next: &mut BTreeMap<PathBuf, Arc<[u8]>>) -> io::Result<Arc<[u8]>> {
        let bytes: Arc<[u8]> = read_file(path)?.into();
        let previous = self.0.as_ref().map(|all| all.get(path).map_or(b"".as_slice(), |it| &**it));
        truncation::check(&bytes, previous).map_err(io::Error::other)?;

        // A copy starts by emptying its target.
        if !bytes.is_empty() {
            next.insert(path.to_owned(), bytes.clone());
        }
        Ok(bytes)
    }
}

/// Lists the files. Blocks.
pub(crate) fn read(root: &Path) -> Contents {
    let mut now = Contents { root: root.to_owned(), ..Contents::default() };
    if !fs::metadata(root).is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        now.visit(root, 0);
    }
    now.errors.sort();
    now
}

fn is_manifest(path: &Path) -> bool {
    path.extension().is_some_and(|it| it == "yaml" || it == "yml" || it == "json")
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_FILE_SIZE + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_SIZE {
        return Err(io::Error::other("it is larger than 32 MiB; split it"));
    }
    Ok(bytes)
}

impl Contents {
    pub(crate) fn exists(&self) -> bool {
        !self.directories.is_empty()
    }

    /// Whether the directory still has these contents.
    pub(crate) async fn is_current(self: &Arc<Self>) -> bool {
        let this = self.clone();
        tokio::task::spawn_blocking(move || read(&this.root) == *this).await.unwrap_or(false)
    }

    /// Locates a file, as far as its directories exist.
    pub(crate) fn source(&self, file: &str) -> Source {
        let path = self.root.join(file);
        let mut directories: Vec<_> =
            path.ancestors().filter_map(|it| self.directories.get(it)).copied().collect();
        directories.reverse();
        Source { file: file.to_owned(), directories }
    }

    /// Whether an object that is no longer at `source` was removed on purpose: its file was edited, or was deleted from
    /// the very directory that had it.
    pub(crate) fn is_available(&self, source: &Source) -> bool {
        match self.files.get(&self.root.join(&source.file)) {
            Some((_, size, ..)) => *size > MAX_EMPTY_SIZE,
            None => self.exists() && source.directories.starts_with(&self.source(&source.file).directories),
        }
    }

    fn visit(&mut self, path: &Path, depth: usize) {
        if let Err(error) = self.try_visit(path, depth) {
            self.errors.push(format!("{}: {error}", path.display()));
        }
    }

    fn try_visit(&mut self, path: &Path, depth: usize) -> io::Result<()> {
        let about = fs::metadata(path)?;
        if about.is_file() && is_manifest(path) && depth > 0 {
            self.files.insert(path.to_owned(), (about.ino(), about.len(), about.ctime(), about.ctime_nsec()));
        } else if about.is_dir() && depth > MAX_DEPTH {
            return Err(io::Error::other("the directories are nested too deeply, or a link forms a loop"));
        } else if about.is_dir() || depth == 0 {
            self.directories.insert(path.to_owned(), identify(&about));
            for entry in fs::read_dir(path)? {
                let entry = entry?;
                if !entry.file_name().as_encoded_bytes().starts_with(b".") {
                    self.visit(&entry.path(), depth + 1);
                }
            }
        }
        Ok(())
    }

    /// Returns the manifests of all valid files, and an error for each other file. Blocks.
    pub(crate) fn parse(&self, versions: &mut Versions) -> (Vec<Manifest>, Vec<String>) {
        let (mut manifests, mut errors) = (Vec::new(), self.errors.clone());
        let being_written = LazyCell::new(orlop_policy_file::writers::open_files);
        let mut next = versions.0.clone().unwrap_or_default();
        next.retain(|path, _| self.files.contains_key(path));

        for path in self.files.keys() {
            let name = path.strip_prefix(&self.root).unwrap_or(path).to_string_lossy();
            if path.canonicalize().is_ok_and(|path| being_written.contains(&path)) {
                errors.push(format!("{name}: a process still has it open for writing"));
                continue;
            }

            match versions.read(path, &mut next).map(|bytes| manifest::parse(&name, &bytes)) {
                Ok(Ok(found)) => manifests.extend(found),
                Ok(Err(error)) => errors.push(format!("{name}: {error}")),
                Err(error) => errors.push(format!("{name}: {error}")),
            }
        }

        versions.0 = Some(next);
        (manifests, errors)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(name: &str) -> String {
        format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n")
    }

    #[test]
    fn manifests_are_found_in_order_and_one_bad_file_spares_the_others() {
        let root = tempfile::tempdir().unwrap();
        assert!(!read(&root.path().join("missing")).exists());
        fs::create_dir_all(root.path().join("b/.git")).unwrap();
        for name in ["c.yml", "b/z.yaml", "a.yaml", "a.yaml.skip", ".a.yaml", "b/.git/x.yaml", "README.md"] {
            fs::write(root.path().join(name), map("x")).unwrap();
        }
        fs::write(root.path().join("bad.json"), "{").unwrap();
        std::os::unix::fs::symlink("gone", root.path().join("link.yaml")).unwrap();
        let (manifests, errors) = read(root.path()).parse(&mut Versions::default());
        assert_eq!(manifests.iter().map(|it| &*it.file).collect::<Vec<_>>(), ["a.yaml", "b/z.yaml", "c.yml"]);
        assert!(
            errors.len() == 2 && errors[0].contains("link.yaml") && errors[1].starts_with("bad.json: "),
            "{errors:?}"
        );
    }

    #[test]
    fn only_a_change_gives_new_contents() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("a.yaml"), map("a")).unwrap();
        let first = read(root.path());
        assert!(first == read(root.path()));
        fs::write(root.path().join("a.yaml"), map("ab")).unwrap();
        assert!(first != read(root.path()));
    }

    #[test]
    fn only_an_edit_or_a_deletion_in_the_same_directory_removes_objects() {
        let scratch = tempfile::tempdir().unwrap();
        let root = scratch.path().join("manifests");
        let file = root.join("disk/shop/a.yaml");
        fs::create_dir_all(root.join("disk/shop")).unwrap();
        fs::write(&file, map("a")).unwrap();
        let source = read(&root).source("disk/shop/a.yaml");
        let is_available = || read(&root).is_available(&source);
        assert!(is_available() && !read(&root).is_available(&Source::default()));

        // What an unmounted disk and a restore on a new disk leave behind.
        for directory in [root.clone(), root.join("disk")] {
            fs::rename(&directory, scratch.path().join("away")).unwrap();
            fs::create_dir(&directory).unwrap();
            fs::write(directory.join("other.yaml"), map("b")).unwrap();
            assert!(!is_available());
            fs::remove_dir_all(&directory).unwrap();
            fs::rename(scratch.path().join("away"), &directory).unwrap();
        }

        fs::write(&file, "\n").unwrap();
        assert!(!is_available());
        fs::remove_file(&file).unwrap();
        assert!(is_available());
        fs::remove_dir_all(root.join("disk")).unwrap();
        assert!(is_available());
        fs::remove_dir(&root).unwrap();
        assert!(!is_available());
    }

    #[test]
    fn a_file_is_not_applied_until_its_writer_has_closed_it() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("a.yaml");
        fs::write(&path, map("a")).unwrap();
        let _reader = File::open(&path).unwrap();
        let writer = File::options().append(true).open(&path).unwrap();

        let (manifests, errors) = read(root.path()).parse(&mut Versions::default());
        assert!(manifests.is_empty() && errors[0].contains("open for writing"));
        drop(writer);
        assert_eq!(read(root.path()).parse(&mut Versions::default()).0.len(), 1);
    }

    #[test]
    fn an_aborted_copy_is_not_applied() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("a.yaml");
        let mut versions = Versions::default();
        let complete = format!("{}data:\n  limit: many\n", map("a"));
        fs::write(&path, &complete).unwrap();
        assert_eq!(read(root.path()).parse(&mut versions).0.len(), 1);

        fs::write(&path, complete.trim_end_matches("ny\n")).unwrap();
        for _ in 0..2 {
            let (manifests, errors) = read(root.path()).parse(&mut versions);
            assert!(manifests.is_empty() && errors[0].contains("cut off"));
        }

        fs::write(&path, map("a")).unwrap();
        assert_eq!(read(root.path()).parse(&mut versions).0.len(), 1);
    }
}
