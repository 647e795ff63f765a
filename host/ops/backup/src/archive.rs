//! The backup file: a zstd-compressed tar archive with a checksum, encrypted if there is a key.

use crate::cipher::{self, Secret};
use crate::error::ArchiveError;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, Read, Seek};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

/// The first file of each archive.
const MANIFEST: &str = "backup.json";
pub(crate) const FORMAT: u32 = 1;
pub(crate) const MAX_FILES: usize = 10_000;
/// Maximum total size of all files.
pub(crate) const MAX_BYTES: u64 = 64 << 30;

/// A backup's metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The version of the archive's layout.
    pub format: u32,
    /// The cluster's unique ID.
    pub cluster: String,
    /// When it was taken.
    pub time: jiff::Timestamp,
    /// The Orlop version of the master that exported it.
    pub version: String,
    /// Name of that master.
    pub master: String,
}

/// Returns whether `name` is a relative path of one or two harmless components.
pub(crate) fn is_safe_name(name: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-:".contains(c);
    let parts = name.split('/');
    name.len() < 200 && parts.clone().count() <= 2 && { parts }
        .all(|it| !it.is_empty() && !it.starts_with('.') && it.chars().all(plain))
}

/// Creates a file of a backup, readable only by its owner. `name` is untrusted.
pub(crate) fn create(directory: &Path, name: &str) -> Result<File, ArchiveError> {
    if !is_safe_name(name) {
        return Err(ArchiveError::UnexpectedEntry(name.to_owned()));
    }
    let path = directory.join(name);
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(directory));
    made.and_then(|()| File::options().write(true).create_new(true).mode(0o600).open(&path))
        .map_err(|source| ArchiveError::Create { path, source })
}

/// Writes the archive of the directory `files`. Blocks.
pub(crate) fn pack(
    manifest: &Manifest,
    files: &Path,
    to: &Path,
    secret: Option<&Secret>,
) -> Result<(), ArchiveError> {
    let mut plain = match secret {
        Some(_) => tempfile::tempfile_in(files)?,
        None => File::create(to)?,
    };
    let mut compressed = zstd::Encoder::new(&mut plain, 3)?;
    compressed.include_checksum(true)?;
    let mut archive = tar::Builder::new(compressed);
    archive.sparse(false);
    if !files.join(MANIFEST).exists() {
        serde_json::to_writer_pretty(create(files, MANIFEST)?, manifest).map_err(ArchiveError::Manifest)?;
    }
    archive.append_path_with_name(files.join(MANIFEST), MANIFEST)?;
    for entry in fs::read_dir(files)? {
        let entry = entry?;
        match entry.file_name() {
            name if name == MANIFEST => {}
            name if entry.file_type()?.is_dir() => archive.append_dir_all(name, entry.path())?,
            name => archive.append_path_with_name(entry.path(), name)?,
        }
    }
    archive.into_inner()?.finish()?;
    if let Some(secret) = secret {
        plain.rewind()?;
        cipher::encrypt(secret, plain, File::create(to)?)?;
    }
    Ok(())
}

