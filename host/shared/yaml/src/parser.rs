//! Parses tokens into documents. The recursion depth equals the document's depth, which [`Builder`] limits.

use crate::Error;
use crate::encoding::decode;
use crate::scalar::MERGE;
use crate::scanner::{Scanner, Token};
use crate::tree::{Builder, Document, Form, Kind};
use std::collections::HashMap;

const STANDARD_TAGS: &str = "tag:yaml.org,2002:";

/// Reads all non-empty documents, and stops after the first error.
pub(crate) fn all(text: &[u8]) -> Vec<Result<Document, Error>> {
    let mut documents = Vec::new();
    let read = decode(text).and_then(|text| {
        let mut tokens = Scanner::new(&text);
        while let Some(document) = Parser::new(&mut tokens).document()? {
            match tokens.peek()? {
                (Token::StreamEnd | Token::DocumentStart | Token::DocumentEnd | Token::Directive(_), _) => {}
                (_, line) => return Err(Error::new(line, "did not find expected <document start>")),
            }
            if !document.is_null() {
                documents.push(Ok(document));
            }
        }
        Ok(())
    });
    documents.extend(read.err().map(Err));
    documents
}

/// Reads up to the end of the first document that is not empty.
pub(crate) fn first(text: &[u8]) -> Result<Option<Document>, Error> {
    let text = decode(text)?;
    let mut tokens = Scanner::new(&text);
    loop {
        match Parser::new(&mut tokens).document()? {
            Some(document) if document.is_null() => {}
            document => return Ok(document),
        }
    }
}

/// The position of a node, which determines how it may start.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Flow,
    Block,
    /// A key or value of a block mapping: a sequence need not be indented here.
    BlockMapping,
}

/// The parser of one document.
struct Parser<'s, 't> {
    tokens: &'s mut Scanner<'t>,
    builder: Builder<'t>,
    /// The prefixes of `%TAG` directives, by handle.
    prefixes: HashMap<&'t str, &'t str>,
}

impl<'s, 't> Parser<'s, 't> {
    fn new(tokens: &'s mut Scanner<'t>) -> Self {
        Self { tokens, builder: Builder::default(), prefixes: HashMap::new() }
    }

    /// Takes the next token if it is `token`, and returns its line.
    fn eat(&mut self, token: &Token<'_>) -> Result<Option<u64>, Error> {
        let (next, line) = self.tokens.peek()?;
        if next != token {
            return Ok(None);
        }
        self.tokens.take()?;
        Ok(Some(line))
    }

    fn expect(&mut self, token: &Token<'_>, what: &str) -> Result<u64, Error> {
        match self.eat(token)? {
            Some(line) => Ok(line),
            None => Err(Error::new(self.tokens.peek()?.1, format!("did not find expected {what}"))),
        }
    }

    fn document(mut self) -> Result<Option<Document>, Error> {
        while self.eat(&Token::DocumentEnd)?.is_some() {}
        let mut has_directives = false;
        while let (&Token::Directive(directive), _) = self.tokens.peek()? {
            let mut words = directive.split_ascii_whitespace();
            if let (Some("TAG"), Some(handle), Some(prefix)) = (words.next(), words.next(), words.next()) {
                self.prefixes.insert(handle, prefix);
            }
            has_directives = true;
            self.tokens.take()?;
        }
        if has_directives || *self.tokens.peek()?.0 == Token::DocumentStart {
            let line = self.expect(&Token::DocumentStart, "<document start>")?;
            self.optional_node(Place::Block, line, |next| {
                matches!(
                    next,
                    Token::StreamEnd | Token::DocumentStart | Token::DocumentEnd | Token::Directive(_)
                )
            })?;
        } else if *self.tokens.peek()?.0 == Token::StreamEnd {
            return Ok(None);
        } else {
            self.node(Place::Block)?;
        }
        Ok(Some(self.builder.finish()))
    }

