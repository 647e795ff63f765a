//! Parses the JSON files that authors edit, in the encodings that editors and PowerShell write.

use encoding_rs::UTF_8;
use serde::de::{DeserializeOwned, Error};

/// Parses JSON in UTF-8, with or without a byte order mark, or in UTF-16 with one.
///
/// # Errors
/// If the text is not JSON of this type.
pub fn parse<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    if is_malformed {
        let line = text.split('\u{fffd}').next().unwrap_or_default().split('\n').count();
        return Err(Error::custom(format!("invalid text at line {line}; save the file as UTF-8")));
    }
    serde_json::from_str(&text)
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
        for (bytes, line) in [(&b"\xff\xfe{\0}"[..], 1), (b"\xff\xfe\n\0\0\xd8", 2), (b"[\n\n\"\xfc\"]", 3)] {
            let error = parse::<Value>(bytes).unwrap_err().to_string();
            assert_eq!(error, format!("invalid text at line {line}; save the file as UTF-8"));
        }
        assert_eq!(parse::<Value>(b"\xef\xbb\xbf{\n,").unwrap_err().line(), 2);
    }
}
