//! Reads a tar stream in bounded memory, accepting what Go's `archive/tar` accepts.
//!
//! The `tar` crate only splits header blocks into fields here. Its own reader cuts PAX records at newlines, so it loses
//! every record after a binary extended attribute, and it does not know sparse files in PAX format.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::ops::Range;

use nix::sys::time::TimeSpec;
use tar::{EntryType, GnuExtSparseHeader, GnuSparseHeader, Header};

const BLOCK: usize = 512;
/// Limit of the long names, PAX records and sparse maps of one entry.
const MAX_HEADER_BYTES: u64 = 1 << 20;

/// A key and a value.
type Record = (Vec<u8>, Vec<u8>);

/// The metadata of an entry. Its contents are read from the [`TarReader`].
pub(super) struct Entry {
    /// Contiguous and sparse files are `Regular`.
    pub(super) kind: EntryType,
    pub(super) path: Vec<u8>,
    pub(super) link: Vec<u8>,
    pub(super) mode: u32,
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) mtime: TimeSpec,
    /// Major and minor number.
    pub(super) device: (u64, u64),
    pub(super) xattrs: Vec<Record>,
}

pub(super) struct TarReader<R> {
    stream: R,
    /// Bytes of the current entry that are still in the stream, and the padding after them.
    unread: u64,
    padding: u64,
    /// The size of the current file, the position in it, and the parts that are stored. The rest are holes.
    size: u64,
    position: u64,
    extents: VecDeque<Range<u64>>,
    header_bytes: u64,
}

impl<R: Read> TarReader<R> {
    pub(super) const fn new(stream: R) -> Self {
        Self {
            stream,
            unread: 0,
            padding: 0,
            size: 0,
            position: 0,
            extents: VecDeque::new(),
            header_bytes: 0,
        }
    }

    /// Skips the rest of the current entry and reads the headers of the next one.
    pub(super) fn next_entry(&mut self) -> io::Result<Option<Entry>> {
        self.header_bytes = 0;
        let (mut records, mut long_path, mut long_link) = (Vec::new(), Vec::new(), Vec::new());
        while let Some(header) = self.next_header()? {
            match header.entry_type() {
                EntryType::XHeader => records = parse_records(&self.read_extension(&header)?)?,
                EntryType::GNULongName => long_path = until_nul(&self.read_extension(&header)?).to_vec(),
                EntryType::GNULongLink => long_link = until_nul(&self.read_extension(&header)?).to_vec(),
                EntryType::XGlobalHeader => drop(self.read_extension(&header)?),
                _ => return self.entry(&header, &records, &long_path, &long_link).map(Some),
            }
        }
        Ok(None)
    }

    fn entry(&mut self, header: &Header, records: &[Record], path: &[u8], link: &[u8]) -> io::Result<Entry> {
        let record = |key: &str| value_of(records, key);
        let numeric = |key: &str, field: &[u8]| record(key).map_or_else(|| octal(field), decimal);
        let id = |key: &str, field: &[u8]| {
            u32::try_from(numeric(key, field)?).map_err(|_| invalid("an owner is out of range"))
        };
        let fields = header.as_old();
        let path = record("GNU.sparse.name").or(non_empty(path)).or(record("path"));
        let path = path.map_or_else(|| header.path_bytes().into_owned(), <[u8]>::to_vec);
        let kind = match header.entry_type() {
            EntryType::Regular if path.ends_with(b"/") => EntryType::Directory,
            EntryType::Continuous | EntryType::GNUSparse => EntryType::Regular,
            other => other,
        };
        // Only files have contents, whatever size the header of another type states.
        self.begin(if kind == EntryType::Regular { numeric("size", &fields.size)? } else { 0 });
        if header.entry_type() == EntryType::GNUSparse {
            self.read_gnu_sparse_map(header)?;
        } else if let Some(size) = record("GNU.sparse.realsize").or(record("GNU.sparse.size")) {
            self.read_pax_sparse_map(records, decimal(size)?)?;
        }
        let device = match kind {
            EntryType::Char | EntryType::Block => {
                (octal(&header.as_bytes()[329..337])?, octal(&header.as_bytes()[337..345])?)
            }
            _ => (0, 0),
        };
        let seconds = octal(&fields.mtime).ok().and_then(|seconds| i64::try_from(seconds).ok());
        let xattr =
            |(key, value): &Record| Some((key.strip_prefix(b"SCHILY.xattr.")?.to_vec(), value.clone()));
        Ok(Entry {
            kind,
            path,
            link: non_empty(link).or(record("linkpath")).unwrap_or(until_nul(&fields.linkname)).to_vec(),
            mode: u32::try_from(octal(&fields.mode)? & 0o7777).unwrap_or_default(),
            uid: id("uid", &fields.uid)?,
            gid: id("gid", &fields.gid)?,
            mtime: record("mtime").and_then(pax_time).unwrap_or(TimeSpec::new(seconds.unwrap_or(0), 0)),
            device,
            xattrs: records.iter().filter_map(xattr).collect(),
        })
    }

