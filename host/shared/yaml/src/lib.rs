//! Reads and writes YAML as Kubernetes does: with the semantics of YAML 1.1, whichever grammar version the input uses.
//!
//! All external YAML goes through this crate: request bodies, static pods, policy files and manifests on the command
//! line. In all of them, `0400` is 256, `yes` is true and `<<` merges. Source of the semantics: `sigs.k8s.io/yaml` on
//! go-yaml v2.
//!
//! The grammar also follows go-yaml, which accepts much that the specification forbids, such as a quoted string that
//! continues without indentation. Rendered Helm charts rely on that, so a conforming parser is not an option. This
//! parser also accepts what YAML 1.2 allows but go-yaml rejects: tabs as separators, `%YAML 1.2`, `\/` and `[::1]`.
//!
//! Invariants:
//! - A document's depth and alias expansion are checked before a value is built ([`MAX_DEPTH`], [`MAX_COPIED`]).
//!   All other work is linear in the size of the input, which the caller limits.
//! - Parsing the output of [`to_string`] returns the original value.

#![forbid(unsafe_code)]

mod cursor;
mod encoding;
mod number;
mod parser;
mod scalar;
mod scanner;
mod tree;
mod typed;
mod value;
mod write;

pub use tree::Document;
pub use value::Duplicate;
pub use write::to_string;

use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fmt;

/// Maximum nesting depth of lists and maps, the same as for JSON.
pub const MAX_DEPTH: usize = 127;

/// Approximate maximum number of bytes that the aliases of one document may expand to.
pub const MAX_COPIED: usize = 3 << 20;

/// The input is invalid, and its author must correct it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Error {
    /// One-based; 0 if the error has no position.
    line: u64,
    problem: String,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => write!(f, "yaml: {}", self.problem),
            line => write!(f, "yaml: line {line}: {}", self.problem),
        }
    }
}

impl Error {
    fn new(line: u64, problem: impl Into<String>) -> Self {
        Self { line, problem: problem.into() }
    }
}

/// Iterates over the non-empty documents of the input, and stops after the first error.
///
/// The input may start with a byte-order mark, be UTF-16, and use Windows line endings.
pub fn documents(text: &[u8]) -> impl Iterator<Item = Result<Document, Error>> {
    parser::all(text).into_iter()
}

/// Returns the first of the [`documents`] without reading further, or `None` for empty input.
///
/// # Errors
/// [`Error`]
pub fn first(text: &[u8]) -> Result<Option<Document>, Error> {
    parser::first(text)
}

/// Deserializes a file that holds a single document. Unquoted numbers and booleans are accepted for string fields, and
/// empty input is `null`.
///
/// # Errors
/// Returns [`Error`] for invalid YAML, a type mismatch, more than one document, or a duplicate key.
pub fn from_slice<T: DeserializeOwned>(text: &[u8]) -> Result<T, Error> {
    let mut documents = documents(text);
    let first = documents.next().transpose()?;
    if let Some(second) = documents.next().transpose()? {
        return Err(Error::new(second.line(), "there is more than one document"));
    }
    match first {
        Some(document) => document.parse(),
        None => serde_json::from_value(Value::Null).map_err(|e| Error::new(0, e.to_string())),
    }
}

/// Like [`from_slice`], for a string.
///
/// # Errors
/// [`Error`]
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    from_slice(text.as_bytes())
}

/// Removes the null fields of a configuration at any depth, so that an empty section is an absent one.
pub fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

#[cfg(test)]
mod tests;
