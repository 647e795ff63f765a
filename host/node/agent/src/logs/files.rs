//! The files of one container's log: `0.log`, which is written, and before it those that were rotated away,
//! `0.log.20260102-150405`, older ones compressed to `….gz`. The names are upstream's.
//!
//! Names of rotated files rise, even where the clock goes back, and a compressed file has its original's time of
//! change: so a reader finds what follows the file that it has read.

use flate2::read::GzDecoder;
use jiff::{SignedDuration, Timestamp, civil::DateTime, tz::TimeZone};
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

const STAMP: &str = "%Y%m%d-%H%M%S";
/// What a crash may leave; removed at the next rotation.
pub(super) const PARTIAL: &str = ".tmp";

/// A file that was rotated away.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rotated {
    /// When, as in its name.
    pub(super) stamp: String,
    pub(super) compressed: bool,
    pub(super) path: PathBuf,
}

/// Which file a reader has read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// One that had been rotated away.
    Rotated(String),
    /// The one that was written when it was opened.
    Latest { inode: u64 },
}

/// A log file as it is read: text, whether it is compressed or not.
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

    /// Goes on at this offset of the text.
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

    /// The text as a file that can be read from its end.
    pub(super) fn open_seekable(&self) -> io::Result<File> {
        static SERIAL: AtomicU64 = AtomicU64::new(0);
        match self.open()? {
            Input::Plain(file) => Ok(file),
            mut input @ Input::Compressed(_) => {
                let serial = SERIAL.fetch_add(1, Ordering::Relaxed);
                let path = with_suffix(&self.path, &format!(".{serial}{PARTIAL}"));
                let mut text = File::options().read(true).write(true).create_new(true).open(&path)?;
                // Nobody else needs its name, and it goes with the reader.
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

/// What follows the log's own name in the names of its folder: `.20260102-150405`, `….gz`, `….tmp`.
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

/// The rotated files of a log, in no order; one may be there twice, because its compression was interrupted.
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

/// The rotated files of a log, the oldest first. Of one that is there twice the original counts.
pub(super) fn rotated(log: &Path) -> io::Result<Vec<Rotated>> {
    let mut found: Vec<Rotated> = all_rotated(log)?.collect();
    found.sort();
    found.dedup_by(|later, earlier| later.stamp == earlier.stamp);
    Ok(found)
}

/// A rotated file as it is now.
pub(super) fn find(log: &Path, stamp: &str) -> io::Result<Option<Rotated>> {
    Ok(rotated(log)?.into_iter().find(|r| r.stamp == stamp))
}

/// Files that were begun and not finished.
pub(super) fn partial(log: &Path) -> io::Result<Vec<PathBuf>> {
    let all = suffixes(log)?;
    Ok(all.into_iter().filter(|(suffix, _)| suffix.ends_with(PARTIAL)).map(|(_, path)| path).collect())
}

/// The name under which a log is rotated away now.
pub(super) fn next_stamp(newest: Option<&str>, now: Timestamp) -> String {
    let fresh = now.strftime(STAMP).to_string();
    let newest = newest.filter(|newest| *newest >= fresh.as_str());
    let after = newest.and_then(|newest| {
        let at = DateTime::strptime(STAMP, newest).ok()?.to_zoned(TimeZone::UTC).ok()?.timestamp();
        Some(at.checked_add(SignedDuration::from_secs(1)).ok()?.strftime(STAMP).to_string())
    });
    after.unwrap_or(fresh)
}

/// Whether there is anything of a log.
pub(crate) fn exists(log: &Path) -> bool {
    log.exists() || rotated(log).is_ok_and(|files| !files.is_empty())
}

/// Removes a log with all that was rotated away of it.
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

/// Opens the newest file, and lists those before it. While the log is being rotated, that is one that has its new
/// name already.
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

/// What comes after a file that was read to its end; `None` where nothing has been written after it yet.
pub(super) fn after(log: &Path, place: &Place, read: &File) -> io::Result<Option<(Place, Input)>> {
    if let Place::Latest { inode } = place
        && fs::metadata(log).is_ok_and(|m| m.ino() == *inode)
    {
        return Ok(None);
    }
    let all = rotated(log)?;
    let next = match place {
        Place::Rotated(stamp) => all.iter().position(|r| r.stamp > *stamp),
        Place::Latest { inode } => {
            let changed = read.metadata()?.modified()?;
            let time = |r: &Rotated| fs::metadata(&r.path).and_then(|m| m.modified()).ok();
            let own = all
                .iter()
                .position(|r| is_inode(r, *inode) || (r.compressed && time(r).is_some_and(|t| t == changed)));
            // Where it is gone, everything that is left came after it.
            Some(own.map_or(0, |own| own + 1))
        }
    };
    if let Some(next) = next.and_then(|next| all.get(next)) {
        return Ok(Some((Place::Rotated(next.stamp.clone()), next.open()?)));
    }
    match File::open(log) {
        Ok(file) => {
            let inode = file.metadata()?.ino();
            Ok(Some((Place::Latest { inode }, Input::Plain(file))))
        }
        // It is about to be made.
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
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 4, "what belongs to others stays");
    }

    #[test]
    fn names_rise_though_the_clock_does_not() {
        let now = "2026-01-02T15:04:05Z".parse().unwrap();
        assert_eq!(next_stamp(None, now), "20260102-150405");
        assert_eq!(next_stamp(Some("20260102-150404"), now), "20260102-150405");
        assert_eq!(next_stamp(Some("20260102-150405"), now), "20260102-150406");
        assert_eq!(next_stamp(Some("20270101-235959"), now), "20270102-000000");
    }
}
