//! Bounds the memory that the host needs for what a handler passes to it.
//!
//! A handler's children can be as large as its memory. A parsed string needs no more memory than its text, but parsed
//! structure needs up to a hundred times as much, so everything else has the limit of an ordinary result.

use super::handler::bindings::exports::orlop::handler::handler::{Condition, Outcome};
use crate::error::PluginError;
use memchr::memchr2;
use serde::Serialize;
use std::io;

/// Checks an outcome before it is parsed.
pub(super) fn check(outcome: &Outcome, limit: usize) -> Result<(), PluginError> {
    let children: usize = outcome.children.iter().flatten().map(|json| structure_bytes(json)).sum();
    let condition_bytes =
        |it: &Condition| size_of::<Condition>() + it.kind.len() + it.reason.len() + it.message.len();
    let conditions: usize = outcome.conditions.iter().map(condition_bytes).sum();
    let others: usize = outcome.status.iter().chain(&outcome.memo).map(Vec::len).sum();

    let total = children + conditions + others + outcome.error.as_ref().map_or(0, String::len);
    if total <= limit {
        return Ok(());
    }
    Err(PluginError::bad_output(format!(
        "it has {total} bytes without the strings in its children, and the limit is {limit}; return fewer or simpler \
         children, or a smaller status"
    )))
}

/// Returns the length of JSON without the contents of its strings.
fn structure_bytes(json: &[u8]) -> usize {
    let mut bytes = 0;
    let mut rest = json;
    while let Some((first, tail)) = rest.split_first() {
        bytes += 1;
        rest = tail;
        if *first == b'"' {
            bytes += 1;
            rest = after_string(rest);
        }
    }
    bytes
}

/// `rest` starts inside a string.
fn after_string(mut rest: &[u8]) -> &[u8] {
    while let Some(at) = memchr2(b'"', b'\\', rest) {
        if rest[at] == b'"' {
            return &rest[at + 1..];
        }
        rest = rest.get(at + 2..).unwrap_or_default();
    }
    &[]
}

/// Returns the length of a value's JSON, without building it.
pub(super) fn json_bytes(value: &impl Serialize) -> usize {
    let mut counter = Counter(0);
    serde_json::to_writer(&mut counter, value).map_or(0, |()| counter.0)
}

struct Counter(usize);

impl io::Write for Counter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(child: String) -> Outcome {
        Outcome {
            error: None,
            children: Some(vec![child.into_bytes(); 10]),
            status: None,
            conditions: Vec::new(),
            requeue_after: None,
            memo: None,
        }
    }

    #[test]
    fn only_the_strings_of_children_are_exempt_from_the_limit() {
        let text = r#"[0],\"\\"#.repeat(1000);
        assert_eq!(structure_bytes(format!(r#"{{"data":"{text}"}}"#).as_bytes()), r#"{"":""}"#.len());
        check(&outcome(format!(r#"{{"data":"{text}"}}"#)), 1000).unwrap();

        let error = check(&outcome(format!(r#"["\\",{}0]"#, "0,".repeat(100))), 1000).unwrap_err();
        assert!(error.to_string().contains("2060 bytes"), "{error}");
        let status = Some(format!(r#"{{"data":"{text}"}}"#).into_bytes());
        check(&Outcome { status, ..outcome("{}".to_owned()) }, 1000).unwrap_err();
    }
}