    /// A node, or null at `line` if the next token `is_after` it.
    fn optional_node(
        &mut self,
        place: Place,
        line: u64,
        is_after: fn(&Token<'_>) -> bool,
    ) -> Result<(), Error> {
        if is_after(self.tokens.peek()?.0) { self.null(line) } else { self.node(place) }
    }

    fn null(&mut self, line: u64) -> Result<(), Error> {
        self.builder.scalar("", Form::Plain, None, line)
    }

    fn node(&mut self, place: Place) -> Result<(), Error> {
        let (mut anchor, mut tag) = (None, None);
        let start = self.tokens.peek()?.1;
        let line = loop {
            match self.tokens.peek()? {
                (&Token::Anchor(name), _) if anchor.is_none() => anchor = Some(name),
                (&Token::Tag(name), line) if tag.is_none() => tag = Some(self.tag(name, line)?),
                (_, line) => break line,
            }
            self.tokens.take()?;
        };
        let has_properties = anchor.is_some() || tag.is_some();
        let (kind, items): (_, fn(&mut Self) -> _) = match self.tokens.peek()?.0 {
            &Token::Alias(name) if !has_properties => {
                self.tokens.take()?;
                return self.builder.alias(name, line);
            }
            Token::Plain(text) => {
                let form = tag.map_or(Form::Plain, |tag| form(&tag, text));
                self.builder.scalar(text, form, anchor, line)?;
                return self.tokens.take().map(drop);
            }
            Token::Text(text) => {
                let form = tag.map_or(Form::Text, |tag| form(&tag, text));
                self.builder.scalar(text, form, anchor, line)?;
                return self.tokens.take().map(drop);
            }
            Token::FlowSequenceStart => (Kind::List(0), Self::flow_sequence),
            Token::FlowMappingStart => (Kind::Map(0), Self::flow_mapping),
            Token::BlockSequenceStart if place != Place::Flow => (Kind::List(0), Self::block_sequence),
            Token::BlockMappingStart if place != Place::Flow => (Kind::Map(0), Self::block_mapping),
            Token::BlockEntry if place == Place::BlockMapping => (Kind::List(0), Self::block_entries),
            _ if has_properties => {
                return self.builder.scalar("", tag.map_or(Form::Plain, |tag| form(&tag, "")), anchor, start);
            }
            _ => return Err(Error::new(line, "did not find expected node content")),
        };
        self.builder.begin(kind, anchor, line)?;
        items(self)?;
        self.builder.end(line)
    }

    /// The full name of a tag, or the empty string if it cannot be a standard one.
    fn tag(&self, written: &str, line: u64) -> Result<String, Error> {
        if let Some(verbatim) = written.strip_prefix("!<") {
            return Ok(verbatim.trim_end_matches('>').to_owned());
        }
        let word = written.get(1..).unwrap_or_default();
        let after = word.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'));
        let suffix = after.strip_prefix('!').unwrap_or(word);
        let prefix = match written.strip_suffix(suffix).unwrap_or(written) {
            "!" if suffix.is_empty() => "",
            handle => match (self.prefixes.get(handle), handle) {
                (Some(prefix), _) => prefix,
                (None, "!") => "",
                (None, "!!") => STANDARD_TAGS,
                (None, _) => return Err(Error::new(line, format!("found undefined tag handle {handle}"))),
            },
        };
        // Copying a long prefix for each node would take quadratic time.
        let is_standard = !prefix.is_empty() && prefix.len() <= STANDARD_TAGS.len() + "binary".len();
        Ok(if is_standard { format!("{prefix}{suffix}") } else { String::new() })
    }

    fn block_sequence(&mut self) -> Result<(), Error> {
        self.tokens.take()?;
        self.block_entries()?;
        self.expect(&Token::BlockEnd, "'-' indicator").map(drop)
    }

    fn block_entries(&mut self) -> Result<(), Error> {
        while let Some(line) = self.eat(&Token::BlockEntry)? {
            self.optional_node(Place::Block, line, |next| {
                matches!(next, Token::BlockEntry | Token::Key | Token::Value | Token::BlockEnd)
            })?;
        }
        Ok(())
    }

    fn block_mapping(&mut self) -> Result<(), Error> {
        self.tokens.take()?;
        while self.eat(&Token::BlockEnd)?.is_none() {
            let line = self.expect(&Token::Key, "key")?;
            self.pair(Place::BlockMapping, line, |next| {
                matches!(next, Token::Key | Token::Value | Token::BlockEnd)
            })?;
        }
        Ok(())
    }

    /// A key and its value; either may be left out.
    fn pair(&mut self, place: Place, line: u64, is_after: fn(&Token<'_>) -> bool) -> Result<(), Error> {
        self.optional_node(place, line, is_after)?;
        match self.eat(&Token::Value)? {
            Some(line) => self.optional_node(place, line, is_after),
            None => self.null(line),
        }
    }

    fn flow_pair(&mut self, line: u64) -> Result<(), Error> {
        self.pair(Place::Flow, line, |next| {
            matches!(next, Token::Value | Token::FlowEntry | Token::FlowSequenceEnd | Token::FlowMappingEnd)
        })
    }

    fn flow_sequence(&mut self) -> Result<(), Error> {
        self.flow_entries(&Token::FlowSequenceEnd, "',' or ']'", |parser| {
            let Some(line) = parser.eat(&Token::Key)? else { return parser.node(Place::Flow) };
            parser.builder.begin(Kind::Map(0), None, line)?;
            parser.flow_pair(line)?;
            parser.builder.end(line)
        })
    }

    fn flow_mapping(&mut self) -> Result<(), Error> {
        self.flow_entries(&Token::FlowMappingEnd, "',' or '}'", |parser| {
            let line = parser.tokens.peek()?.1;
            parser.eat(&Token::Key)?;
            parser.flow_pair(line)
        })
    }

    fn flow_entries(
        &mut self,
        end: &Token<'_>,
        expected: &str,
        entry: fn(&mut Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.tokens.take()?;
        while self.eat(end)?.is_none() {
            entry(self)?;
            if self.eat(&Token::FlowEntry)?.is_none() {
                return self.expect(end, expected).map(drop);
            }
        }
        Ok(())
    }
}

/// Returns how a scalar with this tag is resolved.
fn form(tag: &str, text: &str) -> Form {
    match tag.strip_prefix(STANDARD_TAGS) {
        Some("null") => Form::Null,
        Some("bool") => Form::Bool,
        Some("int") => Form::Int,
        Some("float") => Form::Float,
        Some("binary") => Form::Binary,
        Some("merge") if text == MERGE => Form::Plain,
        _ => Form::Text,
    }
}
