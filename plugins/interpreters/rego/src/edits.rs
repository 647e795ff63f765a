//! Replaces parts of a module's text, without changing its line numbers.

use regorus::unstable::{LiteralStmt, Module, Query, Span};
use std::ops::Range;

const QUOTES: [char; 2] = ['"', '`'];

pub(crate) struct Edits<'m> {
    text: &'m str,
    replacements: Vec<(Range<usize>, String)>,
}

impl<'m> Edits<'m> {
    pub(crate) fn new(module: &'m Module) -> Self {
        Self { text: module.package.span.source.contents(), replacements: Vec::new() }
    }

    /// regorus omits the quote of a string at either end of a span.
    pub(crate) fn range(&self, span: &Span) -> Range<usize> {
        let start = span.start as usize;
        let end = span.end as usize;
        start - usize::from(self.text[..start].ends_with(QUOTES))
            ..end + usize::from(self.text[end..].starts_with(QUOTES))
    }

    pub(crate) fn text(&self, span: &Span) -> &'m str {
        &self.text[self.range(span)]
    }

    /// The range must not overlap another.
    pub(crate) fn replace(&mut self, range: Range<usize>, text: impl Into<String>) {
        self.replacements.push((range, text.into()));
    }

    pub(crate) fn insert(&mut self, offset: usize, text: impl Into<String>) {
        self.replace(offset..offset, text);
    }

    /// Adds statements after one of a query.
    pub(crate) fn append(&mut self, query: &Query, statement: &LiteralStmt, statements: &str) {
        self.surround(query, statement, "", &format!("; {statements}"));
    }

    /// Adds text on both sides of a statement. A body without braces gets them.
    pub(crate) fn surround(&mut self, query: &Query, statement: &LiteralStmt, before: &str, after: &str) {
        let range = self.range(&statement.span);
        let (open, close) = if query.span.end > statement.span.end { ("", "") } else { ("{ ", " }") };
        self.insert(range.start, format!("{open}{before}"));
        self.insert(range.end, format!("{after}{close}"));
    }

    /// Returns `None` if there is no edit.
    pub(crate) fn apply(mut self) -> Option<String> {
        if self.replacements.is_empty() {
            return None;
        }

        let mut text = self.text.to_owned();
        self.replacements.sort_by_key(|(range, _)| (range.start, range.end));
        for (range, replacement) in self.replacements.into_iter().rev() {
            text.replace_range(range, &replacement);
        }
        Some(text)
    }
}
