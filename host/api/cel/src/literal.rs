//! The values of literals.

/// The text of a string or of bytes, as it stands in the source.
///
/// # Errors
/// Why an escape means nothing.
pub(crate) fn unquote(source: &str, is_bytes: bool) -> Result<Vec<u8>, &'static str> {
    let prefix = source.bytes().take_while(|b| b"bBrR".contains(b)).count();
    let is_raw = source.bytes().take(prefix).any(|b| matches!(b, b'r' | b'R'));
    let body = source.get(prefix..).unwrap_or_default();
    let quote =
        if body.len() >= 6 && (body.starts_with("\"\"\"") || body.starts_with("'''")) { 3 } else { 1 };
    let inner = body.get(quote..body.len().saturating_sub(quote)).ok_or(BROKEN)?;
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

const BROKEN: &str = "unable to unescape string";
const OCTAL: &str = "unable to unescape octal sequence in string";

/// Reads what follows a backslash; returns what follows that.
fn unescape<'s>(rest: &'s str, is_bytes: bool, out: &mut Vec<u8>) -> Result<&'s str, &'static str> {
    let kind = rest.chars().next().ok_or("unable to unescape string, found '\\' as last character")?;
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

/// `\x41`, `\u0041`, `\U00000041`, `\101`: a character, or a byte of bytes.
fn numbered<'s>(
    kind: char,
    rest: &'s str,
    tail: &'s str,
    is_bytes: bool,
    out: &mut Vec<u8>,
) -> Result<&'s str, &'static str> {
    let (digits, radix, length, why) = match kind {
        'x' | 'X' => (tail, 16, 2, BROKEN),
        'u' if !is_bytes => (tail, 16, 4, BROKEN),
        'U' if !is_bytes => (tail, 16, 8, BROKEN),
        '0'..='3' => (rest, 8, 3, OCTAL),
        _ => return Err(BROKEN),
    };
    let text = digits.get(..length).filter(|text| text.chars().all(|c| c.is_digit(radix))).ok_or(why)?;
    let number = u32::from_str_radix(text, radix).map_err(|_| why)?;
    if is_bytes {
        out.push(u8::try_from(number).map_err(|_| why)?);
    } else {
        let character = char::from_u32(number).ok_or("invalid unicode code point")?;
        out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    }
    Ok(digits.get(length..).unwrap_or_default())
}
