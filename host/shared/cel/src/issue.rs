//! Compile errors and their positions.

use crate::MAX_CHARACTERS;
use std::fmt;
use std::sync::Arc;

/// Maximum number of issues that are reported.
const MAX_ISSUES: usize = 100;
/// Source lines longer than this many bytes are not shown.
const LONG_LINE: usize = 16_384;

/// One compile error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issue {
    /// The character offset, or `None` if the error concerns the whole expression.
    pub at: Option<u32>,
    /// The error message.
    pub message: String,
}

/// The compile errors of one expression. `Display` shows each with its source line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Issues {
    source: Arc<str>,
    /// Sorted by position.
    pub issues: Vec<Issue>,
}

impl Issues {
    pub(crate) fn new(source: &str, mut issues: Vec<Issue>) -> Self {
        issues.sort_by_key(|issue| issue.at.map_or(0, |at| at + 1));
        // Do not quote a source that exceeds the length limit.
        let shown = if source.len() > MAX_CHARACTERS * 4 { "" } else { source };
        Self { source: shown.into(), issues }
    }

    /// Returns the zero-based line and column, and the line's text.
    fn locate(&self, at: u32) -> (usize, usize, &str) {
        let mut left = at as usize;
        let mut lines = self.source.split('\n').enumerate().peekable();
        while let Some((number, line)) = lines.next() {
            let length = line.chars().count();
            if left <= length || lines.peek().is_none() {
                return (number, left, line);
            }
            left -= length + 1;
        }
        (0, left, "")
    }

    fn show(&self, issue: &Issue, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(at) = issue.at else { return write!(f, "ERROR: <input>:-1:0: {}", issue.message) };
        let (number, column, line) = self.locate(at);
        write!(f, "ERROR: <input>:{}:{}: {}", number + 1, column + 1, issue.message)?;
        if line.len() > LONG_LINE {
            return Ok(());
        }
        write!(f, "\n | {}\n | ", line.replace('\t', " "))?;
        // Wide characters get a wide marker, so that the columns align.
        let mut characters = line.chars();
        for wide in characters.by_ref().take(column).map(|c| !c.is_ascii()) {
            f.write_str(if wide { "．" } else { "." })?;
        }
        f.write_str(if characters.next().is_some_and(|c| !c.is_ascii()) { "＾" } else { "^" })
    }
}

impl fmt::Display for Issues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, issue) in self.issues.iter().take(MAX_ISSUES).enumerate() {
            if i > 0 {
                f.write_str("\n")?;
            }
            self.show(issue, f)?;
        }
        match self.issues.len().checked_sub(MAX_ISSUES) {
            Some(more @ 1..) => write!(f, "\n{more} more errors were truncated"),
            _ => Ok(()),
        }
    }
}

impl std::error::Error for Issues {}
