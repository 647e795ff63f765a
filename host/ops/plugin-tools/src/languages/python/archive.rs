//! The ZIP archive with a plugin's dependencies and binary files.
//!
//! Its bytes depend only on the names and contents of the files. Chunks are compressed, so the archive is not.

use super::PythonError;
use std::collections::BTreeMap;
use std::io::{Cursor, Read, Write};
use zip::result::ZipResult;
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, DateTime, ZipArchive, ZipWriter};

/// The contents of files, by name.
pub(super) type Archive = BTreeMap<String, Vec<u8>>;

/// An archive without files has no bytes.
pub(super) fn encode(archive: &Archive) -> Result<Vec<u8>, PythonError> {
    if archive.is_empty() { Ok(Vec::new()) } else { write(archive).map_err(PythonError::Archive) }
}

fn write(archive: &Archive) -> ZipResult<Vec<u8>> {
    let options = SimpleFileOptions::default()
        .compression_method(CompressionMethod::Stored)
        .last_modified_time(DateTime::DEFAULT);

    let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, data) in archive {
        writer.start_file(name, options)?;
        writer.write_all(data)?;
    }
    Ok(writer.finish()?.into_inner())
}

/// The inverse of [`encode`].
pub(super) fn decode(bytes: &[u8]) -> ZipResult<Archive> {
    let mut archive = Archive::new();
    if bytes.is_empty() {
        return Ok(archive);
    }

    let mut reader = ZipArchive::new(Cursor::new(bytes))?;
    for index in 0..reader.len() {
        let mut file = reader.by_index(index)?;
        let mut data = Vec::new();
        file.read_to_end(&mut data)?;
        archive.insert(file.name()?.into_owned(), data);
    }
    Ok(archive)
}
