//! `sprintf`, which reports a wrong verb or number of arguments in its result, as Go does.
//!
//! In regorus such a call is undefined, so a mistake in a message would drop the violation.

use super::{Outcome, defined, string};
use regorus::Value;

/// The part of a directive between `%` and the verb.
struct Options<'a> {
    flags: &'a str,
    width: usize,
    precision: Option<usize>,
    /// The argument that `[n]` selects, counted from 0.
    index: Option<usize>,
}

pub(super) fn sprintf(args: &[Value]) -> Outcome {
    let mut rest = string(&args[0])?;
    let values = defined(args[1].as_array())?.as_slice();
    let mut out = String::new();
    let mut next = 0;
    let mut is_reordered = false;

    while let Some((literal, directive)) = rest.split_once('%') {
        out.push_str(literal);
        let tail =
            directive.trim_start_matches(|next: char| next.is_ascii_digit() || "+-# .[]".contains(next));
        let Some(verb) = tail.chars().next() else {
            rest = "%!(NOVERB)";
            break;
        };
        rest = &tail[verb.len_utf8()..];
        if verb == '%' {
            out.push('%');
            continue;
        }

        let options = Options::parse(&directive[..directive.len() - tail.len()]);
        is_reordered |= options.index.is_some();
        next = options.index.unwrap_or(next);
        out.push_str(&match values.get(next) {
            Some(value) => {
                options.format(verb, value).unwrap_or_else(|| format!("%!{verb}({})", typed(value)))
            }
            None => format!("%!{verb}(MISSING)"),
        });
        next += 1;
    }
    out.push_str(rest);

    if !is_reordered && next < values.len() {
        out.extend(["%!(EXTRA ", &join(values[next..].iter().map(typed)), ")"]);
    }
    Ok(out.into())
}

impl<'a> Options<'a> {
    fn parse(text: &'a str) -> Self {
        let number = |digits: &str| usize::from(digits.parse::<u16>().unwrap_or(0));
        let (text, index) = text.split_once('[').unwrap_or((text, ""));
        let sizes = text.trim_start_matches(['+', '-', '#', ' ', '0']);
        let mut numbers = sizes.split('.').map(number);

        Self {
            flags: &text[..text.len() - sizes.len()],
            width: numbers.next().unwrap_or(0),
            precision: numbers.next(),
            index: number(index.trim_end_matches(']')).checked_sub(1),
        }
    }

    /// Returns `None` if the verb is not for this type.
    fn format(&self, verb: char, value: &Value) -> Option<String> {
        let text = if matches!(value, Value::Number(_)) {
            self.number(verb, value)?
        } else {
            self.string(verb, value)?
        };

        let width = self.width;
        Some(if self.flags.contains('-') {
            format!("{text:<width$}")
        } else if !self.flags.contains('0') {
            format!("{text:>width$}")
        } else if let Some(digits) = text.strip_prefix('-') {
            format!("-{digits:0>0$}", width.saturating_sub(1))
        } else {
            format!("{text:0>width$}")
        })
    }

    fn number(&self, verb: char, value: &Value) -> Option<String> {
        let text = match (verb, value.as_i128().ok()) {
            ('v', _) | ('g', None) => return Some(plain(value)),
            ('d', Some(integer)) => integer.to_string(),
            ('s', Some(integer)) if i64::try_from(integer).is_err() => integer.to_string(),
            ('b', Some(integer)) => format!("{integer:b}"),
            ('o', Some(integer)) => format!("{integer:o}"),
            ('x', Some(integer)) => format!("{integer:x}"),
            ('X', Some(integer)) => format!("{integer:X}"),
            ('f', None) => format!("{:.*}", self.precision.unwrap_or(6), value.as_f64().ok()?),
            _ => return None,
        };
        Some(if self.flags.contains('+') && !text.starts_with('-') { format!("+{text}") } else { text })
    }

    /// OPA passes everything but numbers to Go as a string.
    fn string(&self, verb: char, value: &Value) -> Option<String> {
        let text: String = plain(value).chars().take(self.precision.unwrap_or(usize::MAX)).collect();
        match verb {
            'q' => Some(quote(&text)),
            'v' if self.flags.contains('#') => Some(quote(&text)),
            'v' | 's' => Some(text),
            _ => None,
        }
    }
}

fn typed(value: &Value) -> String {
    let name = match value {
        Value::Number(number) if number.is_integer() => "int",
        Value::Number(_) => "float64",
        _ => "string",
    };
    format!("{name}={}", plain(value))
}

fn plain(value: &Value) -> String {
    string(value).map_or_else(|_| term(value), str::to_owned)
}

/// Writes a value in Rego's syntax.
fn term(value: &Value) -> String {
    match value {
        Value::Null | Value::Undefined => "null".to_owned(),
        Value::Bool(value) => value.to_string(),
        Value::Number(number) => number.format_decimal(),
        Value::String(text) => quote(text),
        Value::Array(items) => format!("[{}]", join(items.iter().map(term))),
        Value::Set(items) if items.is_empty() => "set()".to_owned(),
        Value::Set(items) => format!("{{{}}}", join(items.iter_sorted().map(term))),
        Value::Object(fields) => {
            let fields = fields.iter_sorted().map(|(key, value)| format!("{}: {}", term(key), term(value)));
            format!("{{{}}}", join(fields))
        }
    }
}

fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn join(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}
