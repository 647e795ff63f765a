//! Rewrites the links of a streamed HTML document.
//!
//! The scanner follows the HTML standard's tokenizer, reduced to what distinguishes links from other text: tags with
//! their attributes, comments, and raw text elements. It buffers at most one tag, and passes a tag of more than
//! [`MAX_TAG`] bytes through unchanged. It works on the bytes of any ASCII-compatible encoding. It does not recognize a
//! `<script>` inside a comment inside a script.

use std::ops::Range;

/// The size limit of a tag whose links are rewritten.
const MAX_TAG: usize = 64 * 1024;

/// The attributes of an element that hold one link.
fn links_of(element: &[u8]) -> &'static [&'static str] {
    match element {
        b"a" | b"area" | b"base" | b"link" => &["href"],
        b"audio" | b"embed" | b"script" | b"source" => &["src"],
        b"blockquote" | b"del" | b"ins" | b"q" => &["cite"],
        b"frame" | b"iframe" => &["longdesc", "src"],
        b"applet" => &["codebase"],
        b"body" => &["background"],
        b"button" => &["formaction"],
        b"command" => &["icon"],
        b"form" => &["action"],
        b"head" => &["profile"],
        b"html" => &["manifest"],
        b"img" => &["longdesc", "src", "usemap"],
        b"input" => &["src", "usemap", "formaction"],
        b"object" => &["classid", "codebase", "data", "usemap"],
        b"video" => &["poster", "src"],
        _ => &[],
    }
}

/// Whether the content of an element is text up to its end tag.
fn is_raw(element: &[u8]) -> bool {
    matches!(
        element,
        b"iframe" | b"noembed" | b"noframes" | b"script" | b"style" | b"textarea" | b"title" | b"xmp"
    )
}

/// The state of the scanner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Text,
    /// After `<`, or `</`.
    Open,
    /// In `<!…`, which may become a comment.
    Declaration,
    /// In a comment, after this many dashes.
    Comment(u8),
    /// In `<!doctype …>`, `<?…>` and the like.
    Bogus,
    Name,
    BeforeAttribute,
    Attribute,
    AfterAttribute,
    BeforeValue,
    /// In a value that ends at this quote, or 0 for an unquoted value.
    Value(u8),
}

/// A streaming link rewriter.
#[derive(Debug)]
pub(super) struct Rewriter<F> {
    rewrite: F,
    state: State,
    /// The buffered start of a possible tag.
    held: Vec<u8>,
    /// The tag's name, once it is complete.
    name: Range<usize>,
    /// The attribute that is being read.
    attribute: Range<usize>,
    value: usize,
    /// The rewritten attribute values of the tag.
    changed: Vec<(Range<usize>, String)>,
    /// The raw text element that the scanner is in. Only its end tag ends the text.
    raw: Vec<u8>,
}

impl<F: Fn(&str) -> Option<String>> Rewriter<F> {
    /// `rewrite` returns a replacement link, or `None` to keep the link.
    pub(super) fn new(rewrite: F) -> Self {
        Self {
            rewrite,
            state: State::Text,
            held: Vec::new(),
            name: 0..0,
            attribute: 0..0,
            value: 0,
            changed: Vec::new(),
            raw: Vec::new(),
        }
    }

    /// Consumes the next bytes and appends the finished output.
    pub(super) fn push(&mut self, input: &[u8], out: &mut Vec<u8>) {
        let mut rest = input;
        loop {
            if self.state == State::Text {
                let text = rest.iter().position(|b| *b == b'<').unwrap_or(rest.len());
                let (text, markup) = rest.split_at(text);
                out.extend_from_slice(text);
                rest = markup;
            }
            let Some((&byte, more)) = rest.split_first() else { return };
            rest = more;
            self.held.push(byte);
            self.step(byte, out);
            if matches!(self.state, State::Comment(_) | State::Bogus) || self.held.len() > MAX_TAG {
                self.release(out);
            }
        }
    }

    /// Appends the remaining buffered bytes.
    pub(super) fn finish(mut self, out: &mut Vec<u8>) {
        self.release(out);
    }

    /// Flushes the buffer with its replacements. The rest of the tag is still scanned correctly.
    fn release(&mut self, out: &mut Vec<u8>) {
        let mut from = 0;
        for (place, link) in self.changed.drain(..) {
            out.extend_from_slice(self.held.get(from..place.start).unwrap_or_default());
            out.extend_from_slice(link.as_bytes());
            from = place.end;
        }
        out.extend_from_slice(self.held.get(from..).unwrap_or_default());
        self.held.clear();
        (self.name, self.attribute, self.value) = (0..0, 0..0, 0);
    }

