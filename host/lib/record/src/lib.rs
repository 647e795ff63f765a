//! JSON files with a format number.
//!
//! A record is a JSON object with a format number; [`Member`] names it. A record without the number was written before
//! there were format numbers, and is format 1. Readers ignore members that they do not know, so adding an optional member
//! needs no new format. Raise [`Record::FORMAT`] only for a change that the previous release would misread.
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

/// For callers that report errors of the file system by their kind.
impl From<RecordError> for io::Error {
    fn from(error: RecordError) -> Self {
        match error {
            RecordError::Io { source, .. } => source,
            other => Self::new(io::ErrorKind::InvalidData, other),
        }
    }
}

/// The member of a record that holds its format number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Member {
    /// `format`. New records use it.
    Format,
    /// `version`, in the files of the node agent and the container runtime. They are not indented.
    Version,
    /// The file has no place for a number; see [`Bare`].
    None,
}

impl Member {
    fn read(self, bytes: &[u8]) -> serde_json::Result<Option<u32>> {
        #[derive(Deserialize)]
        struct Format {
            format: Option<u32>,
        }
        #[derive(Deserialize)]
        struct Version {
            version: Option<u32>,
        }

        Ok(match self {
            Self::Format => serde_json::from_slice::<Format>(bytes)?.format,
            Self::Version => serde_json::from_slice::<Version>(bytes)?.version,
            Self::None => None,
        })
    }
}

/// A file that holds only a string, a number, a list, or an API object, whose `apiVersion` names its format.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Bare<T>(pub T);

impl<T: Serialize + DeserializeOwned> Record for Bare<T> {
    const FORMAT: u32 = 1;
    const MEMBER: Member = Member::None;
}

/// Returns whether the disk has lost the contents, so that another attempt would fail too.
fn is_unreadable(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EIO | libc::EISDIR | libc::EBADMSG | libc::EUCLEAN))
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
    /// Where the file has its format number.
    const MEMBER: Member = Member::Format;

    /// The contents of the file.
    ///
    /// # Errors
    /// If the type does not serialize to a JSON object.
    fn encode(&self) -> io::Result<Vec<u8>> {
        Ok(match Self::MEMBER {
            Member::Format => serde_json::to_vec_pretty(&Numbered { format: Self::FORMAT, record: self })?,
            Member::Version => {
                let mut value = serde_json::to_value(self)?;
                let members = value.as_object_mut().ok_or(io::ErrorKind::InvalidInput)?;
                members.insert("version".to_owned(), Self::FORMAT.into());
                serde_json::to_vec(&value)?
            }
            Member::None => serde_json::to_vec(self)?,
        })
    }

    /// Parses the contents of the file `path`.
    ///
    /// # Errors
    /// [`RecordError::Damaged`] or [`RecordError::NewerFormat`].
    fn decode(bytes: &[u8], path: &Path) -> Result<Self, RecordError> {
        let damaged =
            |error: serde_json::Error| RecordError::Damaged { path: path.to_owned(), line: error.line() };
        match Self::MEMBER.read(bytes).map_err(damaged)? {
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

    /// Like [`Self::read_file_if_intact`], but a file that the disk has lost counts as damaged too.
    ///
    /// # Errors
    /// [`RecordError::NewerFormat`], or [`RecordError::Io`] if a later attempt may succeed.
    fn read_file_if_readable(path: &Path) -> Result<Option<Self>, RecordError> {
        match Self::read_file_if_intact(path) {
            Err(RecordError::Io { source, .. }) if is_unreadable(&source) => {
                tracing::warn!(path = %path.display(), error = %source, "ignoring a damaged file");
                Ok(None)
            }
            other => other,
        }
    }

    /// Reads a file that must never stop a start. `None` if it cannot be used for any reason, which is logged, or if it is
    /// the hidden remainder of an interrupted write.
    #[must_use]
    fn read_file_or_warn(path: &Path) -> Option<Self> {
        if path.file_name()?.as_encoded_bytes().starts_with(b".") {
            return None;
        }
        Self::read_file(path).unwrap_or_else(|error| {
            let error = io::Error::from(error);
            tracing::warn!(path = %path.display(), %error, "ignoring a file that cannot be used");
            None
        })
    }

    /// Like [`Self::write_file`], and first creates the directory if it is missing.
    ///
    /// # Errors
    /// If the file system fails.
    fn write_file_and_directory(&self, path: &Path) -> io::Result<()> {
        if let Some(directory) = path.parent().filter(|directory| !directory.is_dir()) {
            orlop_durable::create_dir_all(directory, 0o755)?;
        }
        Ok(self.write_file(path)?)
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

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Versioned {
        a: u32,
    }

    impl Record for Versioned {
        const FORMAT: u32 = 1;
        const MEMBER: Member = Member::Version;
    }

    #[test]
    fn the_number_may_be_named_version() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/note");
        Versioned { a: 2 }.write_file_and_directory(&path).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), r#"{"a":2,"version":1}"#);

        let read = |text: &str| {
            std::fs::write(&path, text).unwrap();
            Versioned::read_file_if_readable(&path).map(|found| found.is_some())
        };
        assert!(read(r#"{"a":2}"#).unwrap());
        for damaged in ["", "\0\0\0\0", r#"{"vers"#, "{}", "null"] {
            assert!(!read(damaged).unwrap(), "{damaged:?}");
        }
        assert!(matches!(read(r#"{"a":2,"version":2}"#), Err(RecordError::NewerFormat { found: 2, .. })));
        assert_eq!(Versioned::read_file_or_warn(&path), None);
        assert_eq!(Versioned::read_file_if_readable(dir.path()).unwrap(), None);
    }

    #[test]
    fn bare_values_have_no_number() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("note");
        Bare(vec!["example.com/gpu".to_owned()]).write_file(&path).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), r#"["example.com/gpu"]"#);
        assert_eq!(Bare::<Vec<String>>::read_file_or_warn(&path).unwrap().0, ["example.com/gpu"]);

        let staged = dir.path().join(".note.1-1.new");
        std::fs::rename(&path, &staged).unwrap();
        assert!(Bare::<Vec<String>>::read_file_or_warn(&staged).is_none());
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
