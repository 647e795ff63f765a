//! A history in a file: a header and then entries, each one line of JSON in a Zstandard frame with a checksum.
//!
//! Entries are only appended, so a crash or a concurrent reader sees at most one incomplete frame, at the end.
//!
//! Invariant: the first entry is a *checkpoint*, which lists everything that exists. Everything before any checkpoint can
//! therefore be dropped.

mod recording;
#[cfg(test)]
mod tests;
mod writer;

pub use recording::Recording;
pub(crate) use writer::{Frame, Writer};

use crate::history::{History, Millis};
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};

/// The largest size limit of a file.
pub const MAX_BYTES: u64 = 256 << 20;

const KIND: &str = "SchedulingRecording";
/// The format that this release writes, and the newest that it reads.
const FORMAT: u32 = 1;
const FRAME_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
const MAX_HEADER_BYTES: u64 = 4096;
/// The limits on the JSON of one entry, and of all entries.
const MAX_ENTRY_BYTES: u64 = 1 << 30;
const MAX_TOTAL_BYTES: u64 = 32 * MAX_BYTES;
const MAX_INVALID_FRAMES: usize = 100;

/// A history file cannot be read or continued.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file system failed. Retryable.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file has other contents, or is not a regular file.
    #[error("it exists and was not written by `orlop attach observe`; choose another file")]
    Foreign,
    /// A later release wrote it.
    #[error("it was recorded in format {0} by a later release; this one reads format {FORMAT}")]
    NewerFormat(u32),
    /// It cannot be read beyond this offset.
    #[error("the recording is damaged at byte {0}")]
    Damaged(usize),
    /// It has a header, but no entry.
    #[error("nothing has been recorded yet")]
    Empty,
    /// Another process has locked it.
    #[error("another process is recording to it; stop that process, or choose another file")]
    Locked,
    /// The UID of the namespace kube-system differs.
    #[error("it holds the history of another cluster; check the kubeconfig, or choose another file")]
    OtherCluster,
    /// The size limit must be at least this many bytes.
    #[error("the size limit is too small; set --max-size to at least {}Mi", .0.div_ceil(1 << 20))]
    LimitTooSmall(u64),
}

#[derive(Deserialize, Serialize)]
struct Header {
    kind: String,
    format: u32,
    /// The UID of the namespace kube-system.
    #[serde(default)]
    cluster: String,
}

impl Header {
    /// Returns the header and the length of its frame.
    fn decode(bytes: &[u8]) -> Result<(Self, usize), FileError> {
        let (json, length) = decompress(bytes, MAX_HEADER_BYTES).ok_or(FileError::Foreign)?;
        match serde_json::from_slice::<Self>(&json).ok().filter(|header| header.kind == KIND) {
            Some(header) if header.format > FORMAT => Err(FileError::NewerFormat(header.format)),
            Some(header) => Ok((header, length)),
            None => Err(FileError::Foreign),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) enum EntryKind {
    /// A checkpoint. Changes since the previous entry were missed.
    Start,
    /// A checkpoint that follows the previous entry without a gap.
    Checkpoint,
    Changes,
}

#[derive(Deserialize, Serialize)]
pub(crate) struct Entry {
    pub(crate) kind: EntryKind,
    /// The time up to which the cluster is known.
    pub(crate) until: Millis,
    pub(crate) history: History,
}

/// The result of [`scan`].
struct Scanned {
    /// The end of the last intact frame.
    length: usize,
    /// The bytes before that which were skipped.
    damaged_bytes: usize,
}

/// Visits each intact entry from `offset` on, with its offset.
fn scan(bytes: &[u8], mut offset: usize, mut visit: impl FnMut(usize, Entry)) -> Result<Scanned, FileError> {
    let mut scanned = Scanned { length: offset, damaged_bytes: 0 };
    let mut invalid_frames = 0;
    let mut total = 0;

    while let Some(skipped) = bytes[offset..].windows(FRAME_MAGIC.len()).position(|it| it == FRAME_MAGIC) {
        offset += skipped;
        if invalid_frames > MAX_INVALID_FRAMES || total > MAX_TOTAL_BYTES {
            return Err(FileError::Damaged(offset));
        }
        let Some((json, length)) = decompress(&bytes[offset..], MAX_ENTRY_BYTES) else {
            invalid_frames += 1;
            offset += 1;
            continue;
        };

        visit(offset, serde_json::from_slice(&json).map_err(|_| FileError::Damaged(offset))?);
        total += json.len() as u64;
        scanned.damaged_bytes += offset - scanned.length;
        offset += length;
        scanned.length = offset;
    }
    Ok(scanned)
}

fn compress(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut json = serde_json::to_vec(value)?;
    json.push(b'\n');

    let mut encoder = zstd::Encoder::new(Vec::new(), zstd::DEFAULT_COMPRESSION_LEVEL)?;
    encoder.include_checksum(true)?;
    encoder.set_pledged_src_size(Some(json.len() as u64))?;
    encoder.write_all(&json)?;
    encoder.finish()
}

/// Returns the contents and the length of the first frame, if it is intact. JSON that `limit` truncates does not parse.
fn decompress(bytes: &[u8], limit: u64) -> Option<(Vec<u8>, usize)> {
    let length = zstd::zstd_safe::find_frame_compressed_size(bytes).ok()?;
    let mut json = Vec::new();
    zstd::Decoder::with_buffer(bytes.get(..length)?).ok()?.take(limit).read_to_end(&mut json).ok()?;
    Some((json, length))
}
