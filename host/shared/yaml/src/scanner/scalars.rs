//! The text of plain, quoted and block scalars.

use super::Scanner;
use crate::Error;
use crate::cursor::{Cursor, is_blank, is_break, is_separator};
use std::borrow::Cow;

/// Appends the line breaks between two lines of a scalar. A single one becomes a space, and of several the first is dropped.
fn fold(text: &mut String, breaks: &str) {
    match breaks.strip_prefix('\n') {
        Some("") => text.push(' '),
        Some(more) => text.push_str(more),
        None => text.push_str(breaks),
    }
}

/// Consumes line breaks and the blanks after each, and returns the breaks.
fn breaks(at: &mut Cursor<'_>) -> String {
    let mut breaks = String::new();
    while let Some(c) = at.line_break() {
        breaks.push(c);
        at.take_while(is_blank);
    }
    breaks
}

impl<'t> Scanner<'t> {
    pub(super) fn plain_scalar(&mut self) -> Result<Cow<'t, str>, Error> {
        let mut text = Cow::Borrowed(self.plain_line());
        loop {
            let mut breaks = String::new();
            while let Some(c) = self.at.line_break() {
                breaks.push(c);
                self.at.take_while(|c| c == ' ');
                if self.at.peek() == Some('\t') && self.is_dedented() && !self.at.is_rest_of_line_empty() {
                    return Err(self.at.error("found a tab character that violates indentation"));
                }
                self.at.take_while(is_blank);
            }
            self.may_start_key = !breaks.is_empty();
            if breaks.is_empty() || self.is_dedented() || self.at.is_at_document_marker() {
                return Ok(text);
            }
            let line = self.plain_line();
            if line.is_empty() {
                return Ok(text);
            }
            fold(text.to_mut(), &breaks);
            text.to_mut().push_str(line);
        }
    }

    fn is_dedented(&self) -> bool {
        !self.is_in_flow() && self.at.column < self.inner_column()
    }

    /// Consumes the current line's part of a plain scalar and the blanks after it.
    fn plain_line(&mut self) -> &'t str {
        let (start, is_in_flow) = (self.at, self.is_in_flow());
        let mut follows_blank = true;
        while let Some(c) = self.at.peek() {
            let is_end = match c {
                '#' => follows_blank,
                ':' => {
                    let next = self.at.second();
                    is_separator(next)
                        || (is_in_flow && matches!(next, Some('[' | '{')) && self.at.column > start.column)
                }
                ',' | '[' | ']' | '{' | '}' => is_in_flow,
                _ => is_break(c),
            };
            if is_end {
                break;
            }
            follows_blank = is_blank(c);
            self.at.next();
        }
        self.at.since(start).trim_end_matches(is_blank)
    }

    pub(super) fn quoted_scalar(&mut self, quote: char) -> Result<String, Error> {
        let (at, mut text) = (&mut self.at, String::new());
        let start = *at;
        at.next();
        loop {
            text.push_str(at.take_while(|c| c != quote && !is_blank(c) && !(c == '\\' && quote == '"')));
            if at.peek().is_none() {
                return Err(start.error("found unexpected end of stream: a quote is not closed"));
            } else if at.eat(quote) {
                if quote == '"' || !at.eat(quote) {
                    return Ok(text);
                }
                text.push(quote);
            } else if at.eat('\\') {
                match at.peek().is_some_and(is_break) {
                    true => text.extend(breaks(at).chars().skip(1)),
                    false => text.push(escape(at)?),
                }
            } else {
                let blanks = at.take_while(is_blank);
                match breaks(at) {
                    breaks if breaks.is_empty() => text.push_str(blanks),
                    breaks => fold(&mut text, &breaks),
                }
            }
            if at.is_at_document_marker() {
                return Err(start.error("found unexpected document indicator: a quote is not closed"));
            }
        }
    }

    pub(super) fn block_scalar(&mut self) -> Result<String, Error> {
        let is_folded = self.at.next() == Some('>');
        let (chomping, increment) = match *self.at.take_while(|c| !is_blank(c) && c != '#').as_bytes() {
            [] => (None, None),
            [sign @ (b'+' | b'-')] => (Some(sign), None),
            [digit @ b'1'..=b'9'] => (None, Some(digit)),
            [sign @ (b'+' | b'-'), digit @ b'1'..=b'9'] | [digit @ b'1'..=b'9', sign @ (b'+' | b'-')] => {
                (Some(sign), Some(digit))
            }
            _ => return Err(self.at.error("did not find expected comment or line break")),
        };
        if !self.at.skip_to_line_end() {
            return Err(self.at.error("did not find expected comment or line break"));
        }
        self.at.line_break();

        let outer = self.indents.last().copied().unwrap_or(0);
        let explicit = increment.map(|digit| outer + usize::from(digit - b'0'));
        // The breaks since the last line with content.
        let mut breaks = String::new();
        let widest = self.empty_lines(explicit, &mut breaks)?;
        let indent = explicit.unwrap_or(widest.max(outer + 1));
        let mut text = String::new();
        // Whether the break after the last non-empty line may be folded.
        let mut last = None;
        while self.at.column == indent && self.at.peek().is_some() {
            let is_foldable = is_folded && !self.at.peek().is_some_and(is_blank);
            if is_foldable && last == Some(true) {
                fold(&mut text, &breaks);
            } else {
                text.push_str(&breaks);
            }
            last = Some(is_foldable);
            text.push_str(self.at.take_while(|_| true));
            breaks.clear();
            breaks.extend(self.at.line_break());
            self.empty_lines(Some(indent), &mut breaks)?;
        }
        match chomping {
            Some(b'+') => text.push_str(&breaks),
            None if last.is_some() => text.extend(breaks.chars().next()),
            _ => {}
        }
        Ok(text)
    }

    /// Consumes the empty lines of a block scalar and the indentation after them, and returns the widest indentation.
    fn empty_lines(&mut self, indent: Option<usize>, breaks: &mut String) -> Result<usize, Error> {
        let mut widest = 0;
        loop {
            while indent.is_none_or(|indent| self.at.column < indent) && self.at.eat(' ') {}
            widest = widest.max(self.at.column);
            if self.at.peek() == Some('\t') && self.at.column < indent.unwrap_or(self.inner_column().max(1)) {
                self.at.take_while(is_blank);
                if !self.at.peek().is_none_or(is_break) {
                    return Err(self
                        .at
                        .error("found a tab character where an indentation space is expected"));
                }
            }
            match self.at.line_break() {
                Some(c) => breaks.push(c),
                None => return Ok(widest),
            }
        }
    }
}

