//! The file `reserve`, which holds disk space for the store. When something else fills the disk, the store shrinks the
//! file and keeps working.

use nix::fcntl::{FallocateFlags, fallocate};
use orlop_polling::backoff;
use parking_lot::Mutex;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The minimum time between two releases. Whatever filled the disk may take the released space too, until the node has
/// evicted it. The time doubles with each release, until the reserve grows again.
const RELEASE_INTERVAL: Duration = Duration::from_secs(3);
const MAX_RELEASE_INTERVAL: Duration = Duration::from_secs(60);
/// The free space that a master needs to start: for its own files, and to replay the store's journals.
const START_BYTES: u64 = 32 << 20;

/// Takes the space that a master needs to start from the reserve of the store in `directory`, if the disk lacks it.
/// Blocks.
pub fn make_room_to_start(directory: &Path) {
    if let Some(free) = free_bytes(directory) {
        Reserve::new(directory).release(START_BYTES.saturating_sub(free));
    }
}

/// Returns the available bytes on the file system, or `None` if unknown.
pub(crate) fn free_bytes(directory: &Path) -> Option<u64> {
    let stat = nix::sys::statvfs::statvfs(directory).ok()?;
    Some(stat.blocks_available() * stat.fragment_size())
}

/// See the module.
pub(crate) struct Reserve {
    path: PathBuf,
    /// The time of the last release, and the number of releases before it. The lock is held while the file changes.
    released_at: Mutex<Option<(Instant, u32)>>,
}

impl Reserve {
    pub(crate) fn new(directory: &Path) -> Self {
        Self { path: directory.join("reserve"), released_at: Mutex::default() }
    }

    /// Returns the bytes that the file holds. A file system that cannot preallocate holds none.
    pub(crate) fn bytes(&self) -> u64 {
        self.path.metadata().map_or(0, |file| file.len().min(file.blocks() * 512))
    }

    /// Returns up to `bytes` to the file system, unless the last release was too recent.
    pub(crate) fn release(&self, bytes: u64) {
        let mut released_at = self.released_at.lock();
        let held = self.bytes();
        let wait = |earlier| backoff::delay(RELEASE_INTERVAL, MAX_RELEASE_INTERVAL, earlier);
        if bytes == 0 || held == 0 || released_at.is_some_and(|(at, earlier)| at.elapsed() < wait(earlier)) {
            return;
        }

        let earlier = released_at.map_or(0, |(_, earlier)| earlier.saturating_add(1));
        *released_at = Some((Instant::now(), earlier));

        let left = held.saturating_sub(bytes);
        match self.shrink_to(left) {
            Ok(()) => tracing::warn!(left, "the disk is full; the store is using its reserve"),
            Err(error) => tracing::warn!(%error, "cannot use the store's reserve of disk space"),
        }
    }

    fn shrink_to(&self, bytes: u64) -> io::Result<()> {
        let file = OpenOptions::new().write(true).open(&self.path)?;
        file.set_len(bytes)?;

        // A journaling file system reuses the blocks only once the change is committed.
        file.sync_all()
    }

    /// Allocates the first `bytes` of the file.
    pub(crate) fn grow_to(&self, bytes: u64) -> io::Result<()> {
        let mut released_at = self.released_at.lock();
        *released_at = None;

        let file = OpenOptions::new().write(true).create(true).truncate(false).open(&self.path)?;
        Ok(fallocate(&file, FallocateFlags::empty(), 0, bytes.cast_signed())?)
    }
}
