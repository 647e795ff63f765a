//! Finds the files that are still being written. A copy that has stalled can be valid YAML that lacks objects or fields.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The link of a file descriptor has this permission if it was opened for writing.
const OWNER_WRITE: u32 = 0o200;

/// Returns the canonical paths that processes of this host have open for writing. Blocks, but accesses only `/proc`.
#[must_use]
pub fn open_files() -> BTreeSet<PathBuf> {
    // Processes end and close files during the scan, so errors are expected.
    let entries = |directory: &Path| fs::read_dir(directory).into_iter().flatten().flatten();

    entries(Path::new("/proc"))
        .flat_map(|process| entries(&process.path().join("fd")))
        .filter(|descriptor| descriptor.metadata().is_ok_and(|link| link.mode() & OWNER_WRITE != 0))
        .filter_map(|descriptor| fs::read_link(descriptor.path()).ok())
        .filter(|path| path.is_absolute())
        .collect()
}
