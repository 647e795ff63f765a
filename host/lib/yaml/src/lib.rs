//! YAML as Kubernetes reads and writes it: whatever the version of its grammar, with the meaning of YAML 1.1.
//!
//! Everything that reads YAML from outside reads it here: bodies of requests, static pods, policy files, manifests on
//! the command line. So `0400` is 256, `yes` is true and `<<` merges for all of them. Source of the meaning:
//! `sigs.k8s.io/yaml` over go-yaml v2.
//!
//! The grammar is go-yaml's too, which accepts much that the specification forbids, such as a quoted string that continues
//! without indentation. Rendered charts rely on that, so a conforming parser will not do. Where go-yaml refuses what
//! YAML 1.2 allows (tabs as separators, `%YAML 1.2`, `\/`, `[::1]`), this one accepts it.
//!
//! Invariants:
//! - A document is bounded in depth and in what its aliases stand for before a value is built ([`MAX_DEPTH`],
//!   [`MAX_COPIED`]). What remains is linear in the size of the text, which the caller bounds.
//! - [`to_string`] of a value is read back as that value.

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

/// How deep lists and maps may be nested; as deep as JSON may be.
pub const MAX_DEPTH: usize = 127;

/// Most bytes, roughly, that the aliases of one document may stand for.
pub const MAX_COPIED: usize = 3 << 20;

/// Why a text cannot be used. Its author must correct it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Error {
    /// From 1; 0 where the fault has no place.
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

/// The documents of a text, without empty ones. After the first error there are no more.
///
/// The text may begin with a byte-order mark, be UTF-16, and have the line ends of Windows.
pub fn documents(text: &[u8]) -> impl Iterator<Item = Result<Document, Error>> {
    parser::all(text).into_iter()
}

/// The first of the [`documents`]; what is behind it is not even looked at. `None` for an empty text.
///
/// # Errors
/// [`Error`]
pub fn first(text: &[u8]) -> Result<Option<Document>, Error> {
    parser::first(text)
}

/// The only document of a file, as a type. Numbers and booleans without quotes are taken for text where text is wanted.
///
/// # Errors
/// [`Error`]: no YAML, not of the type, more than one document, or a key that stands twice. An empty text is `null`.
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

/// [`from_slice`] of a string.
///
/// # Errors
/// [`Error`]
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, Error> {
    from_slice(text.as_bytes())
}

#[cfg(test)]
mod tests;
