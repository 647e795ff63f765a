//! `"%d of %s".format([1, x])`, and human-readable formatting of values.

use super::Args;
use super::convert::{format_double, text};
use super::strings::quote;
use crate::eval::Failure;
use crate::types::Type;
use crate::value::{List, Map, Value};

/// The default number of digits after the decimal point.
const PRECISION: usize = 6;
/// The maximum precision that a clause may request.
const MAX_PRECISION: usize = 1000;

/// The reason a format string cannot be applied. The messages are cel-go's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FormatError {
    #[error(
        "could not parse formatting clause: error while parsing precision: could not find end of precision specifier"
    )]
    UnterminatedPrecision,
    #[error("could not parse formatting clause: error while parsing precision: invalid precision")]
    InvalidPrecision,
    #[error("unexpected end of string")]
    UnexpectedEnd,
    #[error("could not parse formatting clause: unrecognized formatting clause \"{0}\"")]
    UnknownClause(char),
    #[error("error during formatting: {rule}, was given {given}")]
    WrongType { rule: &'static str, given: String },
    #[error("index {index} out of range")]
    MissingArgument { index: usize },
    #[error("too many arguments supplied to string.format (expected {expected}, got {given})")]
    TooManyArguments { expected: usize, given: usize },
}

/// A part of a template.
enum Part<'t> {
    Text(&'t str),
    /// `%.2f`
    Clause(char, usize),
}

fn parts(template: &str) -> Result<Vec<Part<'_>>, FormatError> {
    let (mut out, mut rest) = (Vec::new(), template);
    while let Some(at) = rest.find('%') {
        let (plain, clause) = rest.split_at(at);
        out.push(Part::Text(plain));
        let clause = clause.get(1..).unwrap_or_default();
        if let Some(tail) = clause.strip_prefix('%') {
            out.push(Part::Text("%"));
            rest = tail;
            continue;
        }
        let mut precision = PRECISION;
        let mut tail = clause;
        if let Some(digits) = clause.strip_prefix('.') {
            let end = digits.find(|c: char| !c.is_ascii_digit()).ok_or(FormatError::UnterminatedPrecision)?;
            let (digits, after) = digits.split_at(end);
            precision = digits
                .parse()
                .ok()
                .filter(|digits| *digits <= MAX_PRECISION)
                .ok_or(FormatError::InvalidPrecision)?;
            tail = after;
        }
        let kind = tail.chars().next().ok_or(FormatError::UnexpectedEnd)?;
        if !"sdfebxXo".contains(kind) {
            return Err(FormatError::UnknownClause(kind));
        }
        out.push(Part::Clause(kind, precision));
        rest = tail.get(1..).unwrap_or_default();
    }
    out.push(Part::Text(rest));
    Ok(out)
}

/// Returns the error for a value whose type does not suit the clause.
fn wrong_type(kind: char, of: &str) -> FormatError {
    let rule = match kind {
        'd' => "decimal clause can only be used on integers",
        'f' => "fixed-point clause can only be used on doubles",
        'e' => "scientific clause can only be used on doubles",
        'b' => "only integers and bools can be formatted as binary",
        'o' => "octal clause can only be used on integers",
        'x' | 'X' => "only integers, byte buffers, and strings can be formatted as hex",
        _ => {
            "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, types, durations, and timestamps"
        }
    };
    FormatError::WrongType { rule, given: of.to_owned() }
}

/// Checks a format string against the types of its arguments.
///
/// # Errors
/// Returns the first mismatch or syntax error.
pub(crate) fn check(template: &str, types: &[Type]) -> Result<(), FormatError> {
    let mut count = 0;
    for part in parts(template)? {
        let Part::Clause(kind, _) = part else { continue };
        let of = types.get(count).ok_or(FormatError::MissingArgument { index: count })?;
        let fits = match kind {
            'd' | 'o' => matches!(of, Type::Int | Type::Uint),
            'f' | 'e' => matches!(of, Type::Double | Type::String),
            'b' => matches!(of, Type::Int | Type::Uint | Type::Bool),
            'x' | 'X' => matches!(of, Type::Int | Type::Uint | Type::String | Type::Bytes),
            _ => !matches!(of, Type::Object(_) | Type::Opaque(_) | Type::Optional(_)),
        };
        if !fits && !of.is_dyn() {
            return Err(wrong_type(kind, of.name()));
        }
        count += 1;
    }
    if count < types.len() {
        let given = types.len();
        return Err(FormatError::TooManyArguments { expected: count, given });
    }
    Ok(())
}

