//! Reads a JSON file that has a format number and whose contents can be rebuilt.

use std::path::Path;
use std::{fs, io};

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::error::RuntimeError;

#[derive(Deserialize)]
struct Header {
    version: u32,
}

/// Returns `None` if the file is missing or damaged; damage is logged.
///
/// # Errors
/// `NewerFormat` if its format is above `supported`; `Io` if a later attempt may succeed.
pub(crate) fn load<T: DeserializeOwned>(path: &Path, supported: u32) -> Result<Option<T>, RuntimeError> {
    let damaged = |error: &dyn std::fmt::Display| {
        tracing::warn!(path = %path.display(), %error, "ignoring a damaged record");
        Ok(None)
    };
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e)
            if matches!(e.raw_os_error(), Some(libc::EIO | libc::EISDIR | libc::EBADMSG | libc::EUCLEAN)) =>
        {
            return damaged(&e);
        }
        Err(e) => return Err(RuntimeError::io(format!("read {}", path.display()), e)),
    };
    if let Ok(Header { version }) = serde_json::from_slice(&bytes)
        && version > supported
    {
        return Err(RuntimeError::NewerFormat { path: path.to_owned(), found: version, supported });
    }
    serde_json::from_slice(&bytes).map(Some).or_else(|e| damaged(&e))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_counts_as_absence_and_a_newer_format_as_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record.json");
        let read = |text: &str| {
            fs::write(&path, text).unwrap();
            load::<Header>(&path, 1).map(|found| found.is_some())
        };
        assert!(read(r#"{"version":1}"#).unwrap());
        for damaged in ["", "\0\0\0\0", r#"{"vers"#, "{}", "null"] {
            assert!(!read(damaged).unwrap(), "{damaged:?}");
        }
        assert!(matches!(read(r#"{"version":2}"#), Err(RuntimeError::NewerFormat { found: 2, .. })));
    }
}
