//! A directory of interpreters.
//!
//! - `KEY.wasm` is a module, under the digest of its sources. Most interpreters are not reproducible, so
//!   reusing the same bytes is also what keeps their native code cached. `KEY.lock` is locked during its build.
//! - `DIGEST.chunks` holds the chunks of the module with that digest: [`CHUNKS_HEADER`], then the length and the data of
//!   each.

use orlop_plugin::{Digest, ModuleParts};
use orlop_plugin_set::chunks::Chunk;
use orlop_plugin_set::interpreter::Packed;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The number of files of each kind. The least recently used ones are removed.
const MAX_CACHED: usize = 16;

const MODULE: &str = "wasm";
const CHUNKS: &str = "chunks";
const LOCK: &str = "lock";
const CHUNKS_HEADER: &[u8] = b"orlop:chunks/1\n";

#[derive(Clone, Debug)]
pub(super) struct Cache {
    directory: PathBuf,
}

impl Cache {
    pub(super) const fn new(directory: PathBuf) -> Self {
        Self { directory }
    }

    /// Returns a module unless it is truncated.
    pub(super) fn module(&self, key: Digest) -> Option<Vec<u8>> {
        read_and_touch(&self.path(key, MODULE)).filter(|wasm| ModuleParts::split(wasm).is_ok())
    }

    /// Waits for other builds of a module, unless the file system has no locks.
    pub(super) fn lock(&self, key: Digest) -> io::Result<File> {
        self.create()?;
        let file = File::create(self.path(key, LOCK))?;
        if let Err(TryLockError::WouldBlock) = file.try_lock() {
            eprintln!("waiting for another build of the interpreter");
            file.lock()?;
        }
        Ok(file)
    }

    pub(super) fn put_module(&self, key: Digest, wasm: &[u8]) -> io::Result<()> {
        orlop_durable::write(self.path(key, MODULE), wasm, orlop_durable::PRIVATE)?;
        self.trim(MODULE);
        Ok(())
    }

    /// Returns the chunks of the module with this digest, unless they are damaged.
    pub(super) fn packed(&self, module: Digest) -> Option<Packed> {
        decode(&read_and_touch(&self.path(module, CHUNKS))?)
    }

    pub(super) fn all_packed(&self) -> impl Iterator<Item = Packed> {
        self.entries(CHUNKS).into_iter().filter_map(|path| decode(&fs::read(path).ok()?))
    }

    pub(super) fn put_packed(&self, module: Digest, packed: &Packed) -> io::Result<()> {
        let mut bytes = CHUNKS_HEADER.to_vec();
        for chunk in &packed.chunks {
            bytes.extend(u32::try_from(chunk.data.len()).map_err(io::Error::other)?.to_be_bytes());
            bytes.extend_from_slice(&chunk.data);
        }

        self.create()?;
        orlop_durable::write_unsynced(self.path(module, CHUNKS), bytes, orlop_durable::PRIVATE)?;
        self.trim(CHUNKS);
        Ok(())
    }

    fn create(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)
    }

    fn path(&self, key: Digest, extension: &str) -> PathBuf {
        self.directory.join(key.hex()).with_extension(extension)
    }

    /// Lists the cache's own files of one kind, the most recently used first.
    fn entries(&self, extension: &str) -> Vec<PathBuf> {
        let is_entry = |path: &PathBuf| {
            let stem = path.file_stem().unwrap_or_default().to_string_lossy();
            path.extension().is_some_and(|found| found == extension)
                && orlop_plugin_set::chunks::is_hex(&stem)
        };
        let files = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let mut entries: Vec<PathBuf> = files.map(|file| file.path()).filter(is_entry).collect();

        entries.sort_by_cached_key(|path| path.metadata().and_then(|metadata| metadata.modified()).ok());
        entries.reverse();
        entries
    }

    /// A file that cannot be removed is tried again after the next write.
    fn trim(&self, extension: &str) {
        for path in self.entries(extension).iter().skip(MAX_CACHED) {
            let _ = fs::remove_file(path).and_then(|()| fs::remove_file(path.with_extension(LOCK)));
        }
    }
}

fn read_and_touch(path: &Path) -> Option<Vec<u8>> {
    let bytes = fs::read(path).ok()?;
    let _ = File::open(path).and_then(|file| file.set_modified(SystemTime::now()));
    Some(bytes)
}

fn decode(bytes: &[u8]) -> Option<Packed> {
    let mut rest = bytes.strip_prefix(CHUNKS_HEADER)?;
    let mut chunks = Vec::new();
    while let Some((length, after_length)) = rest.split_first_chunk() {
        let (data, after_data) = after_length.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        chunks.push(Chunk::from_data(data.to_vec()));
        rest = after_data;
    }
    Packed::from_chunks(chunks)
}
