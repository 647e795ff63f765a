//! Container logs in the CRI format: `<time> <stdout|stderr> <F|P> <text>`.
//!
//! Logs are read entry by entry, with at most one entry and one block in memory. Rotated files are part of the log for
//! as long as they exist.

use jiff::Timestamp;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

pub(crate) mod files;
pub(crate) mod follow;
pub(crate) mod layout;
pub(crate) mod rotate;
mod tail;

/// One line of a log file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Line<'a> {
    /// RFC 3339, as written.
    pub(crate) time: &'a str,
    pub(crate) stderr: bool,
    /// The text continues in the next entry of the same stream.
    pub(crate) partial: bool,
    pub(crate) text: &'a [u8],
}

/// Parses one line, without its newline.
pub(crate) fn parse(line: &[u8]) -> Option<Line<'_>> {
    let mut parts = line.splitn(4, |b| *b == b' ');
    let time = std::str::from_utf8(parts.next()?).ok()?;
    let stderr = match parts.next()? {
        b"stdout" => false,
        b"stderr" => true,
        _ => return None,
    };
    let tags = parts.next()?;
    let partial = tags.split(|b| *b == b':').any(|t| t == b"P");
    Some(Line { time, stderr, partial, text: parts.next().unwrap_or_default() })
}

/// Selects the part of a log to return.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LogOptions {
    pub(crate) follow: bool,
    pub(crate) timestamps: bool,
    pub(crate) since: Option<Timestamp>,
    pub(crate) tail_lines: Option<u64>,
    pub(crate) limit_bytes: Option<u64>,
    /// Selects one stream: `true` for stderr, `false` for stdout.
    pub(crate) stream: Option<bool>,
}

/// Formats log entries for a client.
#[derive(Debug)]
pub(crate) struct Render {
    timestamps: bool,
    since: Option<Timestamp>,
    stderr_only: Option<bool>,
    left: Option<u64>,
    /// Whether the last entry of each stream was partial. Its continuation gets no timestamp.
    open: [bool; 2],
}

impl Render {
    pub(crate) fn new(options: &LogOptions) -> Self {
        Self {
            timestamps: options.timestamps,
            since: options.since,
            stderr_only: options.stream,
            left: options.limit_bytes,
            open: [false; 2],
        }
    }

    /// Appends one line to `out`. Returns `false` if the byte limit is reached.
    pub(crate) fn line(&mut self, raw: &[u8], out: &mut Vec<u8>) -> bool {
        let Some(line) = parse(raw) else { return true };
        if self.stderr_only.is_some_and(|stderr| stderr != line.stderr) {
            return true;
        }
        if let Some(since) = self.since {
            match line.time.parse::<Timestamp>() {
                Ok(at) if at < since => return true,
                _ => {}
            }
        }
        let before = out.len();
        let open = &mut self.open[usize::from(line.stderr)];
        if self.timestamps && !*open {
            out.extend_from_slice(line.time.as_bytes());
            out.push(b' ');
        }
        out.extend_from_slice(line.text);
        if !line.partial {
            out.push(b'\n');
        }
        *open = line.partial;
        if let Some(left) = &mut self.left {
            let wrote = (out.len() - before) as u64;
            if wrote >= *left {
                out.truncate(before + usize::try_from(*left).unwrap_or(usize::MAX).min(out.len() - before));
                *left = 0;
                return false;
            }
            *left -= wrote;
        }
        true
    }
}

/// Splits a file into entries and renders the selected ones.
#[derive(Debug)]
pub(crate) struct Entries {
    render: Render,
    /// The offsets at which the selected parts of stdout and stderr start.
    from: [u64; 2],
    /// The file offset of `rest`.
    at: u64,
    /// An incomplete entry.
    rest: Vec<u8>,
}

impl Entries {
    pub(crate) fn new(render: Render) -> Self {
        Self { render, from: [0; 2], at: 0, rest: Vec::new() }
    }

