//! A position in a text, with YAML 1.1's notions of blanks and line breaks.

use crate::Error;

#[derive(Clone, Copy)]
pub(crate) struct Cursor<'t> {
    rest: &'t str,
    /// One-based.
    pub(crate) line: u64,
    /// Zero-based, in characters.
    pub(crate) column: usize,
}

pub(crate) const fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t')
}

pub(crate) const fn is_break(c: char) -> bool {
    matches!(c, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}')
}

/// Whether `c` ends a word: a blank, a line break or the end of the text.
pub(crate) fn is_separator(c: Option<char>) -> bool {
    c.is_none_or(|c| is_blank(c) || is_break(c))
}

impl<'t> Cursor<'t> {
    pub(crate) const fn new(text: &'t str) -> Self {
        Self { rest: text, line: 1, column: 0 }
    }

    pub(crate) fn error(&self, problem: impl Into<String>) -> Error {
        Error::new(self.line, problem)
    }

    pub(crate) fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    pub(crate) fn second(&self) -> Option<char> {
        self.rest.chars().nth(1)
    }

    /// Consumes one character, which must not be a line break.
    pub(crate) fn next(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let c = chars.next()?;
        self.rest = chars.as_str();
        self.column += 1;
        Some(c)
    }

    pub(crate) fn eat(&mut self, c: char) -> bool {
        self.peek() == Some(c) && self.next().is_some()
    }

    /// Consumes characters of the current line while `keep` returns true.
    pub(crate) fn take_while(&mut self, mut keep: impl FnMut(char) -> bool) -> &'t str {
        let start = *self;
        while self.peek().is_some_and(|c| !is_break(c) && keep(c)) {
            self.next();
        }
        self.since(start)
    }

    /// The text from `start` to here.
    pub(crate) fn since(&self, start: Self) -> &'t str {
        start.rest.get(..start.rest.len() - self.rest.len()).unwrap_or_default()
    }

    /// Consumes a line break and returns the character that it represents in a scalar.
    pub(crate) fn line_break(&mut self) -> Option<char> {
        let c = self.peek().filter(|c| is_break(*c))?;
        self.next();
        if c == '\r' {
            self.eat('\n');
        }
        (self.line, self.column) = (self.line + 1, 0);
        Some(if matches!(c, '\u{2028}' | '\u{2029}') { c } else { '\n' })
    }

    /// Consumes blanks and a comment, and returns whether the line ends there.
    pub(crate) fn skip_to_line_end(&mut self) -> bool {
        self.take_while(is_blank);
        if self.peek() == Some('#') {
            self.take_while(|_| true);
        }
        self.peek().is_none_or(is_break)
    }

    /// Whether only blanks and a comment are left of the line.
    pub(crate) fn is_rest_of_line_empty(mut self) -> bool {
        self.skip_to_line_end()
    }

    /// Whether a line starts here with `---` or `...`.
    pub(crate) fn is_at_document_marker(&self) -> bool {
        let after = || self.rest.strip_prefix("---").or_else(|| self.rest.strip_prefix("..."));
        self.column == 0 && after().is_some_and(|after| is_separator(after.chars().next()))
    }
}
