//! Decodes the files that authors edit, in the encodings that editors and PowerShell write.

use std::borrow::Cow;

/// The contents of a file.
pub(crate) struct Decoded<'a> {
    /// Without the byte order mark, and with U+FFFD in place of invalid bytes.
    pub(crate) text: Cow<'a, str>,
    pub(crate) is_valid: bool,
}

/// Decodes UTF-8, or UTF-16 if the file begins with its byte order mark.
pub(crate) fn decode(bytes: &[u8]) -> Decoded<'_> {
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => {
            let text = String::from_utf8_lossy(rest);
            Decoded { is_valid: text.as_bytes() == rest, text }
        }
    }
}

fn utf16<'a>(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Decoded<'a> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units = Vec::from_iter(pairs.iter().copied().map(unit));

    let text = String::from_utf16_lossy(&units);
    Decoded { is_valid: rest.is_empty() && text.encode_utf16().eq(units), text: text.into() }
}