    /// Starts the next file, with these offsets for the two streams. Returns the offset at which to start reading.
    fn begin(&mut self, from: [u64; 2]) -> u64 {
        // A full disk can leave an incomplete entry behind.
        self.rest.clear();
        self.from = from;
        self.at = from.into_iter().min().unwrap_or(0);
        self.at
    }

    /// Returns the file offset of the next chunk.
    fn offset(&self) -> u64 {
        self.at + self.rest.len() as u64
    }

    /// Processes the next chunk. Returns `false` if the byte limit is reached.
    fn push(&mut self, chunk: &[u8], out: &mut Vec<u8>) -> bool {
        self.rest.extend_from_slice(chunk);
        let Some(end) = self.rest.iter().rposition(|b| *b == b'\n') else { return true };
        let rest = self.rest.split_off(end + 1);
        let whole = std::mem::replace(&mut self.rest, rest);
        let last = self.from.into_iter().max().unwrap_or(0);
        for entry in whole.split_inclusive(|b| *b == b'\n') {
            let at = self.at;
            self.at += entry.len() as u64;
            let entry = entry.strip_suffix(b"\n").unwrap_or(entry);
            let wanted = at >= last
                || parse(entry)
                    .is_some_and(|e| self.from.get(usize::from(e.stderr)).is_some_and(|f| at >= *f));
            if wanted && !self.render.line(entry, out) {
                return false;
            }
        }
        true
    }
}