    fn step(&mut self, byte: u8, out: &mut Vec<u8>) {
        let at = self.held.len() - 1;
        let space = byte.is_ascii_whitespace();
        self.state = match self.state {
            State::Text => State::Open,
            State::Open if !self.raw.is_empty() => return self.raw_end(byte, out),
            State::Open if byte.is_ascii_alphabetic() => {
                self.name = at..at;
                State::Name
            }
            State::Open if byte == b'/' && at == 1 => State::Open,
            State::Open if byte == b'!' && at == 1 => State::Declaration,
            State::Open if at == 2 || byte == b'?' => {
                if byte == b'>' {
                    return self.text(out);
                }
                State::Bogus
            }
            State::Open => return self.no_tag(byte, out),
            State::Declaration => match (at, byte) {
                (_, b'>') => return self.text(out),
                (2, b'-') => State::Declaration,
                (3, b'-') => State::Comment(2),
                _ => State::Bogus,
            },
            State::Comment(dashes) => match byte {
                b'-' => State::Comment(dashes.saturating_add(1).min(2)),
                b'>' if dashes == 2 => return self.text(out),
                _ => State::Comment(0),
            },
            State::Bogus if byte == b'>' => return self.text(out),
            State::Bogus => State::Bogus,
            State::Value(quote) if quote != 0 => {
                if byte == quote {
                    self.link(at);
                    State::BeforeAttribute
                } else {
                    State::Value(quote)
                }
            }
            _ if byte == b'>' => return self.tag(at, out),
            State::Name if space || byte == b'/' => {
                self.name.end = at;
                State::BeforeAttribute
            }
            State::Name => State::Name,
            State::BeforeAttribute | State::AfterAttribute if space || byte == b'/' => self.state,
            State::AfterAttribute | State::Attribute if byte == b'=' => {
                if self.state == State::Attribute {
                    self.attribute.end = at;
                }
                State::BeforeValue
            }
            State::BeforeAttribute | State::AfterAttribute => {
                self.attribute = at..at;
                State::Attribute
            }
            State::Attribute if space || byte == b'/' => {
                self.attribute.end = at;
                State::AfterAttribute
            }
            State::Attribute => State::Attribute,
            State::BeforeValue if space => State::BeforeValue,
            State::BeforeValue => {
                let quoted = matches!(byte, b'"' | b'\'');
                self.value = if quoted { at + 1 } else { at };
                State::Value(if quoted { byte } else { 0 })
            }
            State::Value(_) if space => {
                self.link(at);
                State::BeforeAttribute
            }
            State::Value(quote) => State::Value(quote),
        };
    }

    fn text(&mut self, out: &mut Vec<u8>) {
        self.release(out);
        self.state = State::Text;
    }

    /// Treats an apparent tag start as text. A real tag may follow immediately.
    fn no_tag(&mut self, byte: u8, out: &mut Vec<u8>) {
        if byte == b'<' {
            self.held.pop();
        }
        self.text(out);
        if byte == b'<' {
            self.held.push(byte);
            self.state = State::Open;
        }
    }

    /// Looks for the end tag of a raw text element.
    fn raw_end(&mut self, byte: u8, out: &mut Vec<u8>) {
        let at = self.held.len() - 1;
        let matches = match at {
            0 => true,
            1 => byte == b'/',
            _ => match self.raw.get(at - 2) {
                Some(wanted) => wanted.eq_ignore_ascii_case(&byte),
                None if byte.is_ascii_whitespace() || matches!(byte, b'/' | b'>') => {
                    self.raw.clear();
                    self.name = 2..at;
                    self.state = State::BeforeAttribute;
                    if byte == b'>' {
                        self.tag(at, out);
                    }
                    return;
                }
                None => false,
            },
        };
        if !matches {
            self.no_tag(byte, out);
        }
    }

    /// Returns the lower-case name of the tag. It is empty for an end tag and for a tag that was too long to buffer.
    fn element(&self) -> Vec<u8> {
        let name = self.held.get(self.name.clone()).filter(|_| self.name.start == 1);
        name.unwrap_or_default().to_ascii_lowercase()
    }

    /// Handles an attribute value that ends at `end`.
    fn link(&mut self, end: usize) {
        let attribute = self.held.get(self.attribute.clone()).unwrap_or_default();
        let known = links_of(&self.element());
        if !known.iter().any(|known| attribute.eq_ignore_ascii_case(known.as_bytes())) {
            return;
        }
        let value = self.held.get(self.value..end).and_then(|value| std::str::from_utf8(value).ok());
        if let Some(link) = value.and_then(|value| (self.rewrite)(value)) {
            self.changed.push((self.value..end, link));
        }
    }

