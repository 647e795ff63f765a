//! Records how much of the log was synced, in a file next to it.
//!
//! The engine treats a journal that ends early as a torn last write. This record is the only way to distinguish that
//! from a truncated or damaged file. It is not synced when it increases, so it may be too low but is never too high.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

pub(super) struct Mark {
    file: File,
    /// Index of the first entry that was not synced.
    pub(super) entries: u64,
    /// Term of the last vote that was synced.
    pub(super) term: u64,
}

/// Encodes both numbers and their checksum.
fn encode(entries: u64, term: u64) -> Vec<u8> {
    let mut record = [entries.to_le_bytes(), term.to_le_bytes()].concat();
    record.extend(crc32fast::hash(&record).to_le_bytes());
    record
}

impl Mark {
    /// Opens the file. A missing or damaged file counts as zero.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let mut record = [0; 20];
        let _ = file.read_at(&mut record, 0)?;
        let mut numbers = record.as_chunks().0.iter().copied().map(u64::from_le_bytes);
        let read =
            numbers.next().zip(numbers.next()).filter(|(entries, term)| encode(*entries, *term) == record);
        let (entries, term) = read.unwrap_or_default();
        Ok(Self { file, entries, term })
    }

    pub(super) fn set(&mut self, entries: u64, term: u64) -> io::Result<()> {
        self.file.write_all_at(&encode(entries, term), 0)?;
        if entries < self.entries {
            self.file.sync_data()?;
        }
        (self.entries, self.term) = (entries, term);
        Ok(())
    }
}
