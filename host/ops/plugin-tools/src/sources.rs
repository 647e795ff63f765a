//! Finds the source files of a project that have changed, by comparing snapshots.
//!
//! Unlike inotify, this works in directories that are shared with a virtual machine, and needs no special cases for
//! files and directories that are replaced.

use crate::languages::language_of;
use crate::project::BuildPlan;
use orlop_plugin::Digest;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The maximum number of watched files and directories.
const MAX_ENTRIES: usize = 20_000;
/// The number of files and directories that are examined around a single source file.
const MAX_NEIGHBORS: usize = 500;
/// Larger files are compared only by their metadata.
const MAX_HASHED_BYTES: u64 = 16 << 20;

/// The directories of a project that hold build output and golden tests.
const IGNORED_DIRECTORIES: [&str; 2] = ["target", "tests"];
/// Written by build tools. Vim creates `4913` to test whether a directory is writable.
const IGNORED_NAMES: [&str; 4] = ["node_modules", "__pycache__", "Cargo.lock", "4913"];
/// Editors' temporary files and backups, logs and documentation.
const IGNORED_SUFFIXES: [&str; 8] = ["~", "#", "___", ".swp", ".tmp", ".bak", ".log", ".md"];
/// These mark cargo's target directory and a Python environment, whatever their names.
const IGNORED_MARKERS: [&str; 2] = ["CACHEDIR.TAG", "pyvenv.cfg"];

/// A project is too large to watch. Its author must exclude something.
#[derive(Debug, thiserror::Error)]
#[error(
    "{} has more than {MAX_ENTRIES} files; list those that the build does not read under `ignore` in orlop-plugin.json",
    .0.display()
)]
pub struct TooManyFiles(PathBuf);

/// Identifies a file, whatever the path to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FileId {
    device: u64,
    inode: u64,
}

impl From<&Metadata> for FileId {
    fn from(metadata: &Metadata) -> Self {
        Self { device: metadata.dev(), inode: metadata.ino() }
    }
}

/// The metadata that changes when a file is saved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Stamp {
    id: FileId,
    size: u64,
    modified: Option<SystemTime>,
    /// The inode's change time, in seconds and nanoseconds. It also reveals `cp -p` and `chmod`.
    changed: (i64, i64),
}

#[derive(Clone, Copy, Debug)]
struct Version {
    stamp: Stamp,
    /// Unset if the file is too large or unreadable.
    digest: Option<Digest>,
}

/// The source files of a project at one time, by relative path.
#[derive(Clone, Debug, Default)]
pub struct Snapshot(BTreeMap<PathBuf, Version>);

impl Snapshot {
    /// Takes the next snapshot, without the `excluded` files and directories. Only files that were saved since this one
    /// are read. What cannot be listed counts as absent; the build reports it if it matters.
    ///
    /// # Errors
    /// [`TooManyFiles`]
    pub fn rescan(&self, project: &Path, excluded: &[PathBuf]) -> Result<Self, TooManyFiles> {
        let mut skipped = excluded_files(project, excluded);
        let mut files = BTreeMap::new();
        let mut pending = vec![PathBuf::new()];

        while let Some(relative) = pending.pop() {
            let path = project.join(&relative);
            let Ok(metadata) = fs::metadata(&path) else { continue };
            // Each file is visited once, so symbolic links cannot cause a cycle.
            if !skipped.insert(FileId::from(&metadata)) {
                continue;
            }

            if metadata.is_file() {
                let version = read_version(&path, &metadata, self.0.get(&relative));
                files.insert(relative, version);
            } else if !IGNORED_MARKERS.iter().any(|marker| path.join(marker).exists()) {
                let names =
                    fs::read_dir(&path).into_iter().flatten().flatten().map(|entry| entry.file_name());
                let sources = names.filter(|name| !is_ignored(&name.to_string_lossy()));
                pending.extend(sources.take(MAX_ENTRIES).map(|name| relative.join(name)));
            }

            if skipped.len() + pending.len() > MAX_ENTRIES {
                return Err(TooManyFiles(project.to_owned()));
            }
        }
        Ok(Self(files))
    }

    /// Like [`Self::rescan`] for a single source file, whose directory may hold anything. The snapshot has the files that
    /// it `imports`, and the nearest files in its language, which it may begin to import.
    #[must_use]
    pub fn rescan_around(&self, file: &Path, imports: &BTreeSet<PathBuf>) -> Self {
        let directory = file.parent().unwrap_or(file);
        let mut names = imports.clone();
        names.extend(file.file_name().map(PathBuf::from));

        let mut budget = MAX_NEIGHBORS;
        let mut pending = VecDeque::from([PathBuf::new()]);
        while let Some(relative) = pending.pop_front() {
            for entry in fs::read_dir(directory.join(&relative)).into_iter().flatten().flatten().take(budget)
            {
                budget -= 1;
                let name = relative.join(entry.file_name());
                if is_ignored(&entry.file_name().to_string_lossy()) {
                    continue;
                }

                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    pending.push_back(name);
                } else if language_of(&name) == language_of(file) {
                    names.insert(name);
                }
            }
        }

