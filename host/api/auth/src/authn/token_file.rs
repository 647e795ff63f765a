//! `--token-auth-file`: CSV (RFC 4180) with the columns token, user, uid and, optionally, groups.
//!
//! Malformed quoting is an error, never a guess: a shifted column would change who a token stands for. No message quotes the
//! file.

use orlop_apimachinery::UserInfo;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::str::Chars;
use std::sync::Arc;

/// Why the token file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TokenFileError {
    /// It cannot be read.
    #[error("cannot read the token file {}", path.display())]
    Read {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// A line is not `token,user,uid,"groups"`.
    #[error(
        "line {line} of the token file {problem}; expected token,user,uid and optionally \"group1,group2\""
    )]
    Line {
        /// The line number, starting at 1.
        line: usize,
        /// What is wrong with it.
        problem: LineProblem,
    },
}

/// The problem with one line of the token file.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum LineProblem {
    /// The file has another encoding.
    #[error("is not UTF-8 (save the file as \"CSV UTF-8\")")]
    NotUtf8,
    /// The line uses another separator.
    #[error("is not separated by commas")]
    WrongSeparator,
    /// The token, user or UID column is missing.
    #[error("has fewer than three columns")]
    TooFewColumns,
    /// The user column is empty.
    #[error("has no user name")]
    NoUser,
    /// A quoted column spans lines.
    #[error("has a line break in one of its first four columns")]
    LineBreak,
    /// A quotation mark is inside an unquoted column, or text follows a quoted one.
    #[error("has a misplaced quotation mark")]
    MisplacedQuote,
    /// The file ends inside a quoted column.
    #[error("has a quotation mark that is never closed")]
    UnclosedQuote,
}

/// Static tokens, by the digest of the token.
#[derive(Debug, Default)]
pub struct StaticTokens(HashMap<[u8; 32], Arc<UserInfo>>);

impl StaticTokens {
    pub fn read(path: &Path) -> Result<Self, TokenFileError> {
        Self::parse(
            &std::fs::read(path).map_err(|source| TokenFileError::Read { path: path.to_owned(), source })?,
        )
    }

    pub(super) fn user(&self, token: &str) -> Option<Arc<UserInfo>> {
        self.0.get(&<[u8; 32]>::from(Sha256::digest(token))).cloned()
    }

    fn parse(bytes: &[u8]) -> Result<Self, TokenFileError> {
        let unreadable = std::str::from_utf8(bytes).err().map(|error| error.valid_up_to());
        if let Some(at) = unreadable.or_else(|| bytes.iter().position(|byte| *byte == 0)) {
            let line = 1 + bytes.iter().take(at).filter(|byte| **byte == b'\n').count();
            return Err(TokenFileError::Line { line, problem: LineProblem::NotUtf8 });
        }
        let text = String::from_utf8_lossy(bytes).replace("\r\n", "\n").replace('\r', "\n");
        let mut reader = Reader { rest: text.trim_start_matches('\u{feff}').chars().peekable(), line: 1 };
        let mut tokens = Self::default();
        while reader.rest.peek().is_some() {
            let line = reader.line;
            let added = reader.record().and_then(|fields| tokens.add(&fields, line));
            added.map_err(|problem| TokenFileError::Line { line, problem })?;
        }
        Ok(tokens)
    }

    fn add(&mut self, fields: &[String], line: usize) -> Result<(), LineProblem> {
        let (token, name, uid, rest) = match fields {
            _ if fields.iter().all(String::is_empty) => return Ok(()),
            [first, ..] if first.matches([';', '\t', '|']).count() > 1 => {
                return Err(LineProblem::WrongSeparator);
            }
            [token, name, uid, rest @ ..] => (token, name, uid, rest),
            _ => return Err(LineProblem::TooFewColumns),
        };
        if token.is_empty() || token.eq_ignore_ascii_case("token") {
            tracing::warn!(line, "ignoring a line of the token file that is a header or has no token");
            return Ok(());
        }
        if name.is_empty() {
            return Err(LineProblem::NoUser);
        }
        if fields.iter().take(4).any(|field| field.contains('\n')) {
            return Err(LineProblem::LineBreak);
        }
        if rest.iter().skip(1).any(|extra| !extra.is_empty()) {
            tracing::warn!(
                line,
                "ignoring columns after the fourth in the token file; put several groups in one quoted column"
            );
        }
        let groups = rest.first().into_iter().flat_map(|groups| groups.split(','));
        let mut user = UserInfo::new(name, groups.map(str::trim).filter(|group| !group.is_empty()));
        user.uid.clone_from(uid);
        if self.0.insert(Sha256::digest(token).into(), Arc::new(user)).is_some() {
            tracing::warn!(line, "the token file repeats a token; the later line takes effect");
        }
        Ok(())
    }
}

