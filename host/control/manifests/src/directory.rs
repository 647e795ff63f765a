//! Reads the directory of manifests.

use crate::manifest::{self, Manifest};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const MAX_FILE_SIZE: u64 = 32 << 20;
const MAX_DEPTH: usize = 8;

/// The inode, size and change time of a file.
type Stamp = (u64, u64, i64, i64);

/// The files of the directory at one time.
#[derive(Default)]
pub(crate) struct Contents {
    /// Sorted by path.
    files: Vec<(PathBuf, Stamp)>,
    /// What could not be listed.
    errors: Vec<String>,
    root: PathBuf,
}

/// Lists the files. Returns `last` itself if nothing has changed, and `None` if the directory does not exist.
pub(crate) fn read(root: &Path, last: Option<Arc<Contents>>) -> Option<Arc<Contents>> {
    if fs::metadata(root).is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        return None;
    }
    let mut now = Contents { root: root.to_owned(), ..Contents::default() };
    now.visit(root, 0);
    now.files.sort();
    now.errors.sort();
    let is_same = |last: &Arc<Contents>| (&last.files, &last.errors) == (&now.files, &now.errors);
    Some(last.filter(is_same).unwrap_or_else(|| Arc::new(now)))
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
    fn visit(&mut self, path: &Path, depth: usize) {
        if let Err(error) = self.try_visit(path, depth) {
            self.errors.push(format!("{}: {error}", path.display()));
        }
    }

    fn try_visit(&mut self, path: &Path, depth: usize) -> io::Result<()> {
        let about = fs::metadata(path)?;
        if about.is_file() && is_manifest(path) && depth > 0 {
            self.files.push((path.to_owned(), (about.ino(), about.len(), about.ctime(), about.ctime_nsec())));
        } else if about.is_dir() && depth > MAX_DEPTH {
            return Err(io::Error::other("the directories are nested too deeply, or a link forms a loop"));
        } else if about.is_dir() || depth == 0 {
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
    pub(crate) fn parse(&self) -> (Vec<Manifest>, Vec<String>) {
        let (mut manifests, mut errors) = (Vec::new(), self.errors.clone());
        for (path, _) in &self.files {
            let name = path.strip_prefix(&self.root).unwrap_or(path).to_string_lossy();
            match read_file(path).map(|bytes| manifest::parse(&name, &bytes)) {
                Ok(Ok(found)) => manifests.extend(found),
                Ok(Err(error)) => errors.push(format!("{name}: {error}")),
                Err(error) => errors.push(format!("{name}: {error}")),
            }
        }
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
        assert!(read(&root.path().join("missing"), None).is_none());
        fs::create_dir_all(root.path().join("b/.git")).unwrap();
        for name in ["c.yml", "b/z.yaml", "a.yaml", "a.yaml.skip", ".a.yaml", "b/.git/x.yaml", "README.md"] {
            fs::write(root.path().join(name), map("x")).unwrap();
        }
        fs::write(root.path().join("bad.json"), "{").unwrap();
        std::os::unix::fs::symlink("gone", root.path().join("link.yaml")).unwrap();
        let (manifests, errors) = read(root.path(), None).unwrap().parse();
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
        let first = read(root.path(), None).unwrap();
        assert!(Arc::ptr_eq(&first, &read(root.path(), Some(first.clone())).unwrap()));
        fs::write(root.path().join("a.yaml"), map("ab")).unwrap();
        assert!(!Arc::ptr_eq(&first, &read(root.path(), Some(first.clone())).unwrap()));
    }
}