/// The last `limit` bytes of a file, as text.
pub(crate) fn tail_of_file(path: &Path, limit: usize) -> io::Result<String> {
    let mut file = File::open(path)?;
    let size = file.metadata()?.len();
    file.seek(SeekFrom::Start(size.saturating_sub(limit as u64)))?;
    let mut bytes = Vec::new();
    file.take(limit as u64).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the last lines of a log, for `terminationMessagePolicy: FallbackToLogsOnError`.
pub(crate) fn tail_of_log(path: &Path, lines: u64, limit: usize) -> io::Result<String> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    let from = tail::Tail::new(lines).search(&mut file, length)?;
    let mut entries = Entries::new(Render::new(&LogOptions::default()));
    file.seek(SeekFrom::Start(entries.begin(from)))?;
    let mut raw = Vec::new();
    file.take(1 << 20).read_to_end(&mut raw)?;
    let mut out = Vec::new();
    entries.push(&raw, &mut out);
    let cut = out.len().saturating_sub(limit);
    Ok(String::from_utf8_lossy(out.get(cut..).unwrap_or_default()).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const LOG: &str = "2026-01-01T00:00:01.000000001Z stdout F one\n\
        2026-01-01T00:00:02Z stderr P tw\n\
        2026-01-01T00:00:02.5Z stderr F o\n\
        2026-01-01T00:00:03Z stdout F \n\
        2026-01-01T00:00:04Z stdout F four  words\n";

    fn render(options: &LogOptions) -> String {
        let mut out = Vec::new();
        let mut render = Render::new(options);
        for line in LOG.lines() {
            if !render.line(line.as_bytes(), &mut out) {
                break;
            }
        }
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn lines() {
        let line = parse(b"2026-01-01T00:00:01Z stderr P:x a b").unwrap();
        assert_eq!((line.stderr, line.partial, line.text), (true, true, b"a b".as_ref()));
        assert!(parse(b"").is_none());
        assert!(parse(b"2026-01-01T00:00:01Z stdin F x").is_none());
        assert_eq!(render(&LogOptions::default()), "one\ntwo\n\nfour  words\n");
        let timed = render(&LogOptions { timestamps: true, ..LogOptions::default() });
        assert!(
            timed.starts_with("2026-01-01T00:00:01.000000001Z one\n2026-01-01T00:00:02Z two\n"),
            "{timed}"
        );
        let since = Some("2026-01-01T00:00:03Z".parse().unwrap());
        assert_eq!(render(&LogOptions { since, ..LogOptions::default() }), "\nfour  words\n");
        let stream = Some(true);
        assert_eq!(render(&LogOptions { stream, ..LogOptions::default() }), "two\n");
        let limit_bytes = Some(6);
        assert_eq!(render(&LogOptions { limit_bytes, ..LogOptions::default() }), "one\ntw");
    }

    /// Returns the last lines as a client sees them. `files` has the oldest first.
    fn tail(files: &[String], lines: u64) -> String {
        let dir = tempfile::tempdir().unwrap();
        let mut search = tail::Tail::new(lines);
        let mut parts = Vec::new();
        for text in files.iter().rev() {
            let path = dir.path().join("log");
            std::fs::write(&path, text).unwrap();
            parts.push((text, search.search(&mut File::open(&path).unwrap(), text.len() as u64).unwrap()));
            if search.is_done() {
                break;
            }
        }
        let (mut entries, mut out) = (Entries::new(Render::new(&LogOptions::default())), Vec::new());
        for (text, from) in parts.into_iter().rev() {
            let at = usize::try_from(entries.begin(from)).unwrap();
            entries.push(&text.as_bytes()[at..], &mut out);
        }
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn tails() {
        let tail = |lines| tail(&[LOG.to_owned()], lines);
        assert_eq!(tail(0), "");
        assert_eq!(tail(1), "four  words\n");
        assert_eq!(tail(3), "two\n\nfour  words\n");
        assert_eq!(
            (tail(4), tail(9)),
            ("one\ntwo\n\nfour  words\n".into(), "one\ntwo\n\nfour  words\n".into())
        );
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        std::fs::write(&path, LOG).unwrap();
        assert_eq!(tail_of_log(&path, 2, 100).unwrap(), "\nfour  words\n");
        assert_eq!(tail_of_log(&path, 80, 6).unwrap(), "words\n");
    }

    #[test]
    fn unfinished_and_interleaved_lines() {
        let entry = |stream: &str, text: &str| format!("2026-01-01T00:00:01Z {stream} {text}\n");
        let unfinished = entry("stdout", "F one") + &entry("stdout", "P tw") + &entry("stdout", "P o");
        assert_eq!(tail(std::slice::from_ref(&unfinished), 1), "two");
        assert_eq!(tail(&[unfinished], 2), "one\ntwo");
        let mixed = entry("stdout", "F one")
            + &entry("stderr", "F no")
            + &entry("stdout", "P tw")
            + &entry("stderr", "F err")
            + &entry("stdout", "F o");
        assert_eq!(
            tail(std::slice::from_ref(&mixed), 1),
            "two\n",
            "the whole line, and nothing of the other stream"
        );
        assert_eq!(tail(std::slice::from_ref(&mixed), 2), "twerr\no\n");
        let next = entry("stdout", "P thr") + &entry("stdout", "F ee");
        assert_eq!(tail(&[mixed.clone(), next.clone()], 1), "three\n");
        assert_eq!(tail(&[mixed, next], 2), "two\nthree\n", "across files");
        let cut = [entry("stdout", "F one") + &entry("stdout", "P tw"), entry("stdout", "F o")];
        assert_eq!(tail(&cut, 1), "two\n");
        let being_written = entry("stdout", "F one") + entry("stdout", "F tw").trim_end();
        assert_eq!(tail(&[being_written], 1), "one\n");
    }

    proptest! {
        #[test]
        fn tail_is_the_last_lines(
            texts in proptest::collection::vec(("[a-z ]{0,40}", any::<bool>()), 0..60),
            n in 0_usize..70,
            cut in 0_usize..60,
        ) {
            let line = |(text, stderr): &(String, bool)| {
                format!("2026-01-01T00:00:01Z {} F {text}\n", if *stderr { "stderr" } else { "stdout" })
            };
            let cut = cut.min(texts.len());
            let files = [texts[..cut].iter().map(line).collect(), texts[cut..].iter().map(line).collect()];
            let want: String =
                texts[texts.len().saturating_sub(n)..].iter().map(|(text, _)| format!("{text}\n")).collect();
            prop_assert_eq!(tail(&files, n as u64), want);
        }

        #[test]
        fn parsing_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            let _ = parse(&bytes);
        }
    }
}
