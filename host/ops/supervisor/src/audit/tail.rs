//! The master's side: reads the audit log from a position onwards, across rotated files.

use orlop_apimachinery::Status;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

/// A response ends with the first line that reaches this size.
const TARGET_BYTES: usize = if cfg!(test) { 20 } else { 1 << 20 };
const MAX_LINE: u64 = 32 << 20;

/// A position in a master's log. The supervisor stores it on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    /// A digest of the file's start, which survives renaming. Empty before the first file.
    file: String,
    offset: u64,
}

impl orlop_record::Record for Position {
    const FORMAT: u32 = 1;
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Tail {
    pub(super) lines: String,
    pub(super) position: Position,
    pub(super) has_more: bool,
    /// Whether the file at the requested position no longer exists.
    pub(super) has_gap: bool,
}

/// Handles an authorized POST to [`super::PATH`]. `log` is the master's `--audit-log-path`.
///
/// # Errors
/// The status to send to the client.
pub async fn answer(log: Option<&Path>, body: &[u8]) -> Result<Value, Status> {
    let log = log.filter(|log| *log != Path::new("-")).map(Path::to_owned).ok_or_else(|| {
        Status::bad_request(
            "this master writes no audit log; give it --audit-policy-file and a file as --audit-log-path",
        )
    })?;
    let position = serde_json::from_slice(body)
        .map_err(|e| Status::bad_request(format!("invalid audit log position: {e}")))?;
    let tail =
        tokio::task::spawn_blocking(move || after(&log, position)).await.unwrap_or_else(|e| Err(e.into()));
    tail.map(|tail| json!(tail))
        .map_err(|error| Status::internal(format!("the audit log cannot be read: {error}")))
}

/// Lists the rotated files, oldest first.
fn rotated(log: &Path) -> io::Result<Vec<PathBuf>> {
    let log = std::path::absolute(log)?;
    let stem = format!("{}-", log.file_stem().unwrap_or_default().to_string_lossy());
    let is_ours = |path: &PathBuf| {
        let time = path.file_name().and_then(|name| name.to_str()?.strip_prefix(&stem)?.get(..23));
        time.is_some_and(|time| jiff::civil::DateTime::strptime("%Y-%m-%dT%H-%M-%S%.3f", time).is_ok())
            && log.extension().is_none_or(|ending| path.extension() == Some(ending))
    };
    let all = std::fs::read_dir(log.parent().unwrap_or(&log))?.flatten().map(|entry| entry.path());
    let mut all: Vec<PathBuf> = all.filter(is_ours).collect();
    all.sort();
    Ok(all)
}

/// Opens a file and returns the digest of its first line, which contains a request ID. Returns `None` if there is no
/// complete line yet.
fn open(path: &Path) -> io::Result<Option<(String, BufReader<File>)>> {
    let mut file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => BufReader::new(file?),
    };
    let mut line = Vec::new();
    let is_whole = file.by_ref().take(1024).read_until(b'\n', &mut line)? == 1024 || line.ends_with(b"\n");
    Ok(is_whole.then(|| (crate::random::challenge(&String::from_utf8_lossy(&line)), file)))
}

fn after(log: &Path, position: Position) -> io::Result<Tail> {
    let older = rotated(log)?;
    // Search from the newest file backwards for the position's file, and remember its successor.
    let (mut own, mut next) = (None, None);
    for path in [log].into_iter().chain(older.iter().rev().map(PathBuf::as_path)) {
        match open(path)? {
            Some(file) if file.0 == position.file => {
                own = Some(file.1);
                break;
            }
            file => next = file.or(next),
        }
    }
    let mut tail = Tail { position, ..Tail::default() };
    if rotated(log)? != older {
        return Ok(Tail { has_more: true, ..tail });
    }
    if let Some(file) = &mut own {
        file.seek(SeekFrom::Start(tail.position.offset.min(i64::MAX.unsigned_abs())))?;
        loop {
            let mut line = Vec::new();
            let length = file.by_ref().take(MAX_LINE).read_until(b'\n', &mut line)? as u64;
            if !line.ends_with(b"\n") && length < MAX_LINE {
                break;
            }
            tail.lines.push_str(&String::from_utf8_lossy(&line));
            tail.position.offset += length;
            if tail.lines.len() >= TARGET_BYTES {
                return Ok(Tail { has_more: true, ..tail });
            }
        }
    }
    let Some((file, _)) = next else { return Ok(tail) };
    let has_gap = own.is_none() && !tail.position.file.is_empty();
    Ok(Tail { position: Position { file, offset: 0 }, has_more: true, has_gap, ..tail })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::io::Write;

    fn all(log: &Path, position: &mut Position) -> (String, bool) {
        let (mut lines, mut has_gap) = (String::new(), false);
        loop {
            let tail = after(log, position.clone()).unwrap();
            lines += &tail.lines;
            (*position, has_gap) = (tail.position, has_gap || tail.has_gap);
            if !tail.has_more {
                return (lines, has_gap);
            }
        }
    }

    proptest! {
        #[test]
        fn each_line_comes_once_and_whole_through_rotations(steps in prop::collection::vec(0..4_u8, 0..40)) {
            let dir = tempfile::tempdir().unwrap();
            let (log, mut position) = (dir.path().join("audit.log"), Position::default());
            std::fs::write(dir.path().join("audit-policy.log"), "not of it\n").unwrap();
            let (mut written, mut fetched) = (String::new(), String::new());
            for (at, step) in steps.into_iter().enumerate() {
                let mut file = File::options().create(true).append(true).open(&log).unwrap();
                if step == 0 {
                    std::fs::rename(&log, dir.path().join(format!("audit-2026-01-01T00-00-{at:02}.000.log"))).unwrap();
                    continue;
                }
                write!(file, "event ").unwrap();
                if step == 1 {
                    fetched += &all(&log, &mut position).0;
                    prop_assert_eq!(&fetched, &written);
                }
                writeln!(file, "{at}").unwrap();
                written += &format!("event {at}\n");
            }
            let (rest, has_gap) = all(&log, &mut position);
            prop_assert_eq!((fetched + &rest, has_gap), (written, false));
        }
    }

    #[test]
    fn missing_file_is_reported_as_a_gap() {
        let dir = tempfile::tempdir().unwrap();
        let (log, mut position) = (dir.path().join("audit.log"), Position::default());
        for (line, has_gap) in [("one\n", false), ("two\n", true)] {
            std::fs::write(&log, line).unwrap();
            assert_eq!(all(&log, &mut position), (line.to_owned(), has_gap));
        }
    }
}