    fn begin(&mut self, size: u64) {
        (self.unread, self.size, self.position) = (size, size, 0);
        self.padding = size.wrapping_neg() % BLOCK as u64;
        self.extents.clear();
        self.extents.push_back(0..size);
    }

    /// Some writers omit the blocks that end an archive, and even the padding of the last file.
    fn next_header(&mut self) -> io::Result<Option<Header>> {
        if io::copy(&mut (&mut self.stream).take(self.unread), &mut io::sink())? < self.unread {
            return Err(truncated());
        }
        io::copy(&mut (&mut self.stream).take(self.padding), &mut io::sink())?;
        self.begin(0);
        self.count_header_bytes(BLOCK as u64)?;
        let mut block = Vec::with_capacity(BLOCK);
        (&mut self.stream).take(BLOCK as u64).read_to_end(&mut block)?;
        if block.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        if block.len() < BLOCK {
            return Err(truncated());
        }
        let header = Header::from_byte_slice(&block).clone();
        block[148..156].fill(b' ');
        let unsigned: i64 = block.iter().map(|byte| i64::from(*byte)).sum();
        let signed: i64 = block.iter().map(|byte| i64::from(byte.cast_signed())).sum();
        match octal(&header.as_old().cksum).map(i64::try_from) {
            Ok(Ok(sum)) if sum == unsigned || sum == signed => Ok(Some(header)),
            _ => Err(invalid("a tar header has a wrong checksum")),
        }
    }

    fn count_header_bytes(&mut self, count: u64) -> io::Result<()> {
        self.header_bytes = self.header_bytes.saturating_add(count);
        if self.header_bytes > MAX_HEADER_BYTES {
            return Err(io::Error::other(format!("an entry's headers exceed {MAX_HEADER_BYTES} bytes")));
        }
        Ok(())
    }

    fn read_extension(&mut self, header: &Header) -> io::Result<Vec<u8>> {
        let size = octal(&header.as_old().size)?;
        self.count_header_bytes(size)?;
        self.begin(size);
        let mut bytes = Vec::new();
        self.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn read_gnu_sparse_map(&mut self, header: &Header) -> io::Result<()> {
        let gnu = header.as_gnu().ok_or_else(bad_sparse_map)?;
        let mut map = Vec::new();
        let mut add = |extents: &[GnuSparseHeader]| {
            for extent in extents.iter().filter(|extent| !extent.is_empty()) {
                map.extend([extent.offset()?, extent.length()?]);
            }
            io::Result::Ok(())
        };
        add(&gnu.sparse)?;
        let mut continues = gnu.is_extended();
        while continues {
            let mut block = GnuExtSparseHeader::new();
            self.count_header_bytes(BLOCK as u64)?;
            self.stream.read_exact(block.as_mut_bytes())?;
            add(block.sparse())?;
            continues = block.is_extended();
        }
        self.set_extents(&map, gnu.real_size()?)
    }

    /// Version 1.0 stores the map before the contents, 0.1 in one record, and 0.0 in two records per extent.
    fn read_pax_sparse_map(&mut self, records: &[Record], size: u64) -> io::Result<()> {
        let map: Vec<u64> = if value_of(records, "GNU.sparse.major") == Some(b"1") {
            self.read_inline_sparse_map()?
        } else if let Some(list) = value_of(records, "GNU.sparse.map") {
            list.split(|byte| *byte == b',').map(decimal).collect::<io::Result<_>>()?
        } else {
            let parts = records
                .iter()
                .filter(|(key, _)| key == b"GNU.sparse.offset" || key == b"GNU.sparse.numbytes");
            parts.map(|(_, value)| decimal(value)).collect::<io::Result<_>>()?
        };
        self.set_extents(&map, size)
    }

    /// Lines with the number of extents, then their offsets and lengths, padded to a whole block.
    fn read_inline_sparse_map(&mut self) -> io::Result<Vec<u64>> {
        let (mut numbers, mut line) = (Vec::new(), Vec::new());
        loop {
            let mut block = [0; BLOCK];
            self.count_header_bytes(BLOCK as u64)?;
            self.read_exact(&mut block)?;
            for byte in block {
                if byte != b'\n' {
                    line.push(byte);
                    continue;
                }
                numbers.push(decimal(&std::mem::take(&mut line))?);
                if numbers.len() as u64 > numbers[0].saturating_mul(2) {
                    return Ok(numbers.split_off(1));
                }
            }
        }
    }

    /// `map` alternates between offsets and lengths.
    fn set_extents(&mut self, map: &[u64], size: u64) -> io::Result<()> {
        (self.size, self.position) = (size, 0);
        self.extents.clear();
        let (mut end, mut stored) = (0, 0);
        for extent in map.chunks(2) {
            let &[offset, length] = extent else { return Err(bad_sparse_map()) };
            end = offset
                .checked_add(length)
                .filter(|new| offset >= end && *new <= size)
                .ok_or_else(bad_sparse_map)?;
            stored += length;
            self.extents.push_back(offset..end);
        }
        if stored == self.unread { Ok(()) } else { Err(bad_sparse_map()) }
    }
}

impl<R: Read> Read for TarReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.extents.front().is_some_and(|extent| extent.is_empty() || extent.end <= self.position) {
            self.extents.pop_front();
        }
        let next = self.extents.front().cloned().unwrap_or(self.size..self.size);
        let is_stored = next.contains(&self.position);
        let available = if is_stored { next.end } else { next.start } - self.position;
        let mut count = usize::try_from(available).unwrap_or(usize::MAX).min(buffer.len());
        if is_stored && count > 0 {
            count = self.stream.read(&mut buffer[..count])?;
            if count == 0 {
                return Err(truncated());
            }
            self.unread -= count as u64;
        } else {
            buffer[..count].fill(0);
        }
        self.position += count as u64;
        Ok(count)
    }
}

