//! JSON files with a format number.
//!
//! A record is a JSON object with the member `format`. A record without it was written before there were format numbers,
//! and is format 1. Readers ignore members that they do not know, so adding an optional member needs no new format. Raise
//! [`Record::FORMAT`] only for a change that the previous release would misread.
#![forbid(unsafe_code)]

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};

/// Why a record cannot be used. No variant quotes the contents, which may be secret.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The file system failed.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// `read` or `write`.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The file is not a record of this type. Its owner decides whether to rebuild it.
    #[error("{} is damaged in line {line}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Counted from 1.
        line: usize,
    },
    /// A later release wrote the file. It must not be overwritten.
    #[error(
        "{} has format {found}, and this release reads up to format {supported}; start the release that wrote it, or \
         restore a backup from before the upgrade", path.display()
    )]
    NewerFormat {
        /// The file.
        path: PathBuf,
        /// Its format.
        found: u32,
        /// [`Record::FORMAT`]
        supported: u32,
    },
}

#[derive(Deserialize)]
struct Header {
    format: Option<u32>,
}

#[derive(Serialize)]
struct Numbered<'a, T> {
    format: u32,
    #[serde(flatten)]
    record: &'a T,
}

/// A struct that is stored as one file, which only its owner may read.
pub trait Record: Serialize + DeserializeOwned {
    /// The format that this release writes, and the newest that it reads.
    const FORMAT: u32;

    /// The contents of the file.
    ///
    /// # Errors
    /// If the type does not serialize to a JSON object.
    fn encode(&self) -> io::Result<Vec<u8>> {
        Ok(serde_json::to_vec_pretty(&Numbered { format: Self::FORMAT, record: self })?)
    }

    /// Parses the contents of the file `path`.
    ///
    /// # Errors
    /// [`RecordError::Damaged`] or [`RecordError::NewerFormat`].
    fn decode(bytes: &[u8], path: &Path) -> Result<Self, RecordError> {
        let damaged =
            |error: serde_json::Error| RecordError::Damaged { path: path.to_owned(), line: error.line() };
        match serde_json::from_slice::<Header>(bytes).map_err(damaged)?.format {
            Some(found) if found > Self::FORMAT => {
                Err(RecordError::NewerFormat { path: path.to_owned(), found, supported: Self::FORMAT })
            }
            _ => serde_json::from_slice(bytes).map_err(damaged),
        }
    }

    /// Reads the file; `None` if it does not exist.
    ///
    /// # Errors
    /// [`RecordError`]
    fn read_file(path: &Path) -> Result<Option<Self>, RecordError> {
        match std::fs::read(path) {
            Ok(bytes) => Self::decode(&bytes, path).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(RecordError::Io { action: "read", path: path.to_owned(), source }),
        }
    }

    /// Reads a file that the caller can rebuild; `None` if it is missing or damaged.
    ///
    /// # Errors
    /// [`RecordError::Io`] or [`RecordError::NewerFormat`].
    fn read_file_if_intact(path: &Path) -> Result<Option<Self>, RecordError> {
        match Self::read_file(path) {
            Err(error @ RecordError::Damaged { .. }) => {
                tracing::warn!(%error, "ignoring a damaged file");
                Ok(None)
            }
            other => other,
        }
    }

    /// Replaces the file durably. An unchanged file is not written, so that a restart works on a full disk.
    ///
    /// # Errors
    /// [`RecordError::Io`]
    fn write_file(&self, path: &Path) -> Result<(), RecordError> {
        let written = self.encode().and_then(|bytes| {
            if std::fs::read(path).is_ok_and(|old| old == bytes) {
                return Ok(());
            }
            orlop_durable::write(path, bytes, orlop_durable::PRIVATE)
        });
        written.map_err(|source| RecordError::Io { action: "write", path: path.to_owned(), source })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Example {
        count: u32,
    }

    impl Record for Example {
        const FORMAT: u32 = 2;
    }

    #[test]
    fn older_and_unnumbered_formats_are_read_and_newer_ones_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("example.json");
        assert_eq!(Example::read_file(&path).unwrap(), None);
        Example { count: 7 }.write_file(&path).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "{\n  \"format\": 2,\n  \"count\": 7\n}");
        for text in [r#"{"count": 7}"#, r#"{"format": 1, "count": 7, "later": true}"#] {
            assert_eq!(Example::decode(text.as_bytes(), &path).unwrap(), Example { count: 7 });
        }
        std::fs::write(&path, r#"{"format": 3, "count": "another shape"}"#).unwrap();
        let error = Example::read_file_if_intact(&path).unwrap_err();
        assert!(matches!(error, RecordError::NewerFormat { found: 3, supported: 2, .. }), "{error}");
    }

    #[test]
    fn damage_is_reported_without_the_contents() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("example.json");
        for bytes in [&b""[..], b"\0\0\0", b"\xff", br#"{"count": 7"#, br#"{"count": "secret"}"#] {
            std::fs::write(&path, bytes).unwrap();
            let error = Example::read_file(&path).unwrap_err();
            assert!(matches!(error, RecordError::Damaged { .. }) && !error.to_string().contains("secret"));
            assert_eq!(Example::read_file_if_intact(&path).unwrap(), None);
        }
    }
}
