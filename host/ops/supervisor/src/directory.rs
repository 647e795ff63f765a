//! The supervisor's files, which only their owner can read.

use crate::error::{Result, SupervisorError};
use orlop_record::{Record, RecordError};
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

fn create(directory: &Path) -> std::io::Result<()> {
    orlop_durable::create_dir_all(directory, 0o700)
}

/// Locks the data directory against other supervisors for as long as the returned file is open.
pub(crate) fn claim(directory: &Path) -> Result<File> {
    let file = create(directory).and_then(|()| File::create(directory.join("lock")));
    let file = file.map_err(SupervisorError::file("use the data directory", directory))?;
    if file.try_lock().is_err() {
        return Err(SupervisorError::Locked(directory.to_owned()));
    }
    Ok(file)
}

/// Returns `None` if the file does not exist.
pub(crate) fn read<T: Record>(path: &Path) -> Result<Option<T>> {
    T::read_file(path).map_err(|error| match error {
        RecordError::Damaged { .. } => SupervisorError::Damaged(error),
        other => other.into(),
    })
}

/// Replaces the file durably.
pub(crate) fn write(path: &Path, record: &impl Record) -> Result<()> {
    create(path.parent().unwrap_or(path)).map_err(SupervisorError::file("write", path))?;
    Ok(record.write_file(path)?)
}

/// Appends lines and syncs them. After a failure, none of them remains.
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
    append().map_err(SupervisorError::file("write", path))
}