/// A record is `LENGTH KEY=VALUE\n`. The length covers all of it, and the value may hold any byte.
fn parse_records(mut bytes: &[u8]) -> io::Result<Vec<Record>> {
    let mut records = Vec::new();
    while !until_nul(bytes).is_empty() {
        let parse = |bytes: &[u8]| {
            let space = bytes.iter().position(|byte| *byte == b' ')?;
            let length = usize::try_from(decimal(&bytes[..space]).ok()?).ok()?;
            let record = bytes.get(space + 1..length)?.strip_suffix(b"\n")?;
            let equals = record.iter().position(|byte| *byte == b'=')?;
            Some(((record[..equals].to_vec(), record[equals + 1..].to_vec()), length))
        };
        let (record, length) = parse(bytes).ok_or_else(|| invalid("a PAX record is malformed"))?;
        records.push(record);
        bytes = &bytes[length..];
    }
    Ok(records)
}

/// The last record of a key applies, unless it is empty.
fn value_of<'a>(records: &'a [Record], key: &str) -> Option<&'a [u8]> {
    non_empty(&records.iter().rfind(|(found, _)| found == key.as_bytes())?.1)
}

fn non_empty(bytes: &[u8]) -> Option<&[u8]> {
    Some(bytes).filter(|bytes| !bytes.is_empty())
}

fn until_nul(bytes: &[u8]) -> &[u8] {
    bytes.split(|byte| *byte == 0).next().unwrap_or_default()
}

fn decimal(text: &[u8]) -> io::Result<u64> {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).ok_or_else(bad_number)
}

/// A numeric header field: octal digits, blank for zero, or binary if its highest bit is set.
fn octal(field: &[u8]) -> io::Result<u64> {
    let number = match field {
        [0x80, binary @ ..] => {
            binary.iter().try_fold(0u64, |n, byte| Some(n.checked_mul(256)? | u64::from(*byte)))
        }
        _ => str::from_utf8(field).ok().and_then(|text| {
            match text.trim_matches([' ', '\0']).split('\0').next() {
                None | Some("") => Some(0),
                Some(digits) => u64::from_str_radix(digits, 8).ok(),
            }
        }),
    };
    number.ok_or_else(bad_number)
}

/// Decimal seconds. Times before 1970 become 1970, as with containerd.
fn pax_time(text: &[u8]) -> Option<TimeSpec> {
    let text = str::from_utf8(text).ok()?;
    if text.starts_with('-') {
        return Some(TimeSpec::new(0, 0));
    }
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let nanoseconds: u32 = format!("{fraction:0<9.9}").parse().ok()?;
    Some(TimeSpec::new(seconds.parse().ok()?, nanoseconds.into()))
}

fn invalid(message: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

fn truncated() -> io::Error {
    invalid("the tar stream ends inside an entry")
}

fn bad_number() -> io::Error {
    invalid("a tar header has an invalid number")
}

fn bad_sparse_map() -> io::Error {
    invalid("the map of a sparse file is invalid")
}

#[cfg(test)]
mod tests;
