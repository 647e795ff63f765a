//! Regular expressions in Go's syntax.

use super::{Failure, Outcome, defined, string};
use anyhow::anyhow;
use regex_lite::{Captures, Regex, RegexBuilder};
use regorus::Value;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// A pattern can come from a request. Together, these limit the memory of the cache.
const MAX_CACHED: usize = 128;
const MAX_COMPILED_BYTES: usize = 256 << 10;

thread_local! {
    static CACHE: RefCell<BTreeMap<String, Rc<Regex>>> = const { RefCell::new(BTreeMap::new()) };
}

pub(crate) fn compile(pattern: &str) -> anyhow::Result<Rc<Regex>> {
    CACHE.with_borrow_mut(|cache| {
        if let Some(regex) = cache.get(pattern) {
            return Ok(regex.clone());
        }

        let regex = RegexBuilder::new(&translate(pattern)).size_limit(MAX_COMPILED_BYTES).build();
        let regex =
            Rc::new(regex.map_err(|error| anyhow!("invalid or unsupported regular expression: {error}"))?);
        if cache.len() == MAX_CACHED {
            cache.pop_last();
        }
        cache.insert(pattern.to_owned(), regex.clone());
        Ok(regex)
    })
}

/// Escapes the characters that are literal in Go but not in Rust, as in `[\w-.]`, `[[]`, `\<` and `{name}`.
fn translate(pattern: &str) -> String {
    let mut out = String::new();
    let mut is_in_class = false;
    let mut rest = pattern;

    while let Some(first) = rest.chars().next() {
        let through = |end: &str| rest.find(end).map_or(rest, |at| &rest[..at + end.len()]);
        let token = match first {
            '\\' if rest.starts_with("\\x{") => through("}"),
            '\\' => &rest[..rest.ceil_char_boundary(2)],
            '[' if is_in_class && rest.starts_with("[:") => through(":]"),
            '[' if !is_in_class => {
                ["[^]", "[]"].into_iter().find(|start| rest.starts_with(start)).unwrap_or("[")
            }
            _ => &rest[..first.len_utf8()],
        };
        rest = &rest[token.len()..];

        let is_literal = match token {
            "[" | "&" | "~" => is_in_class,
            "-" => is_in_class && ["\\d", "\\s", "\\w"].iter().any(|class| out.ends_with(class)),
            "{" => !rest.starts_with(|next: char| next.is_ascii_digit()),
            _ => false,
        };
        if is_literal {
            out.push('\\');
        }
        out.push_str(if matches!(token, "\\<" | "\\>") { &token[1..] } else { token });
        is_in_class = first == '[' || (is_in_class && first != ']');
    }
    out
}

fn regex(pattern: &Value) -> Outcome<Rc<Regex>> {
    compile(string(pattern)?).map_err(Failure::Unsupported)
}

/// A negative count means all matches.
fn limit(count: &Value) -> Outcome<usize> {
    Ok(usize::try_from(defined(count.as_i64())?).unwrap_or(usize::MAX))
}

fn array<T: Into<Value>>(items: impl Iterator<Item = T>) -> Value {
    items.map(Into::into).collect::<Vec<_>>().into()
}

pub(super) fn is_valid(args: &[Value]) -> Outcome {
    Ok(regex(&args[0]).is_ok().into())
}

pub(super) fn matches(args: &[Value]) -> Outcome {
    Ok(regex(&args[0])?.is_match(string(&args[1])?).into())
}

pub(super) fn find(args: &[Value]) -> Outcome {
    Ok(array(
        regex(&args[0])?.find_iter(string(&args[1])?).take(limit(&args[2])?).map(|found| found.as_str()),
    ))
}

pub(super) fn find_submatches(args: &[Value]) -> Outcome {
    let groups =
        |found: Captures<'_>| array(found.iter().map(|group| group.map_or("", |group| group.as_str())));
    Ok(array(regex(&args[0])?.captures_iter(string(&args[1])?).take(limit(&args[2])?).map(groups)))
}

pub(super) fn replace(args: &[Value]) -> Outcome {
    Ok(regex(&args[1])?.replace_all(string(&args[0])?, string(&args[2])?).as_ref().into())
}

pub(super) fn split(args: &[Value]) -> Outcome {
    let text = string(&args[1])?;
    let mut parts = Vec::new();
    let mut start = 0;

    // An empty match at either end separates nothing.
    for found in
        regex(&args[0])?.find_iter(text).filter(|found| found.end() > 0 && found.start() < text.len())
    {
        parts.push(&text[start..found.start()]);
        start = found.end();
    }
    parts.push(&text[start..]);
    Ok(array(parts.into_iter()))
}
