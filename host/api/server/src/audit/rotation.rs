//! The file of the audit log: begun anew when it is large, its predecessors kept for a while.
//!
//! Names and limits are those of upstream's: `audit-2026-12-20T19-04-22.123.log` beside `audit.log`. Lines are never split
//! between two files.

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Megabytes of a file where nobody says how many.
const USUAL_SIZE: u64 = 100;
const TIME: &str = "%Y-%m-%dT%H-%M-%S%.3f";

/// What becomes of files. 0 stands for the usual size, and for no limit of the others.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    /// Megabytes of a file.
    pub max_size: u32,
    /// Old files that are kept.
    pub max_backups: u32,
    /// Days for which they are kept.
    pub max_age: u32,
}

/// Where lines go.
pub(super) enum Output {
    Standard,
    File(RotatedFile),
}

/// See the module.
pub(super) struct RotatedFile {
    path: PathBuf,
    limits: Limits,
    file: File,
    size: u64,
    /// A write broke off, maybe within a line.
    is_torn: bool,
}

impl Output {
    /// `-` is the standard output.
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
            0 => USUAL_SIZE,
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
            // A line that is larger than a file has one for itself.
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

    /// Begins a new file. Where that fails, the old one goes on: rather a large file than lost events.
    fn rotate(&mut self) {
        self.size = 0;
        let renewed = || {
            match fs::rename(&self.path, self.backup()) {
                // Somebody else has moved it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                renamed => renamed?,
            }
            append(&self.path)
        };
        match renewed() {
            Ok(file) => self.file = file,
            Err(error) => {
                tracing::warn!(%error, path = %self.path.display(), "the audit log could not be rotated")
            }
        }
        self.clean();
    }

    /// What stands before and after the time in the names of old files.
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

    /// Removes the old files that are too many or too old.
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
            Err(error) => return tracing::warn!(%error, "old audit logs cannot be listed"),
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
                tracing::warn!(%error, path = %path.display(), "an old audit log cannot be removed");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn large_files_are_begun_anew_between_lines_and_old_ones_go() {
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
        // Five files came of it, of which the first two are gone, as is the one of 2020.
        assert_eq!(names.len(), 4, "{names:?}");
        assert_eq!((&*names[2], &*names[3]), ("audit-other.log", "audit.log"));
        for name in &names[..2] {
            assert_eq!(fs::metadata(directory.path().join(name)).unwrap().len(), 2 * line.len() as u64);
        }
        assert_eq!(fs::metadata(&path).unwrap().len(), line.len() as u64);
        // What is larger than a file is whole even so.
        let huge = [vec![b'x'; 2 << 20], vec![b'\n']].concat();
        out.write(&huge).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().len(), huge.len() as u64);
    }
}
