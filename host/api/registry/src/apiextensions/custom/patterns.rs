//! The `pattern`s of a CRD's schemas. Each is compiled once, when it is first used.

use super::structural;
use crate::json::text;
use regex::{Error, Regex};
use serde_json::Value;
use std::collections::HashMap;
use std::sync::OnceLock;

/// The memory limits with which compiling is attempted. The first that suffices is the pattern's size.
const SIZES: [usize; 4] = [16 << 10, 128 << 10, 1 << 20, 10 << 20];

/// A compiled pattern.
#[derive(Debug)]
pub(crate) struct Pattern {
    pub(crate) regex: Regex,
    /// Upper bound of its memory, in bytes.
    pub(crate) size: usize,
}

fn compile(source: &str) -> Result<Pattern, Error> {
    let attempt = |size| orlop_cel::compile_pattern(source, size).map(|regex| Pattern { regex, size });
    let [smallest, larger @ ..] = SIZES;
    larger.into_iter().fold(attempt(smallest), |result, size| match result {
        Err(Error::CompiledTooBig(_)) => attempt(size),
        settled => settled,
    })
}

/// The distinct patterns of some schemas.
#[derive(Debug, Default)]
pub(crate) struct Patterns(HashMap<String, OnceLock<Result<Pattern, Error>>>);

impl Patterns {
    pub(crate) fn of<'s>(schemas: impl IntoIterator<Item = &'s Value>) -> Self {
        let mut patterns = Self::default();
        for schema in schemas {
            structural::walk(schema, "", &mut |_, inner| {
                let source = text(inner, &["pattern"]);
                if !source.is_empty() {
                    patterns.0.entry(source.to_owned()).or_default();
                }
            });
        }
        patterns
    }

    pub(crate) fn sources(&self) -> impl ExactSizeIterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// `None` if the schemas do not have this pattern.
    pub(crate) fn get(&self, source: &str) -> Option<&Result<Pattern, Error>> {
        Some(self.0.get(source)?.get_or_init(|| compile(source)))
    }
}
