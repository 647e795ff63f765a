//! Turns the bytes of a file into text, whatever its compression and line endings.

use super::InputError;
use crate::error::Error;
use std::io::Read;
use std::path::Path;

/// The maximum size of a file after decompression.
const MAX_BYTES: u64 = 1 << 30;
/// The memory that the xz decoder may use, in KiB. `xz -9` needs 65 MiB.
const XZ_MEMORY_KIB: u32 = 256 << 10;

/// Reads a text file, which can be compressed with gzip, xz or Zstandard.
///
/// # Errors
/// If it cannot be read, or is not text.
pub fn read_file(path: &Path) -> Result<String, Error> {
    decode(read_bytes(path)?).map_err(|error| error.in_file(path))
}

pub(super) fn read_bytes(path: &Path) -> Result<Vec<u8>, Error> {
    std::fs::File::open(path).and_then(bounded).map_err(|source| Error::Io { path: path.to_owned(), source })
}

pub(super) fn decode(bytes: Vec<u8>) -> Result<String, InputError> {
    let unpacked = match &bytes[..] {
        [0x1f, 0x8b, ..] => bounded(flate2::read::MultiGzDecoder::new(&*bytes)),
        [0xfd, b'7', b'z', b'X', b'Z', ..] => {
            bounded(lzma_rust2::XzReader::new_mem_limit(&*bytes, true, XZ_MEMORY_KIB))
        }
        [0x28, 0xb5, 0x2f, 0xfd, ..] => zstd::Decoder::new(&*bytes).and_then(bounded),
        [b'P', b'K', 3, 4, ..] => {
            return Err(InputError::new(
                "this is a ZIP archive or a workbook; extract it, or save the sheet as CSV",
            ));
        }
        _ => Ok(bytes),
    };
    let bytes = unpacked.map_err(|error| InputError::new(format!("cannot decompress the file: {error}")))?;

    // A byte order mark selects UTF-16. Replacing invalid bytes would merge the names of different users.
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(&bytes);
    if is_malformed || text.contains('\0') {
        return Err(InputError::new(
            "this is not a text file in UTF-8; convert it, for example with `iconv -f latin1 -t utf-8`",
        ));
    }

    let mut text = text.into_owned();
    // Concatenated files have a byte order mark each, and DOS marks the end of a file.
    if text.contains(['\u{feff}', '\u{1a}', '\r']) {
        text = text.replace(['\u{feff}', '\u{1a}'], "").replace("\r\n", "\n").replace('\r', "\n");
    }
    Ok(text)
}

fn bounded(reader: impl Read) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if reader.take(MAX_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_BYTES {
        return Err(std::io::Error::other("it is larger than 1 GiB"));
    }
    Ok(bytes)
}
