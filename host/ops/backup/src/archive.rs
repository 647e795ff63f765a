//! A backup as one file: a tar archive in zstd, with a checksum, encrypted where there is a key.

use crate::cipher::{MAGIC, Opened, Secret, seal};
use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

/// The first file of each archive.
const MANIFEST: &str = "backup.json";
pub(crate) const FORMAT: u32 = 1;
pub(crate) const MAX_FILES: usize = 10_000;
/// Of all files together.
pub(crate) const MAX_BYTES: u64 = 64 << 30;

/// What a backup says of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// Of the archive.
    pub format: u32,
    /// Tells the cluster from others.
    pub cluster: String,
    /// When it was taken.
    pub time: jiff::Timestamp,
    /// Of the master's program.
    pub version: String,
    /// Name of that master.
    pub master: String,
}

/// Whether a name has one or two plain parts.
pub(crate) fn is_plain(name: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-:".contains(c);
    let parts = name.split('/');
    name.len() < 200 && parts.clone().count() <= 2 && { parts }
        .all(|it| !it.is_empty() && !it.starts_with('.') && it.chars().all(plain))
}

/// A new file of a backup, for its owner alone. Its name comes from outside.
pub(crate) fn create(directory: &Path, name: &str) -> Result<File> {
    ensure!(is_plain(name), "no file of a backup is called {name:?}");
    let path = directory.join(name);
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap_or(directory));
    made.and_then(|()| File::options().write(true).create_new(true).mode(0o600).open(&path))
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Blocks.
pub(crate) fn pack(manifest: &Manifest, files: &Path, to: &Path, secret: Option<&Secret>) -> Result<()> {
    let mut plain = match secret {
        Some(_) => tempfile::tempfile_in(files)?,
        None => File::create(to)?,
    };
    let mut compressed = zstd::Encoder::new(&mut plain, 3)?;
    compressed.include_checksum(true)?;
    let mut archive = tar::Builder::new(compressed);
    archive.sparse(false);
    serde_json::to_writer_pretty(create(files, MANIFEST)?, manifest)?;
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
        seal(secret, plain, File::create(to)?)?;
    }
    Ok(())
}

/// Blocks.
pub(crate) fn unpack(file: &Path, secret: Option<&Secret>, to: &Path) -> Result<Manifest> {
    let (mut file, mut head) = (File::open(file)?, [0; MAGIC.len()]);
    file.read_exact(&mut head).and_then(|()| file.rewind()).context("it is cut off")?;
    let plain: Box<dyn Read> = match (head == *MAGIC, secret) {
        (true, Some(secret)) => Box::new(Opened::new(secret, BufReader::new(file)).context("it is cut off")?),
        (true, None) => bail!("it is encrypted; name its key by --key"),
        _ if !head.starts_with(&zstd::zstd_safe::MAGICNUMBER.to_le_bytes()) => {
            bail!("it is no backup; a snapshot of the store is for `orlop store snapshot`")
        }
        // Whoever can write to the shelf could put a cluster of his own there.
        (false, Some(_)) => bail!("it is not encrypted; leave out --key if it is yours"),
        (false, None) => Box::new(file),
    };
    let mut archive = tar::Archive::new(zstd::Decoder::new(plain)?.take(MAX_BYTES));
    let (mut manifest, mut long_name) = (None, None);
    // Raw, so that no header says how much is to be held in memory.
    for (count, entry) in archive.entries()?.raw(true).enumerate() {
        let mut entry = entry?;
        ensure!(count < 2 * MAX_FILES, "it has more than {MAX_FILES} files");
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
                let said: Manifest = serde_json::from_reader(entry.take(1 << 16)).context(MANIFEST)?;
                ensure!(
                    said.format == FORMAT,
                    "it is of a later release, {}; install that one",
                    said.version
                );
                manifest = Some(said);
            }
            tar::EntryType::Regular if manifest.is_some() => {
                io::copy(&mut entry, &mut create(to, &name)?)?;
            }
            _ => bail!("it is no backup: it has {name:?}"),
        }
    }
    // The checksum comes last.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    manifest.context("it is empty")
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

    fn unpacked(bytes: &[u8]) -> (tempfile::TempDir, Result<Manifest>) {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("archive"), bytes).unwrap();
        let result = unpack(&dir.path().join("archive"), None, &dir.path().join("out"));
        (dir, result)
    }

    #[test]
    fn what_is_damaged_is_refused_and_nothing_lands_outside() {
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
            // Behind the checksum.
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