/// The character that follows a backslash in double quotes.
fn escape(at: &mut Cursor<'_>) -> Result<char, Error> {
    let code = match at.next() {
        Some(c @ (' ' | '\t' | '"' | '\'' | '/' | '\\')) => c.into(),
        Some('0') => 0,
        Some('a') => 0x07,
        Some('b') => 0x08,
        Some('t') => 0x09,
        Some('n') => 0x0a,
        Some('v') => 0x0b,
        Some('f') => 0x0c,
        Some('r') => 0x0d,
        Some('e') => 0x1b,
        Some('N') => 0x85,
        Some('_') => 0xa0,
        Some('L') => 0x2028,
        Some('P') => 0x2029,
        Some('x') => hexadecimal(at, 2)?,
        Some('U') => hexadecimal(at, 8)?,
        Some('u') => match hexadecimal(at, 4)? {
            // JSON writes a character beyond 16 bits as a surrogate pair.
            high @ 0xd800..0xdc00 if at.eat('\\') && at.eat('u') => match hexadecimal(at, 4)? {
                low @ 0xdc00..0xe000 => 0x1_0000 + ((high - 0xd800) << 10) + (low - 0xdc00),
                _ => high,
            },
            code => code,
        },
        _ => {
            return Err(
                at.error("found unknown escape character: double the backslash, or use single quotes")
            );
        }
    };
    char::from_u32(code).ok_or_else(|| at.error("found invalid Unicode character escape code"))
}

fn hexadecimal(at: &mut Cursor<'_>, digits: usize) -> Result<u32, Error> {
    (0..digits).try_fold(0, |code, _| {
        let digit = at.peek().and_then(|c| c.to_digit(16));
        let digit = digit.ok_or_else(|| at.error("did not find expected hexadecimal number"))?;
        at.next();
        Ok(code << 4 | digit)
    })
}
