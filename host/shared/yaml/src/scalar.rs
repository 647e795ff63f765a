//! Resolves unquoted scalars according to YAML 1.1.
//!
//! Source: `resolve.go` of go-yaml v2. As there, base-60 numbers and dates remain strings.

/// A resolved scalar.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Scalar {
    Null,
    Bool(bool),
    Int(i64),
    /// Beyond `i64`.
    Uint(u64),
    /// May be infinite, which JSON cannot represent.
    Float(f64),
    /// A string, exactly as written.
    Text,
}

/// The merge key.
pub(crate) const MERGE: &str = "<<";

/// Resolves a scalar that has neither quotes nor a tag.
pub(crate) fn resolve(text: &str) -> Scalar {
    let Some(first) = text.bytes().next() else { return Scalar::Null };
    match first {
        b'y' | b'Y' | b'n' | b'N' | b't' | b'T' | b'f' | b'F' | b'o' | b'O' | b'~' => word(text),
        b'.' => match text {
            ".nan" | ".NaN" | ".NAN" => Scalar::Float(f64::NAN),
            ".inf" | ".Inf" | ".INF" => Scalar::Float(f64::INFINITY),
            _ if separates_digits(text) => float(&text.replace('_', "")),
            _ => Scalar::Text,
        },
        b'+' | b'-' | b'0'..=b'9' => match text {
            "+.inf" | "+.Inf" | "+.INF" => Scalar::Float(f64::INFINITY),
            "-.inf" | "-.Inf" | "-.INF" => Scalar::Float(f64::NEG_INFINITY),
            _ => {
                let plain = text.replace('_', "");
                integer(&plain).unwrap_or_else(|| float(&plain))
            }
        },
        _ => Scalar::Text,
    }
}

/// Returns whether a string must be quoted so that no YAML 1.1 parser reads it as another type.
pub(crate) fn needs_quotes(text: &str) -> bool {
    resolve(text) != Scalar::Text || matches!(text, MERGE | "=") || is_sexagesimal(text) || is_date(text)
}

fn word(text: &str) -> Scalar {
    match text {
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
            Scalar::Bool(true)
        }
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            Scalar::Bool(false)
        }
        "~" | "null" | "Null" | "NULL" => Scalar::Null,
        _ => Scalar::Text,
    }
}

/// Parses an integer in the syntax of Go's literals. A leading zero alone means octal.
fn integer(text: &str) -> Option<Scalar> {
    let (negative, digits) = match text.as_bytes() {
        [b'-', ..] => (true, text.get(1..)?),
        [b'+', ..] => (false, text.get(1..)?),
        _ => (false, text),
    };
    let (radix, digits) = match digits.as_bytes() {
        [b'0', b'x' | b'X', _, ..] => (16, digits.get(2..)?),
        [b'0', b'o' | b'O', _, ..] => (8, digits.get(2..)?),
        [b'0', b'b' | b'B', _, ..] => (2, digits.get(2..)?),
        [b'0', _, ..] => (8, digits.get(1..)?),
        _ => (10, digits),
    };
    // Rust's parser would accept a second sign.
    if !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
        return None;
    }
    let size = u64::from_str_radix(digits, radix).ok()?;
    if negative {
        0_i64.checked_sub_unsigned(size).map(Scalar::Int)
    } else {
        Some(i64::try_from(size).map_or(Scalar::Uint(size), Scalar::Int))
    }
}

fn float(text: &str) -> Scalar {
    let digits = |part: &str| part.bytes().all(|b| b.is_ascii_digit());
    let unsigned = |part: &str| part.strip_prefix(['+', '-']).map_or(part.len(), str::len);
    let (mantissa, exponent) = text.split_once(['e', 'E']).map_or((text, None), |(m, e)| (m, Some(e)));
    let mantissa = mantissa.get(mantissa.len() - unsigned(mantissa)..).unwrap_or_default();
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let exponent = exponent.map(|e| e.get(e.len() - unsigned(e)..).unwrap_or_default());
    let is_float = !(whole.is_empty() && fraction.is_empty())
        && digits(whole)
        && digits(fraction)
        && exponent.is_none_or(|e| !e.is_empty() && digits(e));
    match text.parse::<f64>() {
        Ok(float) if is_float && float.is_finite() => Scalar::Float(float),
        _ => Scalar::Text,
    }
}

/// Returns whether every underscore is between two digits.
fn separates_digits(text: &str) -> bool {
    let is_digit =
        |at: Option<usize>| at.and_then(|at| text.as_bytes().get(at)).is_some_and(u8::is_ascii_digit);
    text.match_indices('_').all(|(at, _)| is_digit(at.checked_sub(1)) && is_digit(Some(at + 1)))
}

/// `190:20:30.15`
fn is_sexagesimal(text: &str) -> bool {
    let text = text.strip_prefix(['+', '-']).unwrap_or(text);
    let mut parts = text.split(':');
    let first = parts.next().unwrap_or_default();
    let number = |part: &str| part.bytes().all(|b| b.is_ascii_digit() || b == b'_');
    let mut rest = parts.peekable();
    if !first.starts_with(|c: char| c.is_ascii_digit()) || !number(first) || rest.peek().is_none() {
        return false;
    }
    while let Some(part) = rest.next() {
        let part = match part.split_once('.') {
            Some((whole, fraction)) if rest.peek().is_none() && number(fraction) => whole,
            Some(_) => return false,
            None => part,
        };
        if !matches!(part.as_bytes(), [b'0'..=b'9'] | [b'0'..=b'5', b'0'..=b'9']) {
            return false;
        }
    }
    true
}

/// Matches `2001-12-14` followed by anything.
fn is_date(text: &str) -> bool {
    let mut parts = text.splitn(3, '-');
    let mut next = |lengths: std::ops::RangeInclusive<usize>| {
        parts.next().is_some_and(|part| {
            let digits = part.bytes().take_while(u8::is_ascii_digit).count();
            lengths.contains(&digits) && (digits == part.len() || *lengths.start() == 1)
        })
    };
    next(4..=4) && next(1..=2) && next(1..=2)
}