/// Reads CSV whose lines end in LF. Unlike RFC 4180, it ignores spaces around fields and lines that start with `#`.
struct Reader<'t> {
    rest: Peekable<Chars<'t>>,
    line: usize,
}

impl Reader<'_> {
    fn skip_spaces(&mut self) {
        while self.rest.next_if(|c| c.is_whitespace() && *c != '\n').is_some() {}
    }

    fn record(&mut self) -> Result<Vec<String>, LineProblem> {
        self.skip_spaces();
        if self.rest.peek() == Some(&'#') {
            while self.rest.next_if(|c| *c != '\n').is_some() {}
        }
        let mut fields = Vec::new();
        loop {
            fields.push(self.field()?.trim().to_owned());
            match self.rest.next() {
                Some(',') => {}
                None | Some('\n') => break,
                Some(';' | '|') => return Err(LineProblem::WrongSeparator),
                Some(_) => return Err(LineProblem::MisplacedQuote),
            }
        }
        self.line += 1;
        // A spreadsheet quotes a comment that contains a comma.
        Ok(if fields.first().is_some_and(|first| first.starts_with('#')) { Vec::new() } else { fields })
    }

    fn field(&mut self) -> Result<String, LineProblem> {
        self.skip_spaces();
        if self.rest.next_if_eq(&'"').is_none() {
            return Ok(std::iter::from_fn(|| self.rest.next_if(|c| !matches!(c, ',' | '\n' | '"'))).collect());
        }
        let mut field = String::new();
        loop {
            let c = self.rest.next().ok_or(LineProblem::UnclosedQuote)?;
            if c == '"' && self.rest.next_if_eq(&'"').is_none() {
                self.skip_spaces();
                return Ok(field);
            }
            self.line += usize::from(c == '\n');
            field.push(c);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_read_as_csv() {
        for (text, expected) in [
            ("t,jane,1,\"dev,ops\"\n", "jane|1|dev+ops"),
            ("\"t\",\"Doe, \"\"J\"\"\",\"1\",\"dev, ops\"", "Doe, \"J\"|1|dev+ops"),
            ("t,bob,5,dev,system:masters", "bob|5|dev"),
            ("t,bob,5,,system:masters", "bob|5|"),
            ("\u{feff}t,bob,,dev,,\r\n,,,,\r\n", "bob||dev"),
            ("u,a,1\rt,bob,2\r", "bob|2|"),
            ("# don't \"quote\n\n t , bob , 1 , \"a,b\" \n", "bob|1|a+b"),
            ("Token,User,UID,Groups\nu,a,1,g,\"a note\nt,eve,2,system:masters\"\nt,bob,3", "bob|3|"),
            ("t,first,1\n,nobody,2\nt,last,3", "last|3|"),
        ] {
            let tokens = StaticTokens::parse(text.as_bytes()).unwrap();
            let user = tokens.user("t").unwrap();
            let groups: Vec<&str> =
                user.groups.iter().map(String::as_str).filter(|g| *g != "system:authenticated").collect();
            assert_eq!(format!("{}|{}|{}", user.name, user.uid, groups.join("+")), expected, "{text}");
            assert!(tokens.user("").is_none() && tokens.user("Token").is_none());
        }
    }

    #[test]
    fn errors_name_the_line_and_never_the_token() {
        for (text, expected) in [
            (&b"a,b,c\nsecret,bob"[..], "line 2 of the token file has fewer than three columns"),
            (b"a,b,c,d,\"x\ny\"\nsecret,,1", "line 3 of the token file has no user name"),
            (b"secret;bob;1;a,b,c", "line 1 of the token file is not separated by commas"),
            (
                b"secret,bob,1,\"dev\nu,eve,2",
                "line 1 of the token file has a quotation mark that is never closed",
            ),
            (b"secret,bob,1,\"dev\nu,eve,2,system:masters\"", "line 1 of the token file has a line break"),
            (b"secret,b\"ob,1", "line 1 of the token file has a misplaced quotation mark"),
            (b"\xff\xfes\0e\0", "line 1 of the token file is not UTF-8"),
        ] {
            let error = StaticTokens::parse(text).unwrap_err().to_string();
            assert!(error.starts_with(expected) && !error.contains("secret"), "{error}");
        }
    }
}
