//! Searches backwards for the start of a log's last lines.
//!
//! A line may span several entries, interleaved with entries of the other stream. An unterminated line also counts as a
//! line.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};

/// How many bytes of unselected lines are scanned to find the start of a long line.
const MAX_LOOKBEHIND: u64 = 1 << 20;

/// The state of a search. It receives the files from newest to oldest.
#[derive(Debug)]
pub(super) struct Tail {
    /// Lines that are still to be found.
    left: u64,
    /// The state of stdout and stderr.
    streams: [Stream; 2],
    /// Bytes scanned since the last line was found.
    passed: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Stream {
    /// An entry was seen.
    seen: bool,
    /// All earlier entries are outside the selection.
    over: bool,
}

impl Tail {
    pub(super) fn new(lines: u64) -> Self {
        Self { left: lines, streams: [Stream::default(); 2], passed: 0 }
    }

    /// Returns whether no older entries are needed.
    pub(super) fn is_done(&self) -> bool {
        // Once all lines are found, a stream without a selected line needs no further search.
        self.left == 0 && (self.passed > MAX_LOOKBEHIND || self.streams.iter().all(|s| s.over || !s.seen))
    }

    /// Searches the first `length` bytes of a file. Returns the offsets at which the selected parts of the two streams
    /// start, which may be the end of the last complete entry.
    pub(super) fn search(&mut self, file: &mut File, length: u64) -> io::Result<[u64; 2]> {
        let mut entries = Entries { file, block_at: length, block: Vec::new() };
        // The last entry may be only partly written.
        let end = entries.after_last_newline(length)?;
        let mut from = [end; 2];
        let mut upper = end;
        while !self.is_done()
            && let Some(start) = entries.before(upper)?
        {
            if self.left == 0 {
                self.passed += upper - start;
            }
            if let Some((stderr, partial)) = entries.head(start, upper)?
                && self.wants(usize::from(stderr), partial)
                && let Some(from) = from.get_mut(usize::from(stderr))
            {
                *from = start;
            }
            upper = start;
        }
        Ok(from)
    }

    /// Processes an entry. Returns whether it is selected.
    fn wants(&mut self, stream: usize, partial: bool) -> bool {
        let Some(stream) = self.streams.get_mut(stream) else { return false };
        let ends_line = !partial || !stream.seen;
        if ends_line && !stream.over {
            if self.left == 0 {
                stream.over = true;
            } else {
                self.left -= 1;
                stream.seen = true;
            }
        }
        !stream.over
    }
}

/// The entries of a file, backwards.
struct Entries<'a> {
    file: &'a mut File,
    block_at: u64,
    block: Vec<u8>,
}

impl Entries<'_> {
    const BLOCK: u64 = 64 * 1024;

    /// Returns the buffered bytes before `upper`, reading a new block unless the buffer reaches back to `from`.
    fn until(&mut self, from: u64, upper: u64) -> io::Result<&[u8]> {
        let within = from >= self.block_at && upper - self.block_at <= self.block.len() as u64;
        if !within {
            let from = upper.saturating_sub(Self::BLOCK);
            self.file.seek(SeekFrom::Start(from))?;
            self.block.resize(usize::try_from(upper - from).unwrap_or(0), 0);
            self.file.read_exact(&mut self.block)?;
            self.block_at = from;
        }
        let length = usize::try_from(upper - self.block_at).unwrap_or(0);
        self.block.get(..length).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    /// Start of the entry that ends at `upper`.
    fn before(&mut self, upper: u64) -> io::Result<Option<u64>> {
        // The byte before `upper` is this entry's newline.
        upper.checked_sub(1).map(|newline| self.after_last_newline(newline)).transpose()
    }

    /// Returns the offset after the last newline before `at`, or 0 if there is none.
    fn after_last_newline(&mut self, mut at: u64) -> io::Result<u64> {
        while at > 0 {
            let bytes = self.until(at - 1, at)?;
            let length = bytes.len() as u64;
            if let Some(newline) = bytes.iter().rposition(|b| *b == b'\n') {
                return Ok(at - length + newline as u64 + 1);
            }
            at -= length;
        }
        Ok(0)
    }

    /// Returns whether an entry belongs to stderr, and whether it is partial.
    fn head(&mut self, start: u64, upper: u64) -> io::Result<Option<(bool, bool)>> {
        // The timestamp, stream name and tags fit in this prefix.
        let to = upper.min(start + 80);
        let bytes = self.until(start, to)?;
        let skip = bytes.len().saturating_sub(usize::try_from(to - start).unwrap_or(0));
        let entry = bytes.get(skip..).unwrap_or_default();
        let entry = entry.strip_suffix(b"\n").unwrap_or(entry);
        Ok(super::parse(entry).map(|line| (line.stderr, line.partial)))
    }
}