/// Extracts an archive into the directory `to`. Blocks.
pub(crate) fn unpack(file: &Path, secret: Option<&Secret>, to: &Path) -> Result<Manifest, ArchiveError> {
    let (mut file, mut head) = (File::open(file)?, [0; 8]);
    file.read_exact(&mut head).and_then(|()| file.rewind()).map_err(ArchiveError::Truncated)?;
    let plain: Box<dyn Read> = match (cipher::is_encrypted(&head), secret) {
        (true, Some(secret)) => cipher::decrypt(secret, file)?,
        (true, None) => return Err(ArchiveError::KeyRequired),
        _ if !head.starts_with(&zstd::zstd_safe::MAGICNUMBER.to_le_bytes()) => {
            return Err(ArchiveError::NotABackup);
        }
        // Anyone with write access to the location could have planted a cluster of their own.
        (false, Some(_)) => return Err(ArchiveError::NotEncrypted),
        (false, None) => Box::new(file),
    };
    let mut archive = tar::Archive::new(zstd::Decoder::new(plain)?.take(MAX_BYTES));
    let (mut manifest, mut long_name) = (None, None);
    // Read raw entries, so that no header controls how much is held in memory.
    for (count, entry) in archive.entries()?.raw(true).enumerate() {
        let mut entry = entry?;
        if count >= 2 * MAX_FILES {
            return Err(ArchiveError::TooManyFiles);
        }
        let name =
            long_name.take().unwrap_or_else(|| String::from_utf8_lossy(&entry.path_bytes()).into_owned());
        match entry.header().entry_type() {
            tar::EntryType::GNULongName => {
                let mut text = String::new();
                entry.take(256).read_to_string(&mut text)?;
                long_name = Some(text.trim_end_matches('\0').to_owned());
            }
            tar::EntryType::Directory => {}
            tar::EntryType::Regular if count == 0 && name == MANIFEST => {
                let parsed: Manifest =
                    serde_json::from_reader(entry.take(1 << 16)).map_err(ArchiveError::Manifest)?;
                if parsed.format != FORMAT {
                    return Err(ArchiveError::LaterRelease(parsed.version));
                }
                manifest = Some(parsed);
            }
            tar::EntryType::Regular if manifest.is_some() => {
                io::copy(&mut entry, &mut create(to, &name)?)?;
            }
            _ => return Err(ArchiveError::UnexpectedEntry(name)),
        }
    }
    // Read to the end, which verifies the checksum and detects truncation.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    manifest.ok_or(ArchiveError::Empty)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::io::Write;

    fn packed(directory: &Path, module: &str) -> (Manifest, Vec<u8>) {
        let manifest = Manifest {
            format: FORMAT,
            cluster: "c".into(),
            time: jiff::Timestamp::UNIX_EPOCH,
            version: "v".into(),
            master: "m".into(),
        };
        for name in ["store.snap", module] {
            create(&directory.join("files"), name).unwrap().write_all(name.as_bytes()).unwrap();
        }
        pack(&manifest, &directory.join("files"), &directory.join("archive"), None).unwrap();
        (manifest, fs::read(directory.join("archive")).unwrap())
    }

    fn unpacked(bytes: &[u8]) -> (tempfile::TempDir, Result<Manifest, ArchiveError>) {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("archive"), bytes).unwrap();
        let result = unpack(&dir.path().join("archive"), None, &dir.path().join("out"));
        (dir, result)
    }

    /// The fixtures hold the same cluster, encrypted in the legacy format and in the age format.
    #[test]
    fn fixtures_of_both_encryption_formats_are_read() {
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/fixtures/backup");
        let (key, dir) = (Secret::read(&fixtures.join("key")).unwrap(), tempfile::tempdir().unwrap());
        fs::write(dir.path().join("other"), [b'o'; 44]).unwrap();
        let other = Secret::read(&dir.path().join("other")).unwrap();
        let try_unpack = |bytes: &[u8], key| {
            fs::write(dir.path().join("archive"), bytes).unwrap();
            let out = tempfile::tempdir().unwrap();
            unpack(&dir.path().join("archive"), key, out.path())
                .map(|_| fs::read(out.path().join("store.snap")).unwrap())
        };
        let [legacy, age] = [".", "age"].map(|format| {
            let name = "orlop-7eca41ebdb062b3d-20261225T225555.074Z.tar.zst.enc";
            let mut bytes = fs::read(fixtures.join(format).join(name)).unwrap();
            let snapshot = try_unpack(&bytes, Some(&key)).unwrap();
            assert!(matches!(try_unpack(&bytes, None), Err(ArchiveError::KeyRequired)));
            let wrong_key = try_unpack(&bytes, Some(&other));
            assert!(
                matches!(wrong_key, Err(ArchiveError::Cipher(cipher::CipherError::WrongKey))),
                "{format}"
            );
            assert!(try_unpack(&bytes[..bytes.len() - 1], Some(&key)).is_err(), "{format}");
            *bytes.last_mut().unwrap() ^= 1;
            assert!(try_unpack(&bytes, Some(&key)).is_err(), "{format}");
            snapshot
        });
        assert_eq!(legacy, age);
        let (_, plain) = packed(dir.path(), "module");
        assert!(matches!(try_unpack(&plain, Some(&key)), Err(ArchiveError::NotEncrypted)));
    }

    #[test]
    fn damaged_archives_are_rejected_and_nothing_is_written_outside() {
        let (dir, module) = (tempfile::tempdir().unwrap(), format!("plugin-modules/{}", "a".repeat(120)));
        let (manifest, good) = packed(dir.path(), &module);
        let is_whole = |dir: &Path| {
            ["store.snap", &module]
                .iter()
                .all(|it| fs::read(dir.join("out").join(it)).unwrap() == it.as_bytes())
        };
        let (out, result) = unpacked(&good);
        assert!(result.unwrap() == manifest && is_whole(out.path()));
        let plain = zstd::decode_all(&*good).unwrap();
        proptest!(|(at: prop::sample::Index, byte: u8)| {
            prop_assert!(unpacked(&good[..at.index(good.len())]).1.is_err());
            let mut changed = good.clone();
            changed[at.index(good.len())] = byte;
            let (out, result) = unpacked(&changed);
            prop_assert!(result.is_err() || is_whole(out.path()));
            // Damage the tar stream itself, under a valid checksum.
            let mut changed = plain.clone();
            changed[at.index(plain.len())] = byte;
            let (out, _) = unpacked(&zstd::encode_all(&*changed, 1).unwrap());
            prop_assert!(fs::read_dir(out.path()).unwrap().count() <= 2);
        });
        for name in ["../x", "/x", "a/../b", "a/b/c", "", ".", "a/"] {
            assert!(create(dir.path(), name).is_err(), "{name}");
        }
    }
}
