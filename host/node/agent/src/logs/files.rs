//! The files of one container's log: the active `0.log` and rotated files such as `0.log.20260102-150405`, of which the
//! older ones are compressed to `….gz`. The names are upstream's.
//!
//! The names of rotated files increase even if the clock goes back, and a compressed file keeps the modification time
//! of its original. This lets a reader find the successor of the file that it has read.

use flate2::read::GzDecoder;
use jiff::{SignedDuration, Timestamp, civil::DateTime, tz::TimeZone};
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

const STAMP: &str = "%Y%m%d-%H%M%S";
/// The suffix of temporary files that a crash may leave behind. The next rotation removes them.
pub(super) const PARTIAL: &str = ".tmp";

/// A rotated file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rotated {
    /// The timestamp in the file's name.
    pub(super) stamp: String,
    pub(super) compressed: bool,
    pub(super) path: PathBuf,
}

/// Identifies the file that a reader has read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Position {
    /// A rotated file, by its timestamp.
    Rotated(String),
    /// The file that was active when the reader opened it.
    Latest { inode: u64 },
}

/// An open log file, which is decompressed if necessary.
pub(super) enum Input {
    Plain(File),
    Compressed(Box<GzDecoder<File>>),
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(file) => file.read(buffer),
            Self::Compressed(decoder) => decoder.read(buffer),
        }
    }
}

impl Input {
    pub(super) fn file(&self) -> &File {
        match self {
            Self::Plain(file) => file,
            Self::Compressed(decoder) => decoder.get_ref(),
        }
    }

    /// Moves to this offset in the uncompressed text.
    pub(super) fn skip_to(&mut self, offset: u64) -> io::Result<()> {
        match self {
            Self::Plain(file) => file.seek(SeekFrom::Start(offset)).map(drop),
            Self::Compressed(decoder) => io::copy(&mut decoder.take(offset), &mut io::sink()).map(drop),
        }
    }
}

impl Rotated {
    pub(super) fn open(&self) -> io::Result<Input> {
        let file = File::open(&self.path)?;
        Ok(match self.compressed {
            true => Input::Compressed(Box::new(GzDecoder::new(file))),
            false => Input::Plain(file),
        })
    }

    /// Opens the uncompressed text as a seekable file.
    pub(super) fn open_seekable(&self) -> io::Result<File> {
        static SERIAL: AtomicU64 = AtomicU64::new(0);
        match self.open()? {
            Input::Plain(file) => Ok(file),
            mut input @ Input::Compressed(_) => {
                let serial = SERIAL.fetch_add(1, Ordering::Relaxed);
                let path = with_suffix(&self.path, &format!(".{serial}{PARTIAL}"));
                let mut text = File::options().read(true).write(true).create_new(true).open(&path)?;
                // Unlink the file now, so that it disappears when the reader closes it.
                fs::remove_file(&path)?;
                io::copy(&mut input, &mut text)?;
                Ok(text)
            }
        }
    }
}

pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Lists the files whose names extend the log's name, with their suffixes: `.20260102-150405`, `….gz`, `….tmp`.
fn suffixes(log: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let (Some(directory), Some(own)) = (log.parent(), log.file_name().and_then(|n| n.to_str())) else {
        return Ok(Vec::new());
    };
    let mut found = Vec::new();
    let entries = match fs::read_dir(directory) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(found),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        if let Some(suffix) = name.to_str().and_then(|n| n.strip_prefix(own)).filter(|s| s.starts_with('.')) {
            found.push((suffix.to_owned(), entry.path()));
        }
    }
    Ok(found)
}

/// Lists the rotated files of a log, unsorted. A file appears twice if its compression was interrupted.
fn all_rotated(log: &Path) -> io::Result<impl Iterator<Item = Rotated>> {
    Ok(suffixes(log)?.into_iter().filter_map(|(suffix, path)| {
        let stamp = suffix.strip_prefix('.')?;
        let (stamp, compressed) = match stamp.strip_suffix(".gz") {
            Some(stamp) => (stamp, true),
            None => (stamp, false),
        };
        DateTime::strptime(STAMP, stamp).ok()?;
        Some(Rotated { stamp: stamp.to_owned(), compressed, path })
    }))
}

/// Lists the rotated files of a log, oldest first. If a file exists twice, the uncompressed one is used.
pub(super) fn rotated(log: &Path) -> io::Result<Vec<Rotated>> {
    let mut found: Vec<Rotated> = all_rotated(log)?.collect();
    found.sort();
    found.dedup_by(|later, earlier| later.stamp == earlier.stamp);
    Ok(found)
}

/// Looks up a rotated file, which may have been compressed by now.
pub(super) fn find(log: &Path, stamp: &str) -> io::Result<Option<Rotated>> {
    Ok(rotated(log)?.into_iter().find(|r| r.stamp == stamp))
}