        let version = |name: PathBuf| {
            let path = directory.join(&name);
            let metadata = fs::metadata(&path).ok().filter(Metadata::is_file)?;
            let version = read_version(&path, &metadata, self.0.get(&name));
            Some((name, version))
        };
        Self(names.into_iter().filter_map(version).collect())
    }

    /// Returns the part of the snapshot that has these names.
    #[must_use]
    pub fn only(&self, names: &BTreeSet<PathBuf>) -> Self {
        Self(names.iter().filter_map(|name| Some((name.clone(), *self.0.get(name)?))).collect())
    }

    /// Returns a file that was added, removed or saved, even with the same contents.
    #[must_use]
    pub fn saved_since(&self, earlier: &Self) -> Option<PathBuf> {
        self.difference(earlier, |a, b| a.stamp == b.stamp)
    }

    /// Returns a file that was added or removed, or has other contents.
    #[must_use]
    pub fn edited_since(&self, earlier: &Self) -> Option<PathBuf> {
        self.difference(earlier, |a, b| a.stamp == b.stamp || (a.digest.is_some() && a.digest == b.digest))
    }

    /// Returns the relative paths of the files, in order.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.0.keys()
    }

    /// Returns a digest of the names and contents of all files.
    pub(crate) fn digest(&self) -> Digest {
        let lines = self.0.iter().map(|(path, version)| match version.digest {
            Some(digest) => format!("{path:?} {digest}\n"),
            None => format!("{path:?} {:?}\n", version.stamp),
        });
        Digest::of(lines.collect::<String>().as_bytes())
    }

    fn difference(&self, earlier: &Self, is_same: fn(&Version, &Version) -> bool) -> Option<PathBuf> {
        let differs = |path: &&PathBuf| match (self.0.get(*path), earlier.0.get(*path)) {
            (Some(now), Some(before)) => !is_same(now, before),
            _ => true,
        };
        self.0.keys().chain(earlier.0.keys()).find(differs).cloned()
    }
}

fn excluded_files(project: &Path, excluded: &[PathBuf]) -> BTreeSet<FileId> {
    let mut relative = Vec::from(IGNORED_DIRECTORIES.map(PathBuf::from));
    if let Ok(plan) = BuildPlan::load(project) {
        // Without commands, the artifact is itself the source.
        if !plan.build.is_empty() {
            relative.push(plan.artifact.into());
        }
        relative.extend(plan.ignore);
    }

    let paths = relative.iter().map(|path| project.join(path)).chain(excluded.iter().cloned());
    paths.flat_map(fs::metadata).map(|metadata| FileId::from(&metadata)).collect()
}

/// Whether a file or directory of this name is not a source.
pub(crate) fn is_ignored(name: &str) -> bool {
    (name.starts_with('.') && name != ".cargo")
        || IGNORED_NAMES.contains(&name)
        || IGNORED_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
}

fn read_version(path: &Path, metadata: &Metadata, known: Option<&Version>) -> Version {
    let stamp = Stamp {
        id: metadata.into(),
        size: metadata.len(),
        modified: metadata.modified().ok(),
        changed: (metadata.ctime(), metadata.ctime_nsec()),
    };
    match known {
        Some(known) if known.stamp == stamp => *known,
        _ if stamp.size > MAX_HASHED_BYTES => Version { stamp, digest: None },
        _ => Version { stamp, digest: fs::read(path).ok().map(|bytes| Digest::of(&bytes)) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Saves a file atomically, as editors do.
    fn save(project: &Path, file: &str, text: &str) {
        let path = project.join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        orlop_durable::write_unsynced(&path, text.as_bytes(), orlop_durable::PUBLIC).unwrap();
    }

    #[test]
    fn only_sources_are_watched() {
        let directory = tempfile::tempdir().unwrap();
        let project = directory.path();
        let plan = r#"{"name": "t", "language": "C", "build": [["cc"]], "artifact": "t.wasm", "ignore": ["./gen/"]}"#;
        let sources = [".cargo/config.toml", "orlop-plugin.json", "src/lib.rs", "src/target/tests/a.rs"];
        let others = "t.wasm gen/a.c target/a tests/a.json src/.lib.rs.swp src/lib.rs~ src/#lib.rs# src/4913 Cargo.lock \
                      .git/index a/__pycache__/b env/pyvenv.cfg out/CACHEDIR.TAG cluster/store dev.log";
        for file in others.split(' ').chain(sources) {
            save(project, file, plan);
        }
        std::os::unix::fs::symlink("..", project.join("src/cycle")).unwrap();

        let snapshot = Snapshot::default().rescan(project, &[project.join("cluster")]).unwrap();
        assert_eq!(Vec::from_iter(snapshot.0.into_keys()), sources.map(PathBuf::from));
    }

    #[test]
    fn an_edit_is_found_if_it_keeps_the_size_and_modification_time() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("a");
        let overwrite = |text: &str| {
            fs::write(&file, text).unwrap();
            fs::File::open(&file).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
            let metadata = fs::metadata(&file).unwrap();
            (metadata.ctime(), metadata.ctime_nsec())
        };

        let first = overwrite("1");
        let before = Snapshot::default().rescan(directory.path(), &[]).unwrap();

        // The file system's clock advances in steps.
        while overwrite("2") == first {}
        assert_eq!(before.rescan(directory.path(), &[]).unwrap().edited_since(&before), Some("a".into()));
    }

    #[test]
    fn a_save_is_an_edit_only_if_the_contents_differ() {
        let directory = tempfile::tempdir().unwrap();
        let project = directory.path();
        let mut before = Snapshot::default();

        for (file, text, is_edit) in
            [("a", "1", true), ("a", "1", false), ("a", "2", true), ("new/b", "", true)]
        {
            save(project, file, text);
            let after = before.rescan(project, &[]).unwrap();
            assert_eq!(after.saved_since(&before), Some(file.into()));
            assert_eq!(after.edited_since(&before).is_some(), is_edit, "{file}: {text}");
            before = after;
        }
        assert_eq!(before.rescan(project, &[]).unwrap().saved_since(&before), None);

        fs::remove_dir_all(project).unwrap();
        assert_eq!(before.rescan(project, &[]).unwrap().edited_since(&before), Some("a".into()));
    }
}
