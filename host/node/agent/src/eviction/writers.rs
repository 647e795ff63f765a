//! Finds out which of the pods that mount a volume made it grow.
//!
//! Two walks of the volume tell which files grew. Every container has mounts of its own, so the kernel tells which pod
//! wrote those files. It does not report new directories and links, writes through `mmap`, or what a container wrote
//! before a scan found it. Such growth has no known writer.

use super::fanotify::{FileId, WriteWatch};
use super::filesystem::Filesystem;
use super::thresholds::Signal;
use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io, mem};

/// A pod that can write volumes.
pub(super) struct User {
    pub(super) uid: Box<str>,
    pub(super) pids: Vec<String>,
    pub(super) volumes: Vec<PathBuf>,
}

/// The files that a pod has written.
struct Writes {
    watch: WriteWatch,
    latest: HashSet<FileId>,
    /// A file that is written during a walk may show its growth only in the next.
    earlier: HashSet<FileId>,
}

/// The files of a volume.
#[derive(Default)]
struct Files {
    /// Amounts by a hash of the path, so that replacing a file is not growth.
    amounts: HashMap<u64, i64>,
    /// The growth between the last two walks.
    grown: HashMap<FileId, i64>,
}

impl Files {
    fn walk(&mut self, volume: &Path, filesystem: &Filesystem, signal: Signal) {
        let before = mem::take(&mut self.amounts);
        self.amounts = HashMap::with_hasher(before.hasher().clone());
        self.grown.clear();

        let mut directories = vec![volume.to_owned()];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                let path = entry.path();
                if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                    directories.extend(filesystem.holds(&path).then_some(path));
                    continue;
                }

                let Ok(file) = entry.metadata() else { continue };
                let amount = if signal.counts_inodes() { 1 } else { file.blocks().cast_signed() * 512 };
                let key = before.hasher().hash_one(&path);
                self.amounts.insert(key, amount);

                let growth = amount - before.get(&key).unwrap_or(&0);
                if growth > 0 {
                    self.grown.insert((file.dev(), file.ino()), growth);
                }
            }
        }
    }
}

/// What is known about the writers of one file system's volumes.
#[derive(Default)]
pub(super) struct Writers {
    pods: HashMap<Box<str>, Writes>,
    volumes: HashMap<PathBuf, Files>,
}

impl Writers {
    /// Records what grew and who wrote since the last call, and watches new containers. Blocks.
    pub(super) fn observe(&mut self, users: &[User], filesystem: &Filesystem, signal: Signal) {
        let volumes: HashSet<_> = users.iter().flat_map(|user| &user.volumes).collect();
        self.volumes.retain(|path, _| volumes.contains(path));
        for path in volumes {
            self.volumes.entry(path.clone()).or_default().walk(path, filesystem, signal);
        }

        self.pods.retain(|uid, _| users.iter().any(|user| user.uid == *uid));
        for user in users {
            if let Err(error) = self.watch(user, filesystem) {
                tracing::debug!(uid = &*user.uid, %error, "cannot watch which files a pod writes");
            }
        }
    }

    fn watch(&mut self, user: &User, filesystem: &Filesystem) -> io::Result<()> {
        let mut writes = match self.pods.remove(&user.uid) {
            Some(writes) => writes,
            None => Writes { watch: WriteWatch::new()?, latest: HashSet::new(), earlier: HashSet::new() },
        };
        writes.earlier = mem::replace(&mut writes.latest, writes.watch.drain());

        let mut namespaces = HashSet::new();
        let pids = user
            .pids
            .iter()
            .filter(|pid| namespaces.insert(fs::read_link(format!("/proc/{pid}/ns/mnt")).ok()));
        let mut mounts = pids.flat_map(|pid| filesystem.open_own_mounts_of(pid));
        let result = mounts.try_for_each(|mount| writes.watch.add_mount(&mount));

        self.pods.insert(user.uid.clone(), writes);
        result
    }

    /// Returns the pod whose files grew most, if pods wrote the files that hold at least half of a volume's `growth`.
    pub(super) fn of(&self, volume: &Path, growth: i64) -> Option<&str> {
        let written = self.pods.iter().map(|(uid, writes)| (&**uid, writes.latest.union(&writes.earlier)));
        largest_writer(written, &self.volumes.get(volume)?.grown, growth)
    }
}

fn largest_writer<'a>(
    written: impl Iterator<Item = (&'a str, impl Iterator<Item = &'a FileId>)>,
    grown: &HashMap<FileId, i64>,
    growth: i64,
) -> Option<&'a str> {
    let mut explained = HashMap::new();
    let shares = written.map(|(uid, files)| {
        let own: Vec<_> = files.filter_map(|file| Some((*file, *grown.get(file)?))).collect();
        let share: i64 = own.iter().map(|(_, amount)| amount).sum();
        explained.extend(own);
        (share, uid)
    });

    let (_, uid) = shares.max()?;
    (explained.values().sum::<i64>() * 2 >= growth).then_some(uid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_is_blamed_only_on_a_pod_that_wrote_the_files_that_grew() {
        let grown = [((0, 1), 600), ((0, 2), 300), ((0, 3), 100)].into();

        // The files that the pods `a` and `b` wrote.
        for (name, a, b, expected) in [
            ("a reader", &[(0, 1)][..], &[][..], Some("a")),
            ("a rewriter", &[(0, 1)], &[(0, 9)], Some("a")),
            ("two writers", &[(0, 2)], &[(0, 1), (0, 3)], Some("b")),
            ("another process wrote most", &[(0, 2)], &[(0, 2), (0, 3)], None),
            ("no writes", &[], &[], None),
        ] {
            let written = [("a", a.iter()), ("b", b.iter())].into_iter();
            assert_eq!(largest_writer(written, &grown, 1000), expected, "{name}");
        }
    }
}
