//! Splits text into tokens. Indentation becomes start and end tokens, and a key token is inserted once the key's `:` is
//! found.

mod scalars;

use crate::Error;
use crate::cursor::{Cursor, is_blank, is_separator};
use std::borrow::Cow;
use std::collections::VecDeque;

/// Maximum number of characters from the start of an implicit key (one without `?`) to its `:`.
const MAX_KEY_LENGTH: usize = 1024;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Token<'t> {
    StreamEnd,
    /// The line after its `%`.
    Directive(&'t str),
    DocumentStart,
    DocumentEnd,
    BlockSequenceStart,
    BlockMappingStart,
    BlockEnd,
    BlockEntry,
    FlowSequenceStart,
    FlowSequenceEnd,
    FlowMappingStart,
    FlowMappingEnd,
    FlowEntry,
    Key,
    Value,
    Alias(&'t str),
    Anchor(&'t str),
    /// As written, with its `!`.
    Tag(&'t str),
    Plain(Cow<'t, str>),
    /// A quoted or a block scalar.
    Text(String),
}

/// A node that becomes a key if a `:` follows on its line.
#[derive(Clone, Copy)]
struct Candidate {
    /// The number of its first token.
    token: usize,
    line: u64,
    column: usize,
    /// Whether the node is at the column of the enclosing mapping's keys, and so must be a key.
    is_required: bool,
}

pub(crate) struct Scanner<'t> {
    at: Cursor<'t>,
    /// Pending tokens with their line numbers.
    queue: VecDeque<(Token<'t>, u64)>,
    /// The number of tokens that have left the queue.
    taken: usize,
    /// The columns of the open block collections.
    indents: Vec<usize>,
    /// The key candidate of the innermost open flow collection, or of the block context.
    candidate: Option<Candidate>,
    /// One for each open flow collection: the candidate of the context around it.
    outer: Vec<Option<Candidate>>,
    may_start_key: bool,
    /// The last token was one after which a `:` cannot end a key.
    expects_node: bool,
}

impl<'t> Scanner<'t> {
    pub(crate) const fn new(text: &'t str) -> Self {
        Self {
            at: Cursor::new(text),
            queue: VecDeque::new(),
            taken: 0,
            indents: Vec::new(),
            candidate: None,
            outer: Vec::new(),
            may_start_key: true,
            expects_node: true,
        }
    }

    /// The next token and its line.
    pub(crate) fn peek(&mut self) -> Result<(&Token<'t>, u64), Error> {
        while self.queue.is_empty() || self.may_be_key(self.taken)? {
            self.scan()?;
        }
        Ok(self.queue.front().map_or((&Token::StreamEnd, 0), |(token, line)| (token, *line)))
    }

    /// Takes the next token.
    pub(crate) fn take(&mut self) -> Result<Token<'t>, Error> {
        self.peek()?;
        self.taken += 1;
        Ok(self.queue.pop_front().map_or(Token::StreamEnd, |(token, _)| token))
    }

    fn may_be_key(&self, token: usize) -> Result<bool, Error> {
        // Candidates of inner collections are later than those of outer ones.
        let candidates = [&self.candidate].into_iter().chain(self.outer.iter().rev()).flatten();
        match candidates.take_while(|candidate| candidate.token >= token).last() {
            Some(candidate) if candidate.token == token => self.is_current(*candidate),
            _ => Ok(false),
        }
    }

    fn is_current(&self, candidate: Candidate) -> Result<bool, Error> {
        let is_current =
            candidate.line == self.at.line && self.at.column <= candidate.column + MAX_KEY_LENGTH;
        if !is_current {
            discard(Some(candidate))?;
        }
        Ok(is_current)
    }

    const fn is_in_flow(&self) -> bool {
        !self.outer.is_empty()
    }

    /// The first column that is inside the innermost block collection.
    fn inner_column(&self) -> usize {
        self.indents.last().map_or(0, |indent| indent + 1)
    }

    fn scan(&mut self) -> Result<(), Error> {
        self.skip_space();
        self.close_blocks(self.at.column + 1);
        let line = self.at.line;
        let token = self.token()?;
        self.expects_node = matches!(
            token,
            Token::FlowSequenceStart | Token::FlowMappingStart | Token::FlowEntry | Token::Value
        );
        self.queue.push_back((token, line));
        Ok(())
    }

    fn skip_space(&mut self) {
        loop {
            self.at.take_while(|c| c == ' ');
            if self.at.peek() == Some('\t') && !self.is_in_flow() && self.may_start_key {
                // A tab separates, but does not indent.
                if self.at.column < self.inner_column() && !self.at.is_rest_of_line_empty() {
                    return;
                }
                self.may_start_key = false;
            }
            self.at.skip_to_line_end();
            if self.at.line_break().is_none() {
                return;
            }
            self.may_start_key |= !self.is_in_flow();
        }
    }

    /// Ends the block collections that start at `column` or further right.
    fn close_blocks(&mut self, column: usize) {
        while !self.is_in_flow() && self.indents.pop_if(|indent| *indent >= column).is_some() {
            self.queue.push_back((Token::BlockEnd, self.at.line));
        }
    }

    /// Starts a block collection at `column`, before the queued token `place`, unless one is open there.
    fn open_block(&mut self, start: Token<'t>, column: usize, place: usize) {
        if !self.is_in_flow() && column >= self.inner_column() {
            self.indents.push(column);
            self.queue.insert(place, (start, self.at.line));
        }
    }

    fn token(&mut self) -> Result<Token<'t>, Error> {
        let Some(first) = self.at.peek() else { return self.between_documents(Token::StreamEnd) };
        if self.at.is_at_document_marker() {
            for _ in 0..3 {
                self.at.next();
            }
            return self.between_documents(if first == '-' {
                Token::DocumentStart
            } else {
                Token::DocumentEnd
            });
        }
        let stands_alone = is_separator(self.at.second());
        match first {
            '%' if self.at.column == 0 => {
                self.at.next();
                let directive = Token::Directive(self.at.take_while(|_| true));
                self.between_documents(directive)
            }
            '[' => self.open_flow(Token::FlowSequenceStart),
            '{' => self.open_flow(Token::FlowMappingStart),
            ']' => self.close_flow(Token::FlowSequenceEnd),
            '}' => self.close_flow(Token::FlowMappingEnd),
            ',' => self.indicator(Token::FlowEntry, true),
            '-' if stands_alone => {
                self.open_block_here(Token::BlockSequenceStart, "block sequence entries")?;
                self.indicator(Token::BlockEntry, true)
            }
            '?' if stands_alone || self.is_in_flow() => {
                self.open_block_here(Token::BlockMappingStart, "mapping keys")?;
                self.indicator(Token::Key, !self.is_in_flow())
            }
            ':' if stands_alone || (self.is_in_flow() && !self.expects_node) => self.value(),
            '|' | '>' if !self.is_in_flow() => {
                discard(self.candidate.take())?;
                self.may_start_key = true;
                self.block_scalar().map(Token::Text)
            }
            '\t' => Err(self.at.error("found a tab character where an indentation space is expected")),
            '|' | '>' | '%' | '@' | '`' => Err(self
                .at
                .error(format!("found character that cannot start any token: put {first} in quotes"))),
            _ => {
                self.save_candidate()?;
                self.may_start_key = false;
                match first {
                    '*' => self.anchor_name().map(Token::Alias),
                    '&' => self.anchor_name().map(Token::Anchor),
                    '!' => Ok(Token::Tag(self.at.take_while(|c| !is_blank(c) && !matches!(c, '{' | '}')))),
                    '\'' | '"' => self.quoted_scalar(first).map(Token::Text),
                    _ => self.plain_scalar().map(Token::Plain),
                }
            }
        }
    }

    fn between_documents(&mut self, token: Token<'t>) -> Result<Token<'t>, Error> {
        self.close_blocks(0);
        discard(self.candidate.take())?;
        if token == Token::StreamEnd {
            self.outer.iter_mut().try_for_each(|candidate| discard(candidate.take()))?;
        }
        self.may_start_key = false;
        Ok(token)
    }

    /// Scans a single-character token, which cannot be part of a key.
    fn indicator(&mut self, token: Token<'t>, may_start_key: bool) -> Result<Token<'t>, Error> {
        discard(self.candidate.take())?;
        self.may_start_key = may_start_key;
        self.at.next();
        Ok(token)
    }

    fn open_flow(&mut self, token: Token<'t>) -> Result<Token<'t>, Error> {
        if self.outer.len() >= crate::MAX_DEPTH {
            return Err(crate::tree::too_deep(self.at.line));
        }
        self.save_candidate()?;
        self.outer.push(self.candidate.take());
        self.indicator(token, true)
    }

    fn close_flow(&mut self, token: Token<'t>) -> Result<Token<'t>, Error> {
        let token = self.indicator(token, false)?;
        self.candidate = self.outer.pop().flatten();
        Ok(token)
    }

    fn open_block_here(&mut self, start: Token<'t>, what: &str) -> Result<(), Error> {
        if !self.is_in_flow() && !self.may_start_key {
            return Err(self.at.error(format!("{what} are not allowed in this context")));
        }
        self.open_block(start, self.at.column, self.queue.len());
        Ok(())
    }

    fn value(&mut self) -> Result<Token<'t>, Error> {
        if let Some(key) = self.candidate.take()
            && self.is_current(key)?
            && let Some(place) = key.token.checked_sub(self.taken)
        {
            self.queue.insert(place, (Token::Key, key.line));
            self.open_block(Token::BlockMappingStart, key.column, place);
            return self.indicator(Token::Value, false);
        }
        self.open_block_here(Token::BlockMappingStart, "mapping values")?;
        self.indicator(Token::Value, !self.is_in_flow())
    }

    fn save_candidate(&mut self) -> Result<(), Error> {
        if !self.may_start_key {
            return Ok(());
        }
        let (line, column) = (self.at.line, self.at.column);
        let is_required = !self.is_in_flow() && self.indents.last() == Some(&column);
        let token = self.taken + self.queue.len();
        discard(self.candidate.replace(Candidate { token, line, column, is_required }))
    }

    fn anchor_name(&mut self) -> Result<&'t str, Error> {
        self.at.next();
        let start = self.at;
        let word = self.at.take_while(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'));
        // go-yaml rejects any other character here; YAML 1.2 treats it as part of the name.
        if word.is_empty() || !self.at.peek().is_some_and(|c| "?:%@`".contains(c)) {
            self.at.take_while(|c| !is_blank(c) && !",[]{}".contains(c));
        }
        match self.at.since(start) {
            "" => Err(self
                .at
                .error("an anchor or alias has no name: put text that starts with & or * in quotes")),
            name => Ok(name),
        }
    }
}

/// Discards a key candidate, which is an error if the key was required.
fn discard(candidate: Option<Candidate>) -> Result<(), Error> {
    match candidate {
        Some(key) if key.is_required => Err(Error::new(key.line, "could not find expected ':'")),
        _ => Ok(()),
    }
}
