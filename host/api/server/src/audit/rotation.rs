//! Rotates the audit log by size and keeps old files for a limited time.
//!
//! Names and limits match upstream: `audit-2026-12-20T19-04-22.123.log` next to `audit.log`. A line is never split
//! across files.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The default size limit of a file.
const DEFAULT_MAX_MEGABYTES: u64 = 100;
const TIME: &str = "%Y-%m-%dT%H-%M-%S%.3f";

/// The limits for log rotation. 0 selects the default size, and means no limit for the other fields.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    /// The size limit of a file, in megabytes.
    pub max_size: u32,
    /// How many old files to keep.
    pub max_backups: u32,
    /// How many days to keep old files.
    pub max_age: u32,
}

/// The destination of the log.
pub(super) enum Output {
    Standard,
    File(RotatedFile),
}

/// A log file that is rotated by size.
pub(super) struct RotatedFile {
    path: PathBuf,
    limits: Limits,
    file: File,
    size: u64,
    /// Set if a write failed, possibly in the middle of a line.
    is_torn: bool,
}

impl Output {
    /// Opens the log. `-` is standard output.
    pub(super) fn open(path: &Path, limits: Limits) -> io::Result<Self> {
        if path == Path::new("-") {
            return Ok(Self::Standard);
        }
        if let Some(directory) = path.parent().filter(|directory| !directory.as_os_str().is_empty()) {
            DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        }
        let file = append(path)?;
        let size = file.metadata()?.len();
        let out = RotatedFile { path: path.to_owned(), limits, file, size, is_torn: false };
        out.clean();
        Ok(Self::File(out))
    }

    /// Writes whole lines.
    pub(super) fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        match self {
            Self::Standard => {
                let mut out = io::stdout().lock();
                out.write_all(lines)?;
                out.flush()
            }
            Self::File(file) => file.write(lines),
        }
    }
}

fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

impl RotatedFile {
    fn most(&self) -> u64 {
        let megabytes = match self.limits.max_size {
            0 => DEFAULT_MAX_MEGABYTES,
            megabytes => megabytes.into(),
        };
        megabytes << 20
    }

    fn write(&mut self, mut lines: &[u8]) -> io::Result<()> {
        if self.is_torn {
            self.file.write_all(b"\n")?;
            self.is_torn = false;
        }
        while !lines.is_empty() {
            let room = usize::try_from(self.most().saturating_sub(self.size)).unwrap_or(usize::MAX);
            let is_break = |byte: &u8| *byte == b'\n';
            let fitting = match lines.get(..room) {
                None => lines.len(),
                Some(part) => part.iter().rposition(is_break).map_or(0, |at| at + 1),
            };
            if fitting == 0 && self.size > 0 {
                self.rotate();
                continue;
            }
            // A line that exceeds the size limit gets a file of its own.
            let end = match fitting {
                0 => lines.iter().position(is_break).map_or(lines.len(), |at| at + 1),
                fitting => fitting,
            };
            let (now, later) = lines.split_at(end);
            self.is_torn = true;
            self.file.write_all(now)?;
            self.is_torn = false;
            self.size += now.len() as u64;
            lines = later;
        }
        Ok(())
    }

    /// Starts a new file. If that fails, the old file stays in use, because a large file is better than lost events.
    fn rotate(&mut self) {
        self.size = 0;
        let renewed = || {
            match fs::rename(&self.path, self.backup()) {
                // Another process has moved the file.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                renamed => renamed?,
            }
            append(&self.path)
        };
        match renewed() {
            Ok(file) => self.file = file,
            Err(error) => {
                tracing::warn!(%error, path = %self.path.display(), "failed to rotate the audit log")
            }
        }
        self.clean();
    }

    /// Returns the prefix and suffix around the timestamp in the names of old files.
    fn affixes(&self) -> (String, String) {
        let text = |part: Option<&std::ffi::OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
        let extension = self.path.extension().map(|extension| format!(".{}", extension.to_string_lossy()));
        (format!("{}-", text(self.path.file_stem())), extension.unwrap_or_default())
    }

    fn backup(&self) -> PathBuf {
        let (before, after) = self.affixes();
        let mut time = Timestamp::now();
        loop {
            let path = self.path.with_file_name(format!("{before}{}{after}", time.strftime(TIME)));
            if !path.exists() {
                return path;
            }
            time += SignedDuration::from_millis(1);
        }
    }

    /// Removes old files that exceed the count or age limit.
    fn clean(&self) {
        if self.limits.max_backups == 0 && self.limits.max_age == 0 {
            return;
        }
        let (before, after) = self.affixes();
        let time = |name: &str| {
            let time = name.strip_prefix(&before)?.strip_suffix(&after)?;
            let time = DateTime::strptime("%Y-%m-%dT%H-%M-%S%.f", time).ok()?;
            time.to_zoned(TimeZone::UTC).ok().map(|zoned| zoned.timestamp())
        };
        let directory = match self.path.parent() {
            Some(directory) if !directory.as_os_str().is_empty() => directory,
            _ => Path::new("."),
        };
        let entries = match fs::read_dir(directory) {
            Ok(entries) => entries.filter_map(Result::ok),
            Err(error) => return tracing::warn!(%error, "failed to list old audit logs"),
        };
        let mut old: Vec<(Timestamp, PathBuf)> =
            entries.filter_map(|entry| Some((time(entry.file_name().to_str()?)?, entry.path()))).collect();
        old.sort();
        old.reverse();
        let most = match self.limits.max_backups {
            0 => usize::MAX,
            most => most as usize,
        };
        let oldest = match self.limits.max_age {
            0 => Timestamp::MIN,
            days => Timestamp::now()
                .checked_sub(SignedDuration::from_hours(24 * i64::from(days)))
                .unwrap_or(Timestamp::MIN),
        };
        for (index, (time, path)) in old.iter().enumerate() {
            if (index >= most || *time < oldest)
                && let Err(error) = fs::remove_file(path)
            {
                tracing::warn!(%error, path = %path.display(), "failed to remove an old audit log");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn large_files_are_rotated_between_lines_and_old_ones_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.log");
        fs::write(directory.path().join("audit-2020-01-01T00-00-00.000.log"), "").unwrap();
        fs::write(directory.path().join("audit-other.log"), "").unwrap();
        let limits = Limits { max_size: 1, max_backups: 2, max_age: 30 };
        let mut out = Output::open(&path, limits).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let line = [vec![b'x'; 400 << 10], vec![b'\n']].concat();
        out.write(&line.repeat(9)).unwrap();
        let mut names: Vec<_> = fs::read_dir(&directory)
            .unwrap()
            .map(|e| e.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        // Five files were written. The first two were removed, and so was the one from 2020.
        assert_eq!(names.len(), 4, "{names:?}");
        assert_eq!((&*names[2], &*names[3]), ("audit-other.log", "audit.log"));
        for name in &names[..2] {
            assert_eq!(fs::metadata(directory.path().join(name)).unwrap().len(), 2 * line.len() as u64);
        }
        assert_eq!(fs::metadata(&path).unwrap().len(), line.len() as u64);
        // A line that exceeds the size limit is not split.
        let huge = [vec![b'x'; 2 << 20], vec![b'\n']].concat();
        out.write(&huge).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().len(), huge.len() as u64);
    }
}
