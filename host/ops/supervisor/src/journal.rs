//! The log of successful and refused logins: `logins.log`, with one JSON object per line.

use crate::directory;
use crate::error::{Result, SupervisorError};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::io::{BufRead, BufReader, ErrorKind, Seek, SeekFrom};
use std::path::Path;

const FILE: &str = "logins.log";

/// The result of a login.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "outcome")]
pub enum Outcome {
    /// The user logged in to the web page.
    Page,
    /// The user received a certificate.
    Credentials {
        /// The certificate's ID, for `orlop certs revoke`.
        id: String,
        /// The groups in the certificate.
        groups: Vec<String>,
        /// When the certificate expires.
        until: Timestamp,
    },
    /// The login was refused.
    Refused {
        /// The reason, in more detail than the client was given.
        why: String,
    },
}

/// One login.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The time of the login.
    pub time: Timestamp,
    /// Empty if no such user exists, because the text may have been a password.
    pub user: String,
    /// `password` or `oidc`.
    pub method: String,
    /// The client's address.
    pub address: String,
    /// The result.
    #[serde(flatten)]
    pub outcome: Outcome,
}

/// Formats a time for display.
#[must_use]
pub fn time(time: Timestamp) -> String {
    time.strftime("%Y-%m-%d %H:%M:%SZ").to_string()
}

impl Entry {
    /// Headings of [`Entry::cells`].
    pub const COLUMNS: [&str; 5] = ["Time", "User", "By", "From", "Outcome"];

    /// Formats the entry as a table row.
    #[must_use]
    pub fn cells(&self) -> [String; 5] {
        let outcome = match &self.outcome {
            Outcome::Page => "logged in to the web page".to_owned(),
            Outcome::Credentials { id, groups, until } => {
                format!("logged in as {} until {}, id {id}", groups.join(","), time(*until))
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

/// Reads the logins in the last `bytes` of the journal in a supervisor's data directory, oldest first.
///
/// # Errors
/// Fails if the journal cannot be read.
pub fn read(data: &Path, bytes: u64) -> Result<impl Iterator<Item = Entry> + use<>> {
    let open = || {
        let mut file = std::fs::File::open(data.join(FILE))?;
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(bytes)))?;
        std::io::Result::Ok(BufReader::new(file))
    };
    let file = match open() {
        Err(error) if error.kind() == ErrorKind::NotFound && data.is_dir() => None,
        file => {
            Some(file.map_err(|source| SupervisorError::NotOnSupervisor { path: data.to_owned(), source })?)
        }
    };
    let lines = file.into_iter().flat_map(|file| file.split(b'\n')).map_while(Result::ok);
    Ok(lines.filter_map(|line| serde_json::from_slice(&line).ok()))
}
