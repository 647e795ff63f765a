//! Who was let in, and who was not: `logins.log`, one JSON object a line.

use crate::directory;
use anyhow::{Context, Result};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::io::{BufRead, BufReader, ErrorKind, Seek, SeekFrom};
use std::path::Path;

const FILE: &str = "logins.log";

/// What came of a login.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "outcome")]
pub enum Outcome {
    /// He saw the page.
    Page,
    /// He got a certificate.
    Credentials {
        /// For `orlop certs revoke`.
        id: String,
        /// In it.
        groups: Vec<String>,
        /// Its end.
        until: Timestamp,
    },
    /// He got nothing.
    Refused {
        /// More than he was told.
        why: String,
    },
}

/// One login.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// When.
    pub time: Timestamp,
    /// Empty where the name is of nobody: it may have been a password.
    pub user: String,
    /// `password` or `oidc`.
    pub method: String,
    /// From where.
    pub address: String,
    /// What came of it.
    #[serde(flatten)]
    pub outcome: Outcome,
}

/// As people read it.
#[must_use]
pub fn time(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M:%SZ").to_string()
}

impl Entry {
    /// Headings of [`Entry::cells`].
    pub const COLUMNS: [&str; 5] = ["Time", "User", "By", "From", "Outcome"];

    /// For a table.
    #[must_use]
    pub fn cells(&self) -> [String; 5] {
        let outcome = match &self.outcome {
            Outcome::Page => "let in to the page".to_owned(),
            Outcome::Credentials { id, groups, until } => {
                format!("let in as {} until {}, id {id}", groups.join(","), time(*until))
            }
            Outcome::Refused { why } => format!("refused: {why}"),
        };
        let user = if self.user.is_empty() { "-" } else { &self.user };
        [&time(self.time), user, &self.method, &self.address, &outcome]
            .map(|cell| cell.replace(char::is_control, "?"))
    }

    pub(crate) fn write(&self, data: &Path) -> Result<()> {
        directory::append(&data.join(FILE), (serde_json::to_string(self)? + "\n").as_bytes())
    }
}

/// The logins in the last `bytes` of the journal of a supervisor's folder, the oldest first.
///
/// # Errors
/// Where it cannot be read.
pub fn read(data: &Path, bytes: u64) -> Result<impl Iterator<Item = Entry> + use<>> {
    let open = || {
        let mut file = std::fs::File::open(data.join(FILE))?;
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(bytes)))?;
        std::io::Result::Ok(BufReader::new(file))
    };
    let file = match open() {
        Err(error) if error.kind() == ErrorKind::NotFound && data.is_dir() => None,
        file => Some(file.with_context(|| {
            format!("cannot read {}; run this on the supervisor, as root", data.display())
        })?),
    };
    let lines = file.into_iter().flat_map(|file| file.split(b'\n')).map_while(Result::ok);
    Ok(lines.filter_map(|line| serde_json::from_slice(&line).ok()))
}
