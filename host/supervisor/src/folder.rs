//! The supervisor's files, for its owner alone.

use anyhow::{Context, Result, anyhow, ensure};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

fn create(folder: &Path) -> std::io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

/// Keeps other supervisors out of the folder while the file is open.
pub(crate) fn claim(folder: &Path) -> Result<File> {
    let file = create(folder).and_then(|()| File::create(folder.join("lock")));
    let file = file.with_context(|| format!("cannot use the data folder {}", folder.display()))?;
    ensure!(file.try_lock().is_ok(), "another supervisor runs on {}", folder.display());
    Ok(file)
}

/// `None` where there is no such file.
pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        bytes => serde_json::from_slice(&bytes.with_context(|| format!("cannot read {}", path.display()))?)
            .map_err(|error| {
                anyhow!("{} is damaged in line {}; restore or remove it", path.display(), error.line())
            }),
    }
}

/// In one step.
pub(crate) fn write(path: &Path, value: &impl Serialize) -> Result<()> {
    let write = || {
        let folder = path.parent().context("it is no file")?;
        create(folder)?;
        let mut fresh = tempfile::NamedTempFile::new_in(folder)?;
        fresh.write_all(&serde_json::to_vec_pretty(value)?)?;
        fresh.as_file().sync_all()?;
        fresh.persist(path)?;
        anyhow::Ok(File::open(folder)?.sync_all()?)
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

/// Returns when the lines are on the disk; where that fails, none of them stays.
pub(crate) fn append(path: &Path, lines: &[u8]) -> Result<()> {
    let append = || {
        create(path.parent().unwrap_or(path))?;
        let mut file = File::options().create(true).append(true).mode(0o600).open(path)?;
        let before = file.metadata()?.len();
        file.write_all(lines).and_then(|()| file.sync_data()).inspect_err(|_| drop(file.set_len(before)))
    };
    append().with_context(|| format!("cannot write {}", path.display()))
}
