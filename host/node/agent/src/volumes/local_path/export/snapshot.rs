//! The state of a volume at one instant, in two unnamed files beside it, which a crash cannot leave behind.
//!
//! It has the metadata of every file, and the contents of as many as the time allows: as reflinks, or else as copies of
//! those that changed most recently. The others are read from the volume later, and must still be unchanged then.

use super::walk::{self, Entry, SECOND, Tree};
use super::{Findings, pax, write_from_volume};
use crate::Eviction;
use crate::volumes::local_path::freezer::{Frozen, Writers};
use prost::Message;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::time::{Duration, Instant};

/// A file that has changed within this time is expected to change again.
const ACTIVE_AGE: i64 = 600 * SECOND;
/// The ages up to which files may be copied.
const AGES: [i64; 5] = [ACTIVE_AGE, 3600 * SECOND, 86_400 * SECOND, 30 * 86_400 * SECOND, i64::MAX];
/// Inactive files are copied only if the time would suffice at this rate.
const SLOW_BYTES_PER_SECOND: u64 = 50 << 20;
/// Nothing is frozen if the time would not suffice for the active files at this rate.
const FAST_BYTES_PER_SECOND: u64 = 1 << 30;
/// A multiple of the block size of every file system.
const REFLINK_ALIGNMENT: u64 = 1 << 20;
/// How much is copied between two checks of the time.
const CHUNK_BYTES: u64 = 8 << 20;

/// The size of the files that have changed within each of the [`AGES`]. Measuring it also warms the kernel's caches.
pub(super) struct Survey([u64; AGES.len()]);

impl Survey {
    pub(super) fn of(tree: &Tree) -> io::Result<Self> {
        let now = walk::now();
        let mut sizes = [0_u64; AGES.len()];
        tree.walk(now, |entry, _| {
            for (size, _) in
                sizes.iter_mut().zip(AGES).filter(|(_, age)| now.saturating_sub(entry.ctime) <= *age)
            {
                *size = size.saturating_add(entry.allocated.max(1));
            }
            Ok(())
        })?;
        Ok(Self(sizes))
    }

    pub(super) fn is_idle(&self) -> bool {
        self.0[0] == 0
    }

    /// Returns the greatest age up to which all files fit into `bytes`.
    fn age_within(&self, bytes: u64) -> Option<i64> {
        self.0.iter().zip(AGES).rfind(|(size, _)| **size <= bytes).map(|(_, age)| age)
    }
}

pub(super) struct Snapshot {
    /// Each [`Entry`], preceded by its length.
    index: File,
    contents: File,
    findings: Findings,
}

impl Snapshot {
    pub(super) fn take(
        tree: &Tree,
        survey: &Survey,
        writers: &Writers,
        limit: Duration,
        eviction: &Eviction,
        make_room: impl Fn(u64),
    ) -> io::Result<Self> {
        // One at a time, so that none thaws the containers or counts on the free space of another.
        static TURN: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
        let _turn = TURN.lock();

        let directory = tree.path.parent().ok_or(io::ErrorKind::InvalidInput)?;
        let mut index = BufWriter::new(tempfile::tempfile_in(directory)?);
        let mut store = Store::new(directory, eviction)?;
        if !store.has_reflinks {
            survey
                .age_within(limit.as_secs() * FAST_BYTES_PER_SECOND)
                .ok_or_else(|| Frozen::timeout(limit))?;
            if survey.age_within(store.free_bytes).is_none() {
                make_room(survey.0[0]);
                store = Store::new(directory, eviction)?;
            }
            survey.age_within(store.free_bytes).ok_or_else(no_space)?;
        }
        let affordable = (store.free_bytes / 2).min(limit.as_secs() * SLOW_BYTES_PER_SECOND);
        let max_age = survey.age_within(affordable).unwrap_or(ACTIVE_AGE);
        // A reflink would otherwise write the file's dirty pages during the freeze.
        tree.flush()?;

        let mut frozen = writers.freeze(limit)?;
        let half_time = Instant::now() + limit / 2;
        let instant = walk::mark_instant();
        // Something else is writing, perhaps through a memory mapping.
        if writers.is_empty() {
            tree.flush()?;
        }

        let findings = tree.walk(instant, |mut entry, findings| {
            let age = instant.saturating_sub(entry.ctime);
            let may_copy = age <= max_age;
            let has_time = age <= ACTIVE_AGE || Instant::now() < half_time;
            if entry.has_contents() && has_time && (may_copy || store.has_reflinks) {
                tree.read(&mut entry, findings, |entry, file| {
                    if !store.reflink(entry, file)? && may_copy {
                        store.copy(entry, file, &mut frozen)?;
                    }
                    Ok(())
                })?;
            }

            let record = entry.encode_to_vec();
            store.reserve(record.len() as u64)?;
            index.write_all(&record.len().to_ne_bytes())?;
            index.write_all(&record)?;
            frozen.check()
        })?;
        drop(frozen);

        Ok(Self { index: index.into_inner()?, contents: store.file, findings })
    }