/// Substitutes the values into the format string.
pub(super) fn fill(args: &Args<'_, '_>, template: &str, values: &List<'_>) -> Result<String, Failure> {
    let (mut out, mut next) = (String::new(), 0);
    for part in parts(template).map_err(Failure::of)? {
        match part {
            Part::Text(text) => out.push_str(text),
            Part::Clause(kind, precision) => {
                let value = values.get(next).transpose()?;
                let value = value.ok_or_else(|| Failure::of(FormatError::MissingArgument { index: next }))?;
                args.charge(match &value {
                    Value::List(_) | Value::Map(_) => crate::cost::size(&value),
                    other => crate::cost::tenths(crate::cost::size(other), 1),
                })?;
                out.push_str(&clause(kind, precision, &value)?);
                next += 1;
            }
        }
        args.charge(0)?;
    }
    Ok(out)
}

fn clause(kind: char, precision: usize, value: &Value<'_>) -> Result<String, Failure> {
    let rejected = || Failure::of(wrong_type(kind, value.type_name()));
    let float = || match value {
        Value::Double(number) => Ok(*number),
        Value::String(text) => match &**text {
            "NaN" => Ok(f64::NAN),
            "Infinity" => Ok(f64::INFINITY),
            "-Infinity" => Ok(f64::NEG_INFINITY),
            _ => Err(rejected()),
        },
        _ => Err(rejected()),
    };
    Ok(match (kind, value) {
        ('s', value) => string(value)?,
        ('d', Value::Int(number)) => number.to_string(),
        ('d', Value::Uint(number)) => number.to_string(),
        ('f', _) => {
            let number = float()?;
            if number.is_finite() { format!("{number:.precision$}") } else { special(number) }
        }
        ('e', _) => {
            let number = float()?;
            if !number.is_finite() {
                return Ok(special(number));
            }
            let text = format!("{number:.precision$e}");
            let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
            let (sign, exponent) = exponent.strip_prefix('-').map_or(('+', exponent), |rest| ('-', rest));
            format!("{digits}e{sign}{exponent:0>2}")
        }
        ('b', Value::Bool(is)) => u8::from(*is).to_string(),
        ('b', Value::Uint(number)) => format!("{number:b}"),
        ('o', Value::Uint(number)) => format!("{number:o}"),
        ('x', Value::Uint(number)) => format!("{number:x}"),
        ('X', Value::Uint(number)) => format!("{number:X}"),
        ('b' | 'o' | 'x' | 'X', Value::Int(number)) => {
            let sign = if *number < 0 { "-" } else { "" };
            format!("{sign}{}", clause(kind, precision, &Value::Uint(number.unsigned_abs()))?)
        }
        ('x' | 'X', Value::String(text)) => hex(text.as_bytes(), kind == 'X'),
        ('x' | 'X', Value::Bytes(bytes)) => hex(bytes, kind == 'X'),
        _ => return Err(rejected()),
    })
}

fn special(number: f64) -> String {
    if number.is_nan() {
        "NaN"
    } else if number > 0.0 {
        "∞"
    } else {
        "-∞"
    }
    .to_owned()
}

fn hex(bytes: &[u8], is_upper: bool) -> String {
    if is_upper { hex::encode_upper(bytes) } else { hex::encode(bytes) }
}

/// Formats a value for `%s`.
fn string(value: &Value<'_>) -> Result<String, Failure> {
    match value {
        Value::Null => Ok("null".to_owned()),
        Value::List(list) => {
            let items = list.iter().map(|item| inner(&item?)).collect::<Result<Vec<_>, _>>()?;
            Ok(format!("[{}]", items.join(", ")))
        }
        Value::Map(map) => map_text(map),
        Value::Opaque(_) | Value::Optional(_) | Value::Built(_) => {
            Err(Failure::of(wrong_type('s', value.type_name())))
        }
        other => text(other),
    }
}

fn map_text(map: &Map<'_>) -> Result<String, Failure> {
    let mut entries = Vec::new();
    for key in map.keys() {
        let key = key.value();
        let Some(value) = map.get(&key).transpose()? else { continue };
        entries.push((inner(&key)?, inner(&value)?));
    }
    entries.sort();
    let entries: Vec<String> = entries.into_iter().map(|(key, value)| format!("{key}:{value}")).collect();
    Ok(format!("{{{}}}", entries.join(", ")))
}

/// Formats a nested value, in which strings are quoted.
fn inner(value: &Value<'_>) -> Result<String, Failure> {
    Ok(match value {
        Value::String(text) => quote(text),
        Value::Bytes(_) => format!("b{}", quote(&text(value)?)),
        Value::Double(number) if !number.is_finite() => quote(&special(*number)),
        Value::Double(number) => format!("{number:.PRECISION$}"),
        Value::Timestamp(_) => format!("timestamp({})", quote(&text(value)?)),
        Value::Duration(_) => format!("duration({})", quote(&text(value)?)),
        other => string(other)?,
    })
}

/// Formats a value for an error message.
pub(crate) fn plain(value: &Value<'_>) -> String {
    match value {
        Value::Double(number) => format_double(*number),
        other => string(other).unwrap_or_else(|_| other.type_name().to_owned()),
    }
}
