//! Writes JSON as YAML in kubectl's layout, quoting every string that YAML 1.1 would read as another type.

use crate::number;
use crate::scalar::needs_quotes;
use serde_json::{Map, Value};
use std::fmt::Write;

/// Maximum length of an implicit key. Parsers allow 1024 characters.
const MAX_KEY: usize = 1000;

/// Formats a value as a YAML document.
#[must_use]
pub fn to_string(value: &Value) -> String {
    let mut out = String::new();
    match value {
        Value::Object(members) if !members.is_empty() => map(&mut out, members, 0, false),
        Value::Array(items) if !items.is_empty() => list(&mut out, items, 0, false),
        leaf => scalar(&mut out, leaf, 2),
    }
    out
}

fn indent(out: &mut String, by: usize) {
    out.extend(std::iter::repeat_n(' ', by));
}

/// Writes a map. `begun` means that the first line is already indented.
fn map(out: &mut String, members: &Map<String, Value>, by: usize, mut begun: bool) {
    for (key, value) in members {
        if !std::mem::take(&mut begun) {
            indent(out, by);
        }
        let start = out.len();
        line(out, key);
        if out.len() - start > MAX_KEY {
            out.insert_str(start, "? ");
            out.push('\n');
            indent(out, by);
        }
        out.push(':');
        match value {
            Value::Object(members) if !members.is_empty() => {
                out.push('\n');
                map(out, members, by + 2, false);
            }
            Value::Array(items) if !items.is_empty() => {
                out.push('\n');
                list(out, items, by, false);
            }
            leaf => {
                out.push(' ');
                scalar(out, leaf, by + 2);
            }
        }
    }
}

fn list(out: &mut String, items: &[Value], by: usize, mut begun: bool) {
    for item in items {
        if !std::mem::take(&mut begun) {
            indent(out, by);
        }
        out.push_str("- ");
        match item {
            Value::Object(members) if !members.is_empty() => map(out, members, by + 2, true),
            Value::Array(items) if !items.is_empty() => list(out, items, by + 2, true),
            leaf => scalar(out, leaf, by + 2),
        }
    }
}

/// Writes a scalar or an empty collection, and ends the line. `by` is the indentation of multi-line strings.
fn scalar(out: &mut String, value: &Value, by: usize) {
    match value {
        Value::Null => out.push_str("null"),
        Value::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
        Value::Number(number) => match number.as_f64().filter(|_| number.is_f64()) {
            Some(float) => out.push_str(&number::general(&format!("{float:e}"))),
            None => out.push_str(&number.to_string()),
        },
        Value::String(text) if is_block(text) => {
            block(out, text, by);
            return;
        }
        Value::String(text) => line(out, text),
        Value::Array(_) => out.push_str("[]"),
        Value::Object(_) => out.push_str("{}"),
    }
    out.push('\n');
}

/// Writes a string on one line.
fn line(out: &mut String, text: &str) {
    if !text.chars().all(is_printable) || needs_quotes(text) {
        out.push('"');
        for character in text.chars() {
            match character {
                '"' => out.push_str("\\\""),
                '\\' => out.push_str("\\\\"),
                '\n' => out.push_str("\\n"),
                '\r' => out.push_str("\\r"),
                '\t' => out.push_str("\\t"),
                _ if is_printable(character) => out.push(character),
                _ => {
                    let number = u32::from(character);
                    // Writing to a string does not fail.
                    let _ = if number > 0xffff {
                        write!(out, "\\U{number:08x}")
                    } else {
                        write!(out, "\\u{number:04x}")
                    };
                }
            }
        }
        out.push('"');
    } else if is_plain(text) {
        out.push_str(text);
    } else {
        out.push('\'');
        out.push_str(&text.replace('\'', "''"));
        out.push('\'');
    }
}

/// Returns whether a string of printable characters can be written without quotes.
fn is_plain(text: &str) -> bool {
    let mut characters = text.chars();
    let first = characters.next().unwrap_or(' ');
    let second = characters.next().unwrap_or(' ');
    let begins = match first {
        '-' | '?' | ':' => second != ' ',
        _ => !" ,[]{}#&*!|>'\"%@`".contains(first),
    };
    begins
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
        && !text.contains(" #")
        && !text.starts_with("---")
        && !text.starts_with("...")
}

/// Returns whether a string is written as a block scalar. Strings with trailing spaces on a line are not, because the
/// spaces would be invisible.
fn is_block(text: &str) -> bool {
    text.contains('\n')
        && !text.starts_with(['\n', ' '])
        && !text.ends_with(' ')
        && !text.contains(" \n")
        && text.chars().all(|character| character == '\n' || is_printable(character))
}

fn block(out: &mut String, text: &str, by: usize) {
    let (content, end) = match text.strip_suffix('\n') {
        None => (text, "|-\n"),
        Some(content) if content.ends_with('\n') => (content, "|+\n"),
        Some(content) => (content, "|\n"),
    };
    out.push_str(end);
    for line in content.split('\n') {
        if !line.is_empty() {
            indent(out, by);
            out.push_str(line);
        }
        out.push('\n');
    }
}

/// Follows libyaml, which writes tabs as `\t`.
fn is_printable(character: char) -> bool {
    matches!(character, ' '..='~' | '\u{a0}'..='\u{d7ff}' | '\u{e000}'..='\u{fffd}' | '\u{10000}'..)
        && !matches!(character, '\u{2028}' | '\u{2029}' | '\u{feff}')
}
