//! Text. Places are counted in characters.

use super::{Args, Function, Outcome, template};
use crate::cost::Price;
use crate::eval::Failure;
use crate::value::{Text, Value};

pub(super) const ALL: &[Function] = &[
    Function::new("contains", Price::Search, &["string.(string) -> bool"], |args| {
        Ok(Value::Bool(args.text(0)?.contains(args.text(1)?)))
    }),
    Function::new("startsWith", Price::Prefix, &["string.(string) -> bool"], |args| {
        Ok(Value::Bool(args.text(0)?.starts_with(args.text(1)?)))
    }),
    Function::new("endsWith", Price::Prefix, &["string.(string) -> bool"], |args| {
        Ok(Value::Bool(args.text(0)?.ends_with(args.text(1)?)))
    }),
    Function::new("charAt", Price::One, &["string.(int) -> string"], |args| {
        let (text, at) = (args.text(0)?, args.int(1)?);
        let place = place(text, at)?;
        let found = text.get(place..).and_then(|rest| rest.chars().next());
        Ok(Value::text(found.map(String::from).unwrap_or_default()))
    }),
    Function::new("lowerAscii", Price::Read(1), &["string.() -> string"], |args| {
        Ok(Value::text(args.text(0)?.to_ascii_lowercase()))
    }),
    Function::new("upperAscii", Price::Read(1), &["string.() -> string"], |args| {
        Ok(Value::text(args.text(0)?.to_ascii_uppercase()))
    }),
    Function::new("trim", Price::Read(1), &["string.() -> string"], |args| {
        Ok(Value::text(args.text(0)?.trim()))
    }),
    Function::new(
        "substring",
        Price::Read(1),
        &["string.(int) -> string", "string.(int, int) -> string"],
        substring,
    ),
    Function::new(
        "replace",
        Price::Replace,
        &["string.(string, string) -> string", "string.(string, string, int) -> string"],
        replace,
    ),
    Function::new(
        "split",
        Price::Split,
        &["string.(string) -> list(string)", "string.(string, int) -> list(string)"],
        split,
    ),
    Function::new(
        "join",
        Price::JoinAll,
        &["list(string).() -> string", "list(string).(string) -> string"],
        join,
    ),
    Function::new("format", Price::Read(1), &["string.(list(dyn)) -> string"], |args| {
        template::fill(args, args.text(0)?, args.list(1)?).map(Value::text)
    }),
    Function::new("strings.quote", Price::Read(1), &["(string) -> string"], |args| {
        args.pay_text(args.text(0)?.len())?;
        Ok(Value::text(quote(args.text(0)?)))
    }),
    // Keys of a JSON pointer.
    Function::new("jsonpatch.escapeKey", Price::Read(1), &["(string) -> string"], |args| {
        Ok(Value::text(args.text(0)?.replace('~', "~0").replace('/', "~1")))
    }),
];

fn out_of_range(at: i64) -> Failure {
    Failure::new(format!("index out of range: {at}"))
}

/// The byte at which a character begins; the end for the one behind the last.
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
    let most = if args.get(3).is_some() { args.int(3)? } else { -1 };
    let most = usize::try_from(most).unwrap_or(usize::MAX);
    let count = text.matches(old).count().min(most);
    args.pay_text(text.len().saturating_add(count.saturating_mul(new.len())))?;
    Ok(Value::text(text.replacen(old, new, most)))
}

fn split<'a>(args: &Args<'_, 'a>) -> Outcome<'a> {
    let (text, separator) = (args.text(0)?, args.text(1)?);
    let most = if args.get(2).is_some() { args.int(2)? } else { -1 };
    let Ok(most) = usize::try_from(most) else { return Ok(parts(text, separator, usize::MAX)) };
    Ok(if most == 0 { Value::list(Vec::new()) } else { parts(text, separator, most) })
}

fn parts<'a>(text: &str, separator: &str, most: usize) -> Value<'a> {
    if !separator.is_empty() {
        return Value::list(text.splitn(most, separator).map(Value::text).collect());
    }
    // Between all characters; the last part is the rest.
    let mut out = Vec::new();
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        if out.len() + 1 == most {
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
        args.pay(crate::cost::tenths((item.len() + separator.len()) as u64, 2))?;
        if at > 0 {
            out.push_str(separator);
        }
        out.push_str(&item);
    }
    Ok(Value::text(out))
}

/// Text as a literal.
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
