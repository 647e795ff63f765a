//! The supervisor's files, for its owner alone.

use anyhow::{Context, Result, anyhow, ensure};
use orlop_record::{Record, RecordError};
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

fn create(directory: &Path) -> std::io::Result<()> {
    orlop_durable::create_dir_all(directory, 0o700)
}

/// Keeps other supervisors out of the folder while the file is open.
pub(crate) fn claim(directory: &Path) -> Result<File> {
    let file = create(directory).and_then(|()| File::create(directory.join("lock")));
    let file = file.with_context(|| format!("cannot use the data folder {}", directory.display()))?;
    ensure!(file.try_lock().is_ok(), "another supervisor runs on {}", directory.display());
    Ok(file)
}

/// `None` where there is no such file.
pub(crate) fn read<T: Record>(path: &Path) -> Result<Option<T>> {
    T::read_file(path).map_err(|error| match error {
        RecordError::Damaged { .. } => anyhow!("{error}; restore or remove it"),
        other => other.into(),
    })
}

/// Replaces the file durably.
pub(crate) fn write(path: &Path, record: &impl Record) -> Result<()> {
    create(path.parent().unwrap_or(path)).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(record.write_file(path)?)
}

/// Returns when the lines are on the disk; where that fails, none of them stays.
pub(crate) fn append(path: &Path, lines: &[u8]) -> Result<()> {
    let append = || {
        create(path.parent().unwrap_or(path))?;
        let mut file = File::options().create(true).append(true).mode(0o600).open(path)?;
        let before = file.metadata()?.len();
        if before == 0 {
            orlop_durable::sync_parent(path)?;
        }
        file.write_all(lines).and_then(|()| file.sync_data()).inspect_err(|_| drop(file.set_len(before)))
    };
    append().with_context(|| format!("cannot write {}", path.display()))
}
