//! Parses the JSON files that authors edit, in the encodings that editors and PowerShell write.

use serde::de::{DeserializeOwned, Error};

/// Parses JSON in UTF-8, with or without a byte order mark, or in UTF-16 with one.
///
/// # Errors
/// If the text is not JSON of this type.
pub fn parse<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => serde_json::from_slice(rest),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => serde_json::from_slice(bytes),
    }
}

fn utf16<T: DeserializeOwned>(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> serde_json::Result<T> {
    let (units, rest) = bytes.as_chunks::<2>();
    match char::decode_utf16(units.iter().copied().map(unit)).collect::<Result<String, _>>() {
        Ok(text) if rest.is_empty() => serde_json::from_str(&text),
        _ => Err(Error::custom("invalid UTF-16; save the file as UTF-8")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn the_byte_order_mark_selects_the_encoding() {
        let text = "\u{feff}{\"team\":\r\n \"B\u{fc}ro\"}\r\n";
        let wide = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
        for bytes in [text.as_bytes().to_vec(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
            assert_eq!(parse::<Value>(&bytes).unwrap(), json!({ "team": "B\u{fc}ro" }));
        }
        assert!(parse::<Value>(b"\xff\xfe{\0}").unwrap_err().to_string().contains("UTF-16"));
        assert_eq!(parse::<Value>(b"\xef\xbb\xbf{\n,").unwrap_err().line(), 2);
    }
}
