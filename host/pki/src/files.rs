//! Certificates and keys on disk: written beside their target and renamed, mode 0600.

use super::{Pair, PkiError};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Makes a folder for keys, for nobody else to read.
pub(super) fn create_folder(folder: &Path) -> Result<(), PkiError> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(|source| PkiError::Io {
        action: "create",
        path: folder.to_owned(),
        source,
    })
}

pub(super) fn read(path: &Path) -> Result<Option<String>, PkiError> {
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(PkiError::Io { action: "read", path: path.to_owned(), source }),
    }
}

pub(super) fn write(path: &Path, text: &str) -> Result<(), PkiError> {
    let fail = |source| PkiError::Io { action: "write", path: path.to_owned(), source };
    let mut beside = path.as_os_str().to_owned();
    beside.push(".new");
    let beside = PathBuf::from(beside);
    let mut file = std::fs::OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&beside)
        .map_err(fail)?;
    file.write_all(text.as_bytes()).map_err(fail)?;
    file.sync_all().map_err(fail)?;
    std::fs::rename(&beside, path).map_err(fail)
}

/// Writes a file that does not have this text yet.
pub(super) fn write_changed(path: &Path, text: &str) -> Result<(), PkiError> {
    if std::fs::read_to_string(path).is_ok_and(|old| old == text) { Ok(()) } else { write(path, text) }
}

/// `None` where there is none; a certificate without its key is refused, since guessing would lock somebody out.
pub(super) fn read_pair(folder: &Path, name: &str) -> Result<Option<Pair>, PkiError> {
    let (certificate_path, key_path) =
        (folder.join(format!("{name}.crt")), folder.join(format!("{name}.key")));
    match (read(&certificate_path)?, read(&key_path)?) {
        (Some(certificate), Some(key)) => Ok(Some(Pair { certificate, key })),
        (None, None) => Ok(None),
        (Some(_), None) => Err(PkiError::Half { path: certificate_path }),
        // The key is written first: a crash in between leaves a key that nobody has used.
        (None, Some(_)) => Ok(None),
    }
}

/// A crash in between leaves a key beside the certificate of another, which whoever reads the pair must see.
pub(super) fn write_pair(folder: &Path, name: &str, pair: &Pair) -> Result<(), PkiError> {
    write(&folder.join(format!("{name}.key")), &pair.key)?;
    write(&folder.join(format!("{name}.crt")), &pair.certificate)
}

/// How often the cluster had told all to renew when the certificates called `name` were made.
pub(super) fn renewals(folder: &Path, name: &str) -> Result<u64, PkiError> {
    Ok(read(&folder.join(format!("{name}.renewals")))?.and_then(|text| text.trim().parse().ok()).unwrap_or(0))
}

pub(super) fn note_renewals(folder: &Path, name: &str, count: u64) -> Result<(), PkiError> {
    if renewals(folder, name)? == count {
        return Ok(());
    }
    write(&folder.join(format!("{name}.renewals")), &count.to_string())
}
