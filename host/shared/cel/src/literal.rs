//! Decodes string and bytes literals.

/// The reason a literal cannot be decoded. The messages are cel-go's.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum EscapeError {
    #[error("unable to unescape string")]
    Invalid,
    #[error("unable to unescape octal sequence in string")]
    Octal,
    #[error("unable to unescape string, found '\\' as last character")]
    TrailingBackslash,
    #[error("invalid unicode code point")]
    CodePoint,
}

/// Decodes a string or bytes literal, given with its prefix and quotes.
///
/// # Errors
/// Fails on an invalid escape sequence.
pub(crate) fn unquote(source: &str, is_bytes: bool) -> Result<Vec<u8>, EscapeError> {
    let prefix = source.bytes().take_while(|b| b"bBrR".contains(b)).count();
    let is_raw = source.bytes().take(prefix).any(|b| matches!(b, b'r' | b'R'));
    let body = source.get(prefix..).unwrap_or_default();
    let quote =
        if body.len() >= 6 && (body.starts_with("\"\"\"") || body.starts_with("'''")) { 3 } else { 1 };
    let inner = body.get(quote..body.len().saturating_sub(quote)).ok_or(EscapeError::Invalid)?;
    let inner = inner.replace("\r\n", "\n").replace('\r', "\n");
    if is_raw || !inner.contains('\\') {
        return Ok(inner.into_bytes());
    }
    let mut out = Vec::with_capacity(inner.len());
    let mut rest = inner.as_str();
    while let Some(escape) = rest.find('\\') {
        let (plain, tail) = rest.split_at(escape);
        out.extend_from_slice(plain.as_bytes());
        rest = unescape(tail.get(1..).unwrap_or_default(), is_bytes, &mut out)?;
    }
    out.extend_from_slice(rest.as_bytes());
    Ok(out)
}

/// Decodes the escape sequence after a backslash and returns the remaining input.
fn unescape<'s>(rest: &'s str, is_bytes: bool, out: &mut Vec<u8>) -> Result<&'s str, EscapeError> {
    let kind = rest.chars().next().ok_or(EscapeError::TrailingBackslash)?;
    let tail = rest.get(kind.len_utf8()..).unwrap_or_default();
    let plain = match kind {
        'a' => 7,
        'b' => 8,
        'f' => 12,
        'n' => b'\n',
        'r' => b'\r',
        't' => b'\t',
        'v' => 11,
        '\\' | '\'' | '"' | '`' | '?' => kind as u8,
        _ => return numbered(kind, rest, tail, is_bytes, out),
    };
    out.push(plain);
    Ok(tail)
}

/// Decodes `\x41`, `\u0041`, `\U00000041` or `\101` to a character, or to a byte in a bytes literal.
fn numbered<'s>(
    kind: char,
    rest: &'s str,
    tail: &'s str,
    is_bytes: bool,
    out: &mut Vec<u8>,
) -> Result<&'s str, EscapeError> {
    let (digits, radix, length, reason) = match kind {
        'x' | 'X' => (tail, 16, 2, EscapeError::Invalid),
        'u' if !is_bytes => (tail, 16, 4, EscapeError::Invalid),
        'U' if !is_bytes => (tail, 16, 8, EscapeError::Invalid),
        '0'..='3' => (rest, 8, 3, EscapeError::Octal),
        _ => return Err(EscapeError::Invalid),
    };
    let text = digits.get(..length).filter(|text| text.chars().all(|c| c.is_digit(radix))).ok_or(reason)?;
    let number = u32::from_str_radix(text, radix).map_err(|_| reason)?;
    if is_bytes {
        out.push(u8::try_from(number).map_err(|_| reason)?);
    } else {
        let character = char::from_u32(number).ok_or(EscapeError::CodePoint)?;
        out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    }
    Ok(digits.get(length..).unwrap_or_default())
}
