//! Validates the storage engine's journals before the engine opens them.
//!
//! The engine truncates a journal at the first record that it cannot read, even in the middle of an old journal, and no
//! checksum covers a batch's sequence number. This module only tolerates a torn write at the end of the newest journal,
//! and saves the truncated bytes in the directory `damaged`.
//!
//! In version 3 of fjall's format, a batch is: `1`, number of items (4 bytes), sequence number (8); the items; `3`,
//! XXH3 of the items (8), `FJL\x03`. An item is `4` and 8 bytes; or `2`, 10 bytes, the length of the key (2), 4 bytes,
//! the length of the value (4), key and value.

use crate::directory::{OpenError, corrupt, io};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Seek, SeekFrom};
use std::path::Path;
use xxhash_rust::xxh3::Xxh3;

const TRAILER: [u8; 4] = *b"FJL\x03";

/// Checks the journals of the database `name` in `directory`. Returns the sequence number of their last batch.
pub(crate) fn check(directory: &Path, name: &str) -> Result<Option<u64>, OpenError> {
    let files = fs::read_dir(directory.join(name)).into_iter().flatten().flatten();
    let number = |file: fs::DirEntry| file.file_name().to_str()?.strip_suffix(".jnl")?.parse().ok();
    let mut numbers: Vec<u64> = files.filter_map(number).collect();
    numbers.sort_unstable();
    let mut last = None;
    for number in &numbers {
        let path = directory.join(name).join(format!("{number}.jnl"));
        let mut journal = BufReader::with_capacity(256 << 10, File::open(&path).map_err(io(&path))?);
        let mut end = 0;
        while let Some((sequence, length)) = batch(&mut journal).map_err(io(&path))? {
            if last.replace(sequence).is_some_and(|before| sequence <= before) {
                return Err(corrupt(directory, format!("{name}/{number}.jnl is out of order at byte {end}")));
            }
            end += length;
        }
        if is_blank(&mut journal, end).map_err(io(&path))? {
            continue;
        }
        if Some(number) != numbers.last() {
            return Err(corrupt(directory, format!("{name}/{number}.jnl is damaged after byte {end}")));
        }
        let kept = directory.join("damaged").join(format!("{name}-{number}.jnl-{end}"));
        tracing::warn!(kept = %kept.display(), "the last writes of a journal are torn or damaged, and are set aside");
        set_aside(&path, end, &kept).map_err(io(&kept))?;
    }
    Ok(last)
}

/// Returns the sequence number and length of the next batch, if it is intact.
fn batch(journal: &mut impl BufRead) -> io::Result<Option<(u64, u64)>> {
    let mut read = || {
        let [1, a, b, c, d, sequence @ ..] = take::<13>(journal)? else { return Ok(None) };
        let (mut sum, mut length) = (Xxh3::new(), 26);
        for _ in 0..u32::from_le_bytes([a, b, c, d]) {
            let head = take::<9>(journal)?;
            sum.update(&head);
            length += 9;
            if let [2, ..] = head {
                let rest @ [_, _, k0, k1, _, _, _, _, value @ ..] = take::<12>(journal)?;
                sum.update(&rest);
                let mut left = usize::from(u16::from_le_bytes([k0, k1])) + u32::from_le_bytes(value) as usize;
                length += 12 + left as u64;
                while left > 0 {
                    let there = journal.fill_buf()?;
                    let part = there.get(..left).unwrap_or(there);
                    let size = part.len();
                    if size == 0 {
                        return Ok(None);
                    }
                    sum.update(part);
                    journal.consume(size);
                    left -= size;
                }
            } else if !matches!(head, [4, ..]) {
                return Ok(None);
            }
        }
        let whole = take(journal)? == [3]
            && take(journal)? == sum.digest().to_le_bytes()
            && take(journal)? == TRAILER;
        Ok::<_, io::Error>(whole.then_some((u64::from_le_bytes(sequence), length)))
    };
    read().or_else(|error| if error.kind() == ErrorKind::UnexpectedEof { Ok(None) } else { Err(error) })
}

fn take<const N: usize>(journal: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    journal.read_exact(&mut bytes).map(|()| bytes)
}

/// Returns whether nothing was written at `end`. Journals are preallocated and filled from the start.
fn is_blank(journal: &mut BufReader<File>, end: u64) -> io::Result<bool> {
    journal.seek(SeekFrom::Start(end))?;
    Ok(journal.fill_buf()?.iter().all(|byte| *byte == 0))
}

fn set_aside(path: &Path, end: u64, kept: &Path) -> io::Result<()> {
    let mut journal = File::options().read(true).write(true).open(path)?;
    let mut rest = Vec::new();
    journal.seek(SeekFrom::Start(end))?;
    journal.read_to_end(&mut rest)?;
    rest.truncate(rest.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
    kept.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(kept, rest)?;
    journal.set_len(end)?;
    journal.sync_all()
}
