//! Decodes bytes to text. As in libyaml, the byte-order mark selects the encoding, and the default is UTF-8.

use crate::Error;
use std::borrow::Cow;

/// The text without its byte-order mark.
pub(crate) fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Error> {
    let text = match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => utf8(bytes),
    }?;
    match text.split_once(|c: char| c < ' ' && !matches!(c, '\t' | '\n' | '\r')) {
        Some((before, _)) => {
            Err(Error::new(before.split('\n').count() as u64, "control characters are not allowed"))
        }
        None => Ok(text),
    }
}

fn utf8(bytes: &[u8]) -> Result<Cow<'_, str>, Error> {
    std::str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| {
        let before = bytes.get(..error.valid_up_to()).unwrap_or_default();
        let line = before.iter().filter(|b| **b == b'\n').count() as u64 + 1;
        Error::new(line, "invalid UTF-8")
    })
}

fn utf16<'a>(bytes: &[u8], unit: impl Fn([u8; 2]) -> u16) -> Result<Cow<'a, str>, Error> {
    let (units, rest) = bytes.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(Error::new(0, "incomplete UTF-16 character"));
    }
    let text: Result<String, _> = char::decode_utf16(units.iter().map(|u| unit(*u))).collect();
    text.map(Cow::Owned).map_err(|_| Error::new(0, "incomplete UTF-16 surrogate pair"))
}