    /// Handles a tag that ends with the byte at `at`.
    fn tag(&mut self, at: usize, out: &mut Vec<u8>) {
        match self.state {
            State::Name => self.name.end = at,
            State::Value(_) => self.link(at),
            _ => {}
        }
        let element = self.element();
        if is_raw(&element) {
            self.raw = element;
        }
        self.text(out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(document: &str, piece: usize) -> String {
        let mut rewriter =
            Rewriter::new(|link: &str| link.strip_prefix('/').map(|rest| format!("/p/{rest}")));
        let mut out = Vec::new();
        for piece in document.as_bytes().chunks(piece) {
            rewriter.push(piece, &mut out);
        }
        rewriter.finish(&mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn links_change_and_nothing_else() {
        for (document, wanted) in [
            ("<a href=\"/x\">/x</a>", "<a href=\"/p/x\">/x</a>"),
            ("<A class=b HREF = '/x?a=1&amp;b' id=c>", "<A class=b HREF = '/p/x?a=1&amp;b' id=c>"),
            ("<a href=/x>", "<a href=/p/x>"),
            ("<img src=/x /><IMG alt='>' src=\"/y\"/>", "<img src=/p/x /><IMG alt='>' src=\"/p/y\"/>"),
            ("<a title=it's href='/x'>", "<a title=it's href='/p/x'>"),
            ("<a hidden href='/x' href>", "<a hidden href='/p/x' href>"),
            ("<a href='x'><p href='/x'>", "<a href='x'><p href='/x'>"),
            ("<!-- <a href='/x'> --><a href='/x'>", "<!-- <a href='/x'> --><a href='/p/x'>"),
            ("<!--><a href='/x'>", "<!--><a href='/p/x'>"),
            ("<!doctype html><?a <b?><a href='/x'>", "<!doctype html><?a <b?><a href='/p/x'>"),
            (
                "<script src='/x'>'<a href=\"/y\">' </scripts></script><a href='/x'>",
                "<script src='/p/x'>'<a href=\"/y\">' </scripts></script><a href='/p/x'>",
            ),
            ("<title><a href='/x'></TITLE ><a href='/x'>", "<title><a href='/x'></TITLE ><a href='/p/x'>"),
            ("a < b <<a href='/x'> </><a href='/y'>", "a < b <<a href='/p/x'> </><a href='/p/y'>"),
            ("</a href='/x'><a href='/x'", "</a href='/x'><a href='/p/x'"),
            (
                "<form action='/x'><input formaction=/y><video poster='/z' src='/a'>",
                "<form action='/p/x'><input formaction=/p/y><video poster='/p/z' src='/p/a'>",
            ),
        ] {
            for piece in [1, 2, 3, 7, 1000] {
                assert_eq!(rewritten(document, piece), wanted, "in pieces of {piece}");
            }
        }
    }

    #[test]
    fn an_unterminated_tag_is_not_buffered_forever() {
        let long = format!("<a title='{}' href='/x'><a href='/y'>", "a".repeat(2 * MAX_TAG));
        let wanted = long.replace("/y", "/p/y");
        assert_eq!(rewritten(&long, 1000), wanted);
        let mut rewriter = Rewriter::new(|_: &str| None);
        let mut out = Vec::new();
        let endless = "<a href='".to_owned() + &"b".repeat(4 * MAX_TAG);
        rewriter.push(endless.as_bytes(), &mut out);
        assert!(rewriter.held.len() <= MAX_TAG && !out.is_empty());
    }

    /// If no link changes, the output equals the input, however it is split into chunks.
    #[test]
    fn malformed_documents_pass_unchanged() {
        const PARTS: [&str; 24] = [
            "<",
            ">",
            "</",
            "/>",
            "<!",
            "<!--",
            "-->",
            "--",
            "-",
            "<?",
            "=",
            "'",
            "\"",
            " ",
            "a",
            "href",
            "<a href='/x'",
            "<script>",
            "</script",
            "<title",
            "</title>",
            "é",
            "\0",
            "/",
        ];
        for _ in 0..20_000 {
            let parts = (0..rand::random_range(1..12)).map(|_| PARTS[rand::random_range(0..PARTS.len())]);
            let document: String = parts.collect();
            let (mut links, mut out) = (Vec::new(), Vec::new());
            for piece in [1, 2, 5, 1000] {
                let found = std::cell::RefCell::new(Vec::new());
                let mut rewriter = Rewriter::new(|link: &str| {
                    found.borrow_mut().push(link.to_owned());
                    None
                });
                out.clear();
                for piece in document.as_bytes().chunks(piece) {
                    rewriter.push(piece, &mut out);
                }
                rewriter.finish(&mut out);
                assert_eq!(String::from_utf8_lossy(&out), document);
                links.push(found.into_inner());
            }
            assert!(links.windows(2).all(|pair| pair[0] == pair[1]), "{document}: {links:?}");
        }
    }
}
