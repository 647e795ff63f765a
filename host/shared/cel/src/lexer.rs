//! The lexer.

use crate::issue::Issue;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Identifier,
    /// Between backquotes.
    Escaped,
    Int,
    Uint,
    Float,
    String,
    Bytes,
    /// An operator, a bracket, or one of the words `in`, `true`, `false` and `null`.
    Symbol,
    End,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Token<'s> {
    pub(crate) kind: Kind,
    pub(crate) text: &'s str,
    /// The character offset at which the token starts.
    pub(crate) at: u32,
}

impl Token<'_> {
    pub(crate) fn is(&self, symbol: &str) -> bool {
        self.kind == Kind::Symbol && self.text == symbol
    }
}

/// Longer symbols come first.
const SYMBOLS: [&str; 25] = [
    "==", "!=", "<=", ">=", "&&", "||", "<", ">", "[", "]", "{", "}", "(", ")", ".", ",", "-", "!", "?", ":",
    "+", "*", "/", "%", "=",
];
const WORDS: [&str; 4] = ["in", "true", "false", "null"];

/// Returns the tokens followed by an end token. Invalid input is reported and skipped.
pub(crate) fn tokens<'s>(source: &'s str, issues: &mut Vec<Issue>) -> Vec<Token<'s>> {
    let mut out = Vec::new();
    let (mut rest, mut at) = (source, 0_u32);
    while let Some(first) = rest.chars().next() {
        let (kind, length) = if matches!(first, ' ' | '\t' | '\r' | '\n' | '\u{c}') {
            (None, 1)
        } else if rest.starts_with("//") {
            (None, rest.find('\n').unwrap_or(rest.len()))
        } else {
            match token(rest, first) {
                Ok((kind, length)) => (Some(kind), length),
                Err(length) => {
                    let bad = rest.get(..length).unwrap_or(rest);
                    let message = format!("Syntax error: token recognition error at: '{bad}'");
                    issues.push(Issue { at: Some(at), message });
                    (None, length)
                }
            }
        };
        let (text, tail) = rest.split_at_checked(length).unwrap_or((rest, ""));
        if let Some(kind) = kind {
            out.push(Token { kind, text, at });
        }
        at += u32::try_from(text.chars().count()).unwrap_or(u32::MAX);
        rest = tail;
    }
    out.push(Token { kind: Kind::End, text: "<EOF>", at });
    out
}

/// Returns the next token's kind and length in bytes, or the length of the invalid input.
fn token(rest: &str, first: char) -> Result<(Kind, usize), usize> {
    if let Some(length) = text(rest) {
        let is_bytes = matches!(first, 'b' | 'B');
        return length.map(|length| (if is_bytes { Kind::Bytes } else { Kind::String }, length));
    }
    let count = |from: usize, good: fn(char) -> bool| {
        rest.get(from..)
            .unwrap_or_default()
            .chars()
            .take_while(|c| good(*c))
            .map(char::len_utf8)
            .sum::<usize>()
    };
    if first.is_ascii_alphabetic() || first == '_' {
        let length = count(0, |c| c.is_ascii_alphanumeric() || c == '_');
        let is_word = rest.get(..length).is_some_and(|word| WORDS.contains(&word));
        return Ok((if is_word { Kind::Symbol } else { Kind::Identifier }, length));
    }
    if first.is_ascii_digit() || (first == '.' && count(1, |c| c.is_ascii_digit()) > 0) {
        return Ok(number(rest));
    }
    if first == '`' {
        let inner = count(1, |c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-' | '/' | ' '));
        let is_closed = rest.get(1 + inner..).is_some_and(|tail| tail.starts_with('`'));
        return if inner > 0 && is_closed { Ok((Kind::Escaped, inner + 2)) } else { Err(1) };
    }
    // A single `=` is not an operator. It is in the table so that its error quotes exactly one character.
    match SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol)) {
        Some(&"=") | None => Err(first.len_utf8()),
        Some(symbol) => Ok((Kind::Symbol, symbol.len())),
    }
}

fn number(rest: &str) -> (Kind, usize) {
    let bytes = rest.as_bytes();
    let run = |from: usize, good: fn(&u8) -> bool| bytes.iter().skip(from).take_while(|b| good(b)).count();
    let with_suffix = |length: usize| match bytes.get(length) {
        Some(b'u' | b'U') => (Kind::Uint, length + 1),
        _ => (Kind::Int, length),
    };
    if rest.starts_with("0x") && run(2, u8::is_ascii_hexdigit) > 0 {
        return with_suffix(2 + run(2, u8::is_ascii_hexdigit));
    }
    let mut length = run(0, u8::is_ascii_digit);
    let mut is_float = false;
    if bytes.get(length) == Some(&b'.') && run(length + 1, u8::is_ascii_digit) > 0 {
        length += 1 + run(length + 1, u8::is_ascii_digit);
        is_float = true;
    }
    if matches!(bytes.get(length), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(bytes.get(length + 1), Some(b'+' | b'-')));
        let digits = run(length + 1 + sign, u8::is_ascii_digit);
        if digits > 0 {
            return (Kind::Float, length + 1 + sign + digits);
        }
    }
    if is_float { (Kind::Float, length) } else { with_suffix(length) }
}

/// Returns the length of a string or bytes literal including its quotes, or `None` if none starts here.
fn text(rest: &str) -> Option<Result<usize, usize>> {
    let letters = rest.bytes().take_while(|b| b"bBrR".contains(b)).count();
    let prefix = rest.get(..letters)?;
    let is_raw = match prefix {
        "" | "b" | "B" => false,
        "r" | "R" | "br" | "bR" | "Br" | "BR" => true,
        _ => return None,
    };
    let body = rest.get(letters..)?;
    let quote = ["\"\"\"", "'''", "\"", "'"].into_iter().find(|quote| body.starts_with(*quote))?;
    let mut at = letters + quote.len();
    loop {
        let tail = rest.get(at..).unwrap_or_default();
        if tail.starts_with(quote) {
            return Some(Ok(at + quote.len()));
        }
        at += match tail.chars().next() {
            None => return Some(Err(rest.len())),
            Some('\n' | '\r') if quote.len() == 1 => return Some(Err(at)),
            // Escapes are interpreted later, when the literal is parsed.
            Some('\\') if !is_raw => 1 + tail.chars().nth(1).map_or(0, char::len_utf8),
            Some(other) => other.len_utf8(),
        };
    }
}
