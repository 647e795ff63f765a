//! Compiled code on disk, by digest and by the engine's compatibility hash.
//!
//! Loading compiled code runs it, so it is as trusted as this program: the folder belongs to our
//! user and to nobody else, and nothing gets into it but what this process compiled from
//! WebAssembly that it had checked, or a child of it. Files are written under another name and renamed, and carry a
//! checksum beside them against torn writes.
//!
//! Invariant: no path and no byte that comes from a user reaches [`Cache::load`] but the digest of
//! WebAssembly bytes that this process computed.

use crate::compile::Digest;
use nix::fcntl::{Flock, FlockArg};
use orlop_durable::{PRIVATE, write_unsynced};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use wasmtime::Engine;
use wasmtime::component::Component;

/// Files kept; the oldest go first.
const MAX_FILES: usize = 256;
/// Bytes of code kept: plugins with an interpreter inside have tens of megabytes each.
const MAX_BYTES: u64 = 2 << 30;
/// Begins the name of a file that one process locks while it compiles.
const LOCK: &str = "lock-";
/// Ends the name of a checksum: one that costs little, for every start reads all compiled plugins.
const CHECKSUM: &str = "crc32";

pub(crate) struct Cache {
    directory: PathBuf,
    compatibility: String,
}

impl Cache {
    /// Opens `directory`, making it where it is missing.
    ///
    /// # Errors
    /// Where it cannot be made, or where somebody else may write to it.
    pub(crate) fn open(directory: &Path, compatibility: String) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let meta = fs::symlink_metadata(directory)?;
        let ours = meta.is_dir() && meta.uid() == nix::unistd::geteuid().as_raw() && meta.mode() & 0o077 == 0;
        if !ours {
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "the folder of compiled plugins must be a folder of our own user with mode 0700",
            ));
        }
        Ok(Self { directory: directory.to_owned(), compatibility })
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    fn path(&self, digest: &Digest) -> PathBuf {
        self.directory.join(format!("{}-{}.cwasm", digest.hex(), self.compatibility))
    }

    /// Waits until no other process compiles the same bytes. Where that cannot be told, two do, and either result is good.
    pub(crate) fn alone(&self, digest: &Digest) -> Option<Flock<File>> {
        let path = self.directory.join(format!("{LOCK}{}", digest.hex()));
        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path).ok()?;
        Flock::lock(file, FlockArg::LockExclusive).ok()
    }

    /// The component compiled earlier from the bytes with `digest`, its code mapped from the file.
    pub(crate) fn load(&self, engine: &Engine, digest: &Digest) -> Option<Component> {
        let path = self.path(digest);
        let expected = fs::read(path.with_extension(CHECKSUM)).ok()?;
        if checksum(&path).ok()?.as_slice() != expected {
            tracing::warn!(path = %path.display(), "compiled plugin is damaged, compiling it again");
            return None;
        }
        deserialize(engine, &path)
    }

    /// Stores `component` and returns it mapped from the file, so that its code can be paged.
    pub(crate) fn store(
        &self,
        engine: &Engine,
        digest: &Digest,
        component: &Component,
    ) -> io::Result<Option<Component>> {
        let code = component.serialize().map_err(io::Error::other)?;
        let path = self.path(digest);
        self.trim();
        // A file that a power cut damaged fails its checksum and is compiled again.
        write_unsynced(&path, &code, PRIVATE)?;
        write_unsynced(path.with_extension(CHECKSUM), crc32fast::hash(&code).to_be_bytes(), PRIVATE)?;
        Ok(deserialize(engine, &path))
    }

    /// Removes what is too many, oldest first, and what a killed process left half-written.
    fn trim(&self) {
        let Ok(entries) = fs::read_dir(&self.directory) else { return };
        let mut files: Vec<(std::time::SystemTime, u64, PathBuf)> = Vec::new();
        for entry in entries.flatten() {
            let path = entry.path();
            let Ok(meta) = entry.metadata() else { continue };
            let Ok(modified) = meta.modified() else { continue };
            let old = modified.elapsed().is_ok_and(|age| age.as_secs() > 3600);
            let name = entry.file_name();
            let name = name.to_string_lossy();
            if old && (name.starts_with("tmp-") || name.ends_with(".new") || name.starts_with(LOCK)) {
                let _ = fs::remove_file(&path);
            } else if path.extension().is_some_and(|e| e == "sha256") {
                // Of 0.1.0.
                let _ = fs::remove_file(&path);
            } else if path.extension().is_some_and(|e| e == "cwasm") {
                files.push((modified, meta.len(), path));
            }
        }
        files.sort();
        let mut bytes = 0;
        let kept = files.iter().rev().take(MAX_FILES - 1).take_while(|(_, size, _)| {
            bytes += size;
            bytes <= MAX_BYTES
        });
        let excess = files.len().saturating_sub(kept.count());
        for (_, _, path) in files.into_iter().take(excess) {
            let _ = fs::remove_file(path.with_extension(CHECKSUM));
            let _ = fs::remove_file(path);
        }
    }
}

fn checksum(path: &Path) -> io::Result<[u8; 4]> {
    let mut file = File::open(path)?;
    let mut hash = crc32fast::Hasher::new();
    let mut buffer = vec![0; 64 << 10];
    loop {
        let read = file.read(&mut buffer)?;
        let Some(chunk) = buffer.get(..read).filter(|c| !c.is_empty()) else {
            return Ok(hash.finalize().to_be_bytes());
        };
        hash.update(chunk);
    }
}

#[expect(unsafe_code, reason = "loading compiled code is unsafe by nature; the folder is ours alone")]
fn deserialize(engine: &Engine, path: &Path) -> Option<Component> {
    // SAFETY: the file lies in a folder that only our user can write (checked in `Cache::open`),
    // was written by `Cache::store` from a component that this program compiled, under a name that holds the
    // engine's compatibility hash; wasmtime itself checks version and settings once more.
    match unsafe { Component::deserialize_file(engine, path) } {
        Ok(component) => Some(component),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "compiled plugin cannot be loaded, compiling it again");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_too_large_together_goes_oldest_first() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("compiled");
        let cache = Cache::open(&directory, "test".to_owned()).unwrap();
        let begin = std::time::SystemTime::UNIX_EPOCH;
        for age in 0..4_u64 {
            let file = File::create(directory.join(format!("{age}.cwasm"))).unwrap();
            file.set_len(MAX_BYTES / 3).unwrap();
            file.set_modified(begin + std::time::Duration::from_secs(1000 - age)).unwrap();
        }
        cache.trim();
        let there = |age: u64| directory.join(format!("{age}.cwasm")).exists();
        assert_eq!([0, 1, 2, 3].map(there), [true, true, true, false]);
    }

    #[test]
    fn one_at_a_time_compiles_the_same_plugin() {
        let parent = tempfile::tempdir().unwrap();
        let cache = Cache::open(&parent.path().join("compiled"), "test".to_owned()).unwrap();
        let (one, other) = (Digest::of(b"one"), Digest::of(b"other"));
        let held = cache.alone(&one).unwrap();
        let is_free = || {
            let file = File::open(cache.directory.join(format!("{LOCK}{}", one.hex()))).unwrap();
            Flock::lock(file, FlockArg::LockExclusiveNonblock).is_ok()
        };
        assert!(!is_free());
        assert!(cache.alone(&other).is_some());
        drop(held);
        assert!(is_free());
    }
}