/// Lists unfinished temporary files.
pub(super) fn partial(log: &Path) -> io::Result<Vec<PathBuf>> {
    let all = suffixes(log)?;
    Ok(all.into_iter().filter(|(suffix, _)| suffix.ends_with(PARTIAL)).map(|(_, path)| path).collect())
}

/// Returns the timestamp for the next rotation.
pub(super) fn next_stamp(newest: Option<&str>, now: Timestamp) -> String {
    let fresh = now.strftime(STAMP).to_string();
    let newest = newest.filter(|newest| *newest >= fresh.as_str());
    let after = newest.and_then(|newest| {
        let at = DateTime::strptime(STAMP, newest).ok()?.to_zoned(TimeZone::UTC).ok()?.timestamp();
        Some(at.checked_add(SignedDuration::from_secs(1)).ok()?.strftime(STAMP).to_string())
    });
    after.unwrap_or(fresh)
}

/// Returns whether the log has an active or a rotated file.
pub(crate) fn exists(log: &Path) -> bool {
    log.exists() || rotated(log).is_ok_and(|files| !files.is_empty())
}

/// Removes a log with all its rotated files.
pub(crate) fn remove(log: &Path) -> io::Result<()> {
    let mut paths: Vec<PathBuf> = all_rotated(log)?.map(|r| r.path).collect();
    paths.extend(partial(log)?);
    paths.push(log.to_owned());
    for path in paths {
        match fs::remove_file(&path) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
            _ => {}
        }
    }
    Ok(())
}

/// Opens the newest file and lists the older ones. During a rotation, the newest file has already been renamed.
pub(super) fn open_latest(log: &Path) -> io::Result<(File, Vec<Rotated>)> {
    let file = match File::open(log) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            match rotated(log)?.iter().rfind(|r| !r.compressed) {
                Some(newest) => File::open(&newest.path)?,
                None => return Err(e),
            }
        }
        opened => opened?,
    };
    let inode = file.metadata()?.ino();
    let before = rotated(log)?.into_iter().take_while(|r| !is_inode(r, inode)).collect();
    Ok((file, before))
}

fn is_inode(rotated: &Rotated, inode: u64) -> bool {
    !rotated.compressed && fs::metadata(&rotated.path).is_ok_and(|m| m.ino() == inode)
}

/// Opens the successor of a file that was read to its end. Returns `None` if there is none yet.
pub(super) fn after(log: &Path, place: &Position, read: &File) -> io::Result<Option<(Position, Input)>> {
    if let Position::Latest { inode } = place
        && fs::metadata(log).is_ok_and(|m| m.ino() == *inode)
    {
        return Ok(None);
    }
    let all = rotated(log)?;
    let next = match place {
        Position::Rotated(stamp) => all.iter().position(|r| r.stamp > *stamp),
        Position::Latest { inode } => {
            let changed = read.metadata()?.modified()?;
            let time = |r: &Rotated| fs::metadata(&r.path).and_then(|m| m.modified()).ok();
            let own = all
                .iter()
                .position(|r| is_inode(r, *inode) || (r.compressed && time(r).is_some_and(|t| t == changed)));
            // If the file is gone, all remaining files are newer.
            Some(own.map_or(0, |own| own + 1))
        }
    };
    if let Some(next) = next.and_then(|next| all.get(next)) {
        return Ok(Some((Position::Rotated(next.stamp.clone()), next.open()?)));
    }
    match File::open(log) {
        Ok(file) => {
            let inode = file.metadata()?.ino();
            Ok(Some((Position::Latest { inode }, Input::Plain(file))))
        }
        // The new file is about to be created.
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(e),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("1.log");
        for name in [
            "1.log",
            "11.log",
            "1.log.20260102-150405",
            "1.log.20260102-150405.gz",
            "1.log.20260101-000000.gz",
            "1.log.20260103-000000.gz.tmp",
            "1.log.bak",
            "1.log.20261399-000000",
            "0.log.20260101-000000",
        ] {
            fs::write(dir.path().join(name), "").unwrap();
        }
        let found: Vec<_> = rotated(&log).unwrap().into_iter().map(|r| (r.stamp, r.compressed)).collect();
        assert_eq!(found, [("20260101-000000".to_owned(), true), ("20260102-150405".to_owned(), false)]);
        remove(&log).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 4, "files of other nodes are kept");
    }

    #[test]
    fn names_increase_even_if_the_clock_does_not() {
        let now = "2026-01-02T15:04:05Z".parse().unwrap();
        assert_eq!(next_stamp(None, now), "20260102-150405");
        assert_eq!(next_stamp(Some("20260102-150404"), now), "20260102-150405");
        assert_eq!(next_stamp(Some("20260102-150405"), now), "20260102-150406");
        assert_eq!(next_stamp(Some("20270101-235959"), now), "20270102-000000");
    }
}
