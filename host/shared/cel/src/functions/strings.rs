//! String functions. Indexes count characters.

use super::{Args, Function, Outcome, template};
use crate::cost::CostModel;
use crate::eval::Failure;
use crate::value::{Text, Value};

pub(super) const ALL: &[Function] = &[
    Function::new("contains", CostModel::Search, &["string.(string) -> bool"], |args| {
        Ok(Value::Bool(args.text(0)?.contains(args.text(1)?)))
    }),
    Function::new("startsWith", CostModel::Prefix, &["string.(string) -> bool"], |args| {
        Ok(Value::Bool(args.text(0)?.starts_with(args.text(1)?)))
    }),
    Function::new("endsWith", CostModel::Prefix, &["string.(string) -> bool"], |args| {
        Ok(Value::Bool(args.text(0)?.ends_with(args.text(1)?)))
    }),
    Function::new("charAt", CostModel::One, &["string.(int) -> string"], |args| {
        let (text, at) = (args.text(0)?, args.int(1)?);
        let place = place(text, at)?;
        let found = text.get(place..).and_then(|rest| rest.chars().next());
        Ok(Value::text(found.map(String::from).unwrap_or_default()))
    }),
    Function::new("lowerAscii", CostModel::Read(1), &["string.() -> string"], |args| {
        Ok(Value::text(args.text(0)?.to_ascii_lowercase()))
    }),
    Function::new("upperAscii", CostModel::Read(1), &["string.() -> string"], |args| {
        Ok(Value::text(args.text(0)?.to_ascii_uppercase()))
    }),
    Function::new("trim", CostModel::Read(1), &["string.() -> string"], |args| {
        Ok(Value::text(args.text(0)?.trim()))
    }),
    Function::new(
        "substring",
        CostModel::Read(1),
        &["string.(int) -> string", "string.(int, int) -> string"],
        substring,
    ),
    Function::new(
        "replace",
        CostModel::Replace,
        &["string.(string, string) -> string", "string.(string, string, int) -> string"],
        replace,
    ),
    Function::new(
        "split",
        CostModel::Split,
        &["string.(string) -> list(string)", "string.(string, int) -> list(string)"],
        split,
    ),
    Function::new(
        "join",
        CostModel::JoinAll,
        &["list(string).() -> string", "list(string).(string) -> string"],
        join,
    ),
    Function::new("format", CostModel::Read(1), &["string.(list(dyn)) -> string"], |args| {
        template::fill(args, args.text(0)?, args.list(1)?).map(Value::text)
    }),
    Function::new("strings.quote", CostModel::Read(1), &["(string) -> string"], |args| {
        args.charge_text(args.text(0)?.len())?;
        Ok(Value::text(quote(args.text(0)?)))
    }),
    // Escapes a key for use in a JSON pointer.
    Function::new("jsonpatch.escapeKey", CostModel::Read(1), &["(string) -> string"], |args| {
        Ok(Value::text(args.text(0)?.replace('~', "~0").replace('/', "~1")))
    }),
];

fn out_of_range(at: i64) -> Failure {
    Failure::new(format!("index out of range: {at}"))
}

/// Returns the byte offset of a character index. The index after the last character maps to the string's length.
fn place(text: &str, at: i64) -> Result<usize, Failure> {
    let at = usize::try_from(at).map_err(|_| out_of_range(at))?;
    let places = text.char_indices().map(|(place, _)| place).chain(std::iter::once(text.len()));
    places.into_iter().nth(at).ok_or_else(|| out_of_range(i64::try_from(at).unwrap_or(i64::MAX)))
}

fn substring<'a>(args: &Args<'_, 'a>) -> Outcome<'a> {
    let (text, start) = (args.text(0)?, args.int(1)?);
    let end = if args.get(2).is_some() { Some(args.int(2)?) } else { None };
    if let Some(end) = end.filter(|end| start > *end) {
        return Err(Failure::new(format!("invalid substring range. start: {start}, end: {end}")));
    }
    let from = place(text, start)?;
    let to = end.map_or(Ok(text.len()), |end| place(text, end))?;
    Ok(Value::text(text.get(from..to).unwrap_or_default()))
}

fn replace<'a>(args: &Args<'_, 'a>) -> Outcome<'a> {
    let (text, old, new) = (args.text(0)?, args.text(1)?, args.text(2)?);
    let max_size = if args.get(3).is_some() { args.int(3)? } else { -1 };
    let max_size = usize::try_from(max_size).unwrap_or(usize::MAX);
    let count = text.matches(old).count().min(max_size);
    args.charge_text(text.len().saturating_add(count.saturating_mul(new.len())))?;
    Ok(Value::text(text.replacen(old, new, max_size)))
}

fn split<'a>(args: &Args<'_, 'a>) -> Outcome<'a> {
    let (text, separator) = (args.text(0)?, args.text(1)?);
    let max_size = if args.get(2).is_some() { args.int(2)? } else { -1 };
    let Ok(max_size) = usize::try_from(max_size) else { return Ok(parts(text, separator, usize::MAX)) };
    Ok(if max_size == 0 { Value::list(Vec::new()) } else { parts(text, separator, max_size) })
}

fn parts<'a>(text: &str, separator: &str, max_size: usize) -> Value<'a> {
    if !separator.is_empty() {
        return Value::list(text.splitn(max_size, separator).map(Value::text).collect());
    }
    // An empty separator splits between all characters. The last part is the remainder.
    let mut out = Vec::new();
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        if out.len() + 1 == max_size {
            out.push(Value::text(rest));
            break;
        }
        out.push(Value::text(c));
        rest = rest.get(c.len_utf8()..).unwrap_or_default();
    }
    Value::list(out)
}

fn join<'a>(args: &Args<'_, 'a>) -> Outcome<'a> {
    let separator = if args.get(1).is_some() { args.text(1)? } else { "" };
    let mut out = String::new();
    for (at, item) in args.list(0)?.iter().enumerate() {
        let item: Text<'_> = match item? {
            Value::String(text) => text,
            other => {
                let shown = template::plain(&other);
                return Err(Failure::new(format!("join: invalid input: {shown}")));
            }
        };
        args.charge(crate::cost::tenths((item.len() + separator.len()) as u64, 2))?;
        if at > 0 {
            out.push_str(separator);
        }
        out.push_str(&item);
    }
    Ok(Value::text(out))
}

/// Quotes a string as a CEL literal.
pub(crate) fn quote(text: &str) -> String {
    let mut out = String::from("\"");
    for c in text.chars() {
        match c {
            '\u{7}' => out.push_str("\\a"),
            '\u{8}' => out.push_str("\\b"),
            '\u{b}' => out.push_str("\\v"),
            '\u{c}' => out.push_str("\\f"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '"' | '\\' => out.extend(['\\', c]),
            other => out.push(other),
        }
    }
    out.push('"');
    out
}