    pub(super) fn write(mut self, tree: &Tree, archive: &mut pax::Writer<'_>) -> io::Result<Findings> {
        self.index.rewind()?;
        let mut index = BufReader::new(self.index);

        while !index.fill_buf()?.is_empty() {
            let mut length = [0; size_of::<usize>()];
            index.read_exact(&mut length)?;
            let mut record = vec![0; usize::from_ne_bytes(length)];
            index.read_exact(&mut record)?;

            let entry = Entry::decode(record.as_slice()).map_err(io::Error::other)?;
            match entry.saved_at {
                Some(offset) => archive.append(&entry, Some((&self.contents, offset)))?,
                None => write_from_volume(tree, entry, archive, &mut self.findings)?,
            }
        }

        // Pages that failed to reach the disk may have been read back as zeros.
        self.contents.sync_data()?;
        Ok(self.findings)
    }
}

fn no_space() -> io::Error {
    io::Error::new(
        io::ErrorKind::StorageFull,
        "the volume's disk has too little free space above the eviction threshold",
    )
}

/// The contents of files, one after the other, with their holes.
struct Store {
    file: File,
    end: u64,
    free_bytes: u64,
    has_reflinks: bool,
}

impl Store {
    fn new(directory: &Path, eviction: &Eviction) -> io::Result<Self> {
        let file = tempfile::tempfile_in(directory)?;
        let mut sample = tempfile::tempfile_in(directory)?;
        sample.write_all(&[0; 4096])?;
        let has_reflinks = orlop_quota::reflink(&sample, &tempfile::tempfile_in(directory)?, 0).is_ok();

        let disk = nix::sys::statvfs::fstatvfs(&file)?;
        let available = disk.blocks_available().saturating_mul(disk.fragment_size());
        let threshold = eviction.disk_threshold(disk.blocks().saturating_mul(disk.fragment_size()));

        // Neither cause disk pressure nor fill the disk. One that is already under pressure allows a small copy.
        let free_bytes = available.checked_sub(threshold.max(available / 50)).unwrap_or(available / 50);
        Ok(Self { file, end: 0, free_bytes, has_reflinks })
    }

    fn reserve(&mut self, bytes: u64) -> io::Result<()> {
        self.free_bytes = self.free_bytes.checked_sub(bytes).ok_or_else(no_space)?;
        Ok(())
    }

    /// Returns `false` if this file cannot be reflinked, for example because it is on another file system.
    fn reflink(&mut self, entry: &mut Entry, source: &File) -> io::Result<bool> {
        if !self.has_reflinks {
            return Ok(false);
        }

        let start = self.end.checked_next_multiple_of(REFLINK_ALIGNMENT).ok_or_else(no_space)?;
        entry.saved_at = orlop_quota::reflink(source, &self.file, start).is_ok().then_some(start);
        self.end = self.end.max(self.file.metadata()?.len());
        Ok(entry.saved_at.is_some())
    }

    fn copy(&mut self, entry: &mut Entry, mut source: &File, frozen: &mut Frozen) -> io::Result<()> {
        self.reserve(entry.data_bytes())?;
        let start = self.end;
        self.end = start.checked_add(entry.size).ok_or_else(no_space)?;

        for extent in &entry.extents {
            source.seek(SeekFrom::Start(extent.offset))?;
            self.file.seek(SeekFrom::Start(start + extent.offset))?;
            let mut rest = source.take(extent.length);
            while rest.limit() > 0 && io::copy(&mut rest.by_ref().take(CHUNK_BYTES), &mut self.file)? > 0 {
                frozen.check()?;
            }
        }
        entry.saved_at = Some(start);
        Ok(())
    }
}
