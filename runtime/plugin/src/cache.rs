//! An on-disk cache of compiled code, keyed by digest and by the engine's compatibility hash.
//!
//! Loaded code runs natively, so the cache is as trusted as this binary. Only our user can access the directory, and it
//! contains only code that this binary embeds, or has compiled from validated WebAssembly. Files are written under a
//! temporary name and renamed. A checksum file next to each detects torn writes.
//!
//! Invariant: the only user-derived input to [`Cache::load`] is a digest that this process computed from the
//! WebAssembly bytes.

use crate::compile::Digest;
use nix::fcntl::{Flock, FlockArg};
use orlop_durable::{PRIVATE, write_unsynced};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use wasmtime::Engine;
use wasmtime::component::Component;

/// The maximum number of cached files. The oldest are removed first.
const MAX_FILES: usize = 256;
/// The maximum total size of cached code. A plugin that embeds an interpreter takes tens of megabytes.
const MAX_BYTES: u64 = 2 << 30;
/// The name prefix of the file that a process locks while it compiles.
const LOCK: &str = "lock-";
/// The extension of checksum files. The checksum must be cheap, because every startup reads all compiled plugins.
const CHECKSUM: &str = "crc32";

pub(crate) struct Cache {
    directory: PathBuf,
    compatibility: String,
}

impl Cache {
    /// Opens `directory` and creates it if necessary.
    ///
    /// # Errors
    /// Fails if the directory cannot be created or if another user can write to it.
    pub(crate) fn open(directory: &Path, compatibility: String) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let meta = fs::symlink_metadata(directory)?;
        let ours = meta.is_dir() && meta.uid() == nix::unistd::geteuid().as_raw() && meta.mode() & 0o077 == 0;
        if !ours {
            return Err(io::Error::new(
                io::ErrorKind::PermissionDenied,
                "the cache of compiled plugins must be a directory owned by the current user with mode 0700",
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

    /// Waits until no other process is compiling the same bytes. If locking fails, both compile, and either result is
    /// valid.
    pub(crate) fn lock_compilation(&self, digest: &Digest) -> Option<Flock<File>> {
        let path = self.directory.join(format!("{LOCK}{}", digest.hex()));
        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path).ok()?;
        Flock::lock(file, FlockArg::LockExclusive).ok()
    }

    /// Returns the cached component for `digest`, with its code mapped from the file.
    pub(crate) fn load(&self, engine: &Engine, digest: &Digest) -> Option<Component> {
        let path = self.path(digest);
        let expected = fs::read(path.with_extension(CHECKSUM)).ok()?;
        if checksum(&path).ok()?.as_slice() != expected {
            tracing::warn!(path = %path.display(), "compiled plugin is damaged, compiling it again");
            return None;
        }
        deserialize(engine, &path)
    }

    /// Stores a serialized component and returns it mapped from the file, so that its code can be paged.
    pub(crate) fn store(
        &self,
        engine: &Engine,
        digest: &Digest,
        code: &[u8],
    ) -> io::Result<Option<Component>> {
        let path = self.path(digest);
        // A file that a power cut damaged fails its checksum and is compiled again.
        write_unsynced(&path, code, PRIVATE)?;
        write_unsynced(path.with_extension(CHECKSUM), crc32fast::hash(code).to_be_bytes(), PRIVATE)?;
        Ok(deserialize(engine, &path))
    }

    /// Removes the oldest files beyond the limits, and partial files left by a killed process.
    pub(crate) fn trim(&self) {
        let Ok(entries) = fs::read_dir(&self.directory) else { return };
        let mut files: Vec<(std::time::SystemTime, u64, PathBuf)> = Vec::new();
        for entry in entries.flatten().filter(|entry| is_cache_file(&entry.file_name().to_string_lossy())) {
            let path = entry.path();
            let Ok(meta) = entry.metadata() else { continue };
            let Ok(modified) = meta.modified() else { continue };
            let old = modified.elapsed().is_ok_and(|age| age.as_secs() > 3600);
            let name = entry.file_name();
            let name = name.to_string_lossy();
            if old && (name.ends_with(".new") || name.starts_with(LOCK)) {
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

/// Whether the cache has created a file of this name. The directory may also contain a user's own files.
fn is_cache_file(name: &str) -> bool {
    let name = name.strip_prefix('.').unwrap_or(name);
    let digest = name.strip_prefix(LOCK).or_else(|| Some(name.split_once('-')?.0));
    digest.is_some_and(|digest| digest.len() == 64 && digest.bytes().all(|byte| byte.is_ascii_hexdigit()))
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

#[expect(
    unsafe_code,
    reason = "loading compiled code is inherently unsafe; only our user can write to the directory"
)]
fn deserialize(engine: &Engine, path: &Path) -> Option<Component> {
    // SAFETY: the file is in a directory that only our user can write to (checked in `Cache::open`). `Cache::store`
    // wrote it from a component that this binary embeds or compiled, under a name that contains the engine's
    // compatibility hash. wasmtime checks the version and settings again.
    match unsafe { Component::deserialize_file(engine, path) } {
        Ok(component) => Some(component),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot map a compiled plugin from the cache");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_files_are_removed_when_the_cache_is_too_large() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("compiled");
        let cache = Cache::open(&directory, "test".to_owned()).unwrap();
        let begin = std::time::SystemTime::UNIX_EPOCH;
        for age in 0..4_u64 {
            let file = File::create(directory.join(format!("{age:064}-test.cwasm"))).unwrap();
            file.set_len(MAX_BYTES / 3).unwrap();
            file.set_modified(begin + std::time::Duration::from_secs(1000 - age)).unwrap();
        }
        cache.trim();
        let there = |age: u64| directory.join(format!("{age:064}-test.cwasm")).exists();
        assert_eq!([0, 1, 2, 3].map(there), [true, true, true, false]);
    }

    #[test]
    fn only_the_files_of_the_cache_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let cache = Cache::open(&parent.path().join("compiled"), "test".to_owned()).unwrap();
        let digest = Digest::of(b"one").hex();
        let own = [format!("lock-{digest}"), format!(".{digest}-test.cwasm.1.new")];
        let foreign = ["lock-picking", "notes.new", "debian-12.cwasm", "tmp-results"].map(String::from);
        for name in own.iter().chain(&foreign) {
            let file = File::create(cache.directory.join(name)).unwrap();
            file.set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
        }

        cache.trim();
        assert!(!own.iter().any(|name| cache.directory.join(name).exists()));
        assert!(foreign.iter().all(|name| cache.directory.join(name).exists()));
    }

    #[test]
    fn only_one_process_compiles_a_plugin_at_a_time() {
        let parent = tempfile::tempdir().unwrap();
        let cache = Cache::open(&parent.path().join("compiled"), "test".to_owned()).unwrap();
        let (one, other) = (Digest::of(b"one"), Digest::of(b"other"));
        let held = cache.lock_compilation(&one).unwrap();
        let is_free = || {
            let file = File::open(cache.directory.join(format!("{LOCK}{}", one.hex()))).unwrap();
            Flock::lock(file, FlockArg::LockExclusiveNonblock).is_ok()
        };
        assert!(!is_free());
        assert!(cache.lock_compilation(&other).is_some());
        drop(held);
        assert!(is_free());
    }
}
