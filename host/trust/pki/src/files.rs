//! Certificates and keys on disk: written durably, mode 0600.

use super::{Pair, PkiError};
use orlop_record::Record;
use std::path::{Path, PathBuf};

/// Creates a directory for keys that only the owner can read.
pub(super) fn create_directory(directory: &Path) -> Result<(), PkiError> {
    orlop_durable::create_dir_all(directory, 0o700).map_err(|source| PkiError::Io {
        action: "create",
        path: directory.to_owned(),
        source,
    })
}

/// Invalid UTF-8 is left to the parser, which treats it like any other damage.
pub(super) fn read(path: &Path) -> Result<Option<String>, PkiError> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(PkiError::Io { action: "read", path: path.to_owned(), source }),
    }
}

pub(super) fn write(path: &Path, text: &str) -> Result<(), PkiError> {
    orlop_durable::write(path, text, orlop_durable::PRIVATE).map_err(|source| PkiError::Io {
        action: "write",
        path: path.to_owned(),
        source,
    })
}

/// Writes a file unless it already has this text.
pub(super) fn write_changed(path: &Path, text: &str) -> Result<(), PkiError> {
    if std::fs::read_to_string(path).is_ok_and(|old| old == text) { Ok(()) } else { write(path, text) }
}

/// Returns `None` if there is no certificate. A certificate without its key is an error, because replacing it would
/// lock out clients.
pub(super) fn read_pair(directory: &Path, name: &str) -> Result<Option<Pair>, PkiError> {
    let (certificate_path, key_path) =
        (directory.join(format!("{name}.crt")), directory.join(format!("{name}.key")));
    match (read(&certificate_path)?, read(&key_path)?) {
        (Some(certificate), Some(key)) => Ok(Some(Pair { certificate, key })),
        (None, None) => Ok(None),
        (Some(_), None) => Err(PkiError::Half { path: certificate_path }),
        // The key is written first, so a crash between the writes leaves a key that was never used.
        (None, Some(_)) => Ok(None),
    }
}

/// A crash between the two writes leaves a key that does not match the certificate. Readers must check for that.
pub(super) fn write_pair(directory: &Path, name: &str, pair: &Pair) -> Result<(), PkiError> {
    write(&directory.join(format!("{name}.key")), &pair.key)?;
    write(&directory.join(format!("{name}.crt")), &pair.certificate)
}

/// [`read_pair`] for a certificate that can be issued again: `None` also if its key is missing.
pub(super) fn read_replaceable_pair(directory: &Path, name: &str) -> Result<Option<Pair>, PkiError> {
    match read_pair(directory, name) {
        Err(PkiError::Half { .. }) => Ok(None),
        other => other,
    }
}

impl Record for Pair {
    const FORMAT: u32 = 1;
}

fn pending(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!("{name}.pending.json"))
}

/// [`write_pair`] for a pair that this host cannot issue itself. After a crash, [`finish_replacement`] completes it.
pub(super) fn replace_pair(directory: &Path, name: &str, pair: &Pair) -> Result<(), PkiError> {
    pair.write_file(&pending(directory, name))?;
    finish_replacement(directory, name)
}

pub(super) fn finish_replacement(directory: &Path, name: &str) -> Result<(), PkiError> {
    let path = pending(directory, name);
    let Some(pair) = Pair::read_file_if_intact(&path)? else { return Ok(()) };
    write_pair(directory, name, &pair)?;
    let removed = std::fs::remove_file(&path).and_then(|()| orlop_durable::sync_parent(&path));
    removed.map_err(|source| PkiError::Io { action: "remove", path, source })
}

/// Returns the value of the cluster's renewal counter when the certificates called `name` were issued.
pub(super) fn renewals(directory: &Path, name: &str) -> Result<u64, PkiError> {
    Ok(read(&directory.join(format!("{name}.renewals")))?
        .and_then(|text| text.trim().parse().ok())
        .unwrap_or(0))
}

pub(super) fn note_renewals(directory: &Path, name: &str, count: u64) -> Result<(), PkiError> {
    if renewals(directory, name)? == count {
        return Ok(());
    }
    write(&directory.join(format!("{name}.renewals")), &count.to_string())
}
