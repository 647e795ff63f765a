//! Regular expressions in Go's syntax.
//!
//! In Go, `\d`, `\w`, `\s` and `\b` match only ASCII, and a bracket inside a class is a literal.

use regex::{Regex, RegexBuilder};

/// Maximum size of a compiled pattern in bytes.
pub(crate) const MAX_COMPILED_SIZE: usize = 1 << 20;
/// The cache with which an ordinary pattern matches at full speed, in bytes.
const MIN_CACHE_SIZE: usize = 16 << 10;
/// Functions that take a pattern as their second argument.
pub(crate) const MATCHERS: [&str; 3] = ["matches", "find", "findAll"];

/// A compiled pattern.
#[derive(Clone, Debug)]
pub(crate) struct Pattern(pub(crate) Regex);

/// The reason a pattern cannot be compiled.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PatternError {
    #[error("expression too large")]
    TooLarge,
    /// Holds the last line of the `regex` crate's message.
    #[error("{0}")]
    Syntax(String),
}

impl Pattern {
    /// # Errors
    /// Fails if the pattern is invalid or too large.
    pub(crate) fn new(pattern: &str) -> Result<Self, PatternError> {
        compile_pattern(pattern, MAX_COMPILED_SIZE).map(Self).map_err(|e| match e {
            regex::Error::CompiledTooBig(_) => PatternError::TooLarge,
            other => {
                let message = other.to_string();
                let last_line = message.lines().last().unwrap_or_default();
                PatternError::Syntax(last_line.trim_start_matches("error: ").to_owned())
            }
        })
    }
}

/// Compiles a pattern in Go's syntax into at most `size_limit` bytes.
///
/// # Errors
/// The pattern is invalid, or needs more memory.
pub fn compile_pattern(pattern: &str, size_limit: usize) -> Result<Regex, regex::Error> {
    if pattern_weight(pattern) > size_limit {
        return Err(regex::Error::CompiledTooBig(size_limit));
    }

    // Matching fills a cache of states. By default it grows to 2 MiB however small the pattern is, which no budget
    // would account for.
    let cache_limit = crate::pattern_size::estimate(pattern).max(MIN_CACHE_SIZE);
    RegexBuilder::new(&translate(pattern))
        .size_limit(size_limit)
        .dfa_size_limit(cache_limit)
        .nest_limit(100)
        .build()
}

/// The cost of parsing a pattern, or all patterns in a text, in bytes that count against a size limit.
///
/// The library applies its size limit only after it has expanded every Unicode class. If case is ignored, it visits each
/// character of such a class, which takes milliseconds.
#[must_use]
pub fn pattern_weight(text: &str) -> usize {
    let ignores_case = text
        .split("(?")
        .skip(1)
        .any(|rest| rest.chars().take_while(char::is_ascii_alphabetic).any(|flag| flag == 'i'));
    let count = |marks: &[&str]| marks.iter().map(|mark| text.matches(mark).count()).sum::<usize>();
    let classes = count(&[r"\p", r"\P"]);
    let escaped_ranges = count(&[r"\x{", r"\u", r"\U"]);
    // A range that ends in the basic multilingual plane is cheap.
    let wide = classes + escaped_ranges + text.chars().filter(|c| c.len_utf8() == 4).count();
    text.len() * 4 + if ignores_case { wide * (128 << 10) } else { classes * 1024 }
}

pub(crate) fn translate(pattern: &str) -> String {
    let mut out = String::with_capacity(pattern.len() + 16);
    let mut characters = pattern.chars().peekable();
    let mut in_class = false;
    while let Some(c) = characters.next() {
        match c {
            '\\' => match characters.next() {
                Some('d') => out.push_str("[0-9]"),
                Some('D') => out.push_str("[^0-9]"),
                Some('w') => out.push_str("[0-9A-Za-z_]"),
                Some('W') => out.push_str("[^0-9A-Za-z_]"),
                Some('s') => out.push_str("[\\t\\n\\x0c\\r ]"),
                Some('S') => out.push_str("[^\\t\\n\\x0c\\r ]"),
                Some('b') if !in_class => out.push_str("(?-u:\\b)"),
                Some(other) => out.extend(['\\', other]),
                None => out.push('\\'),
            },
            '[' if in_class && characters.peek() != Some(&':') => out.push_str("\\["),
            '[' if !in_class => {
                in_class = true;
                out.push('[');
                if characters.next_if_eq(&'^').is_some() {
                    out.push('^');
                }
                // A closing bracket directly after the opening one is a literal.
                if characters.next_if_eq(&']').is_some() {
                    out.push_str("\\]");
                }
            }
            // `[:alpha:]`
            '[' => {
                out.push('[');
                for c in characters.by_ref() {
                    out.push(c);
                    if c == ']' {
                        break;
                    }
                }
            }
            ']' => {
                in_class = false;
                out.push(']');
            }
            '&' | '~' if in_class => out.extend(['\\', c]),
            other => out.push(other),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(pattern: &str, text: &str, matches: bool) {
        assert_eq!(Pattern::new(pattern).unwrap().0.is_match(text), matches, "{pattern}");
    }

    #[test]
    fn patterns_match_like_go() {
        check(r"^\d+$", "12", true);
        check(r"^\d+$", "\u{0661}", false);
        check(r"^[\w.-]{1,253}$", "a-b.c", true);
        check(r"^[[]x$", "[x", true);
        check(r"^[[:alpha:]&&~]+$", "a&~", true);
        check(r"^[]a]+$", "]a", true);
        check(r"\bfoo\b", "a foo b", true);
        check(r"(?i)^[\p{L}\p{N}]+$", "\u{c9}1", true);
        assert_eq!(
            Pattern::new(&format!("(?si){}", r"\p{Any}".repeat(30))).unwrap_err().to_string(),
            "expression too large"
        );
        assert!(Pattern::new("(").is_err());
        assert_eq!(Pattern::new("(a{1000}){1000}").unwrap_err().to_string(), "expression too large");
    }
}
