//! Rotates the logs of running containers, like upstream's container log manager. A file that is too large is renamed
//! with a timestamp, and the runtime opens a new one. The newest rotated file stays uncompressed, older ones are
//! compressed, and the oldest are removed.
//!
//! The defaults come from `pkg/kubelet/logs`.

use super::files::{self, PARTIAL, Rotated, with_suffix};
use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use orlop_apimachinery::ErrorChain;
use orlop_container::cri::{ContainerFilter, ContainerState};
use orlop_container::{Runtime, RuntimeError};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How often log sizes are checked.
const INTERVAL: Duration = Duration::from_secs(10);

/// The settings for container log rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRotation {
    /// The maximum size of a file in bytes; `None` disables rotation.
    pub max_size: Option<u64>,
    /// The maximum number of files per container, including the active one. At least 2.
    pub max_files: usize,
}

impl Default for LogRotation {
    fn default() -> Self {
        Self { max_size: Some(10 << 20), max_files: 5 }
    }
}

/// Why a log was not rotated. The next round retries.
#[derive(Debug, thiserror::Error)]
enum RotateError {
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the log could not be reopened ({}) or renamed back", ErrorChain(.reopen))]
    Restore {
        reopen: RuntimeError,
        #[source]
        source: io::Error,
    },
    #[error("{path}")]
    Log {
        path: PathBuf,
        #[source]
        source: Box<Self>,
    },
}

/// Rotates until `cancel`.
pub(crate) async fn run(runtime: Arc<dyn Runtime>, limits: LogRotation, cancel: CancellationToken) {
    let Some(max_size) = limits.max_size else { return };
    let mut failed = false;
    while cancel.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
        let result = rotate_all(runtime.as_ref(), max_size, limits.max_files).await;
        match &result {
            // The failure is likely to repeat, so only the first is a warning.
            Err(error) if !failed => {
                tracing::warn!(error = %ErrorChain(error), "cannot rotate container logs")
            }
            Err(error) => tracing::debug!(error = %ErrorChain(error), "cannot rotate container logs"),
            Ok(()) => {}
        }
        failed = result.is_err();
    }
}

/// Runs one round. A failure with one log does not stop the rotation of the others.
async fn rotate_all(runtime: &dyn Runtime, max_size: u64, max_files: usize) -> Result<(), RotateError> {
    let running = ContainerFilter { state: Some(ContainerState::Running), ..ContainerFilter::default() };
    let mut result = Ok(());
    for container in runtime.list_containers(running).await? {
        let Ok(status) = runtime.container_status(&container.id).await else { continue };
        if status.log_path.as_os_str().is_empty() {
            continue;
        }
        if let Err(error) = rotate(runtime, &container.id, &status.log_path, max_size, max_files).await {
            result = Err(RotateError::Log { path: status.log_path, source: Box::new(error) });
        }
    }
    result
}

async fn rotate(
    runtime: &dyn Runtime,
    id: &str,
    log: &Path,
    max_size: u64,
    max_files: usize,
) -> Result<(), RotateError> {
    match fs::metadata(log) {
        Ok(meta) if meta.len() <= max_size => return Ok(()),
        Ok(_) => {}
        // An earlier rotation was interrupted after the rename, before the log was reopened.
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            return Ok(runtime.reopen_container_log(id).await?);
        }
        Err(e) => return Err(e.into()),
    }
    let path = log.to_owned();
    let stamp = tokio::task::spawn_blocking(move || prune_and_compress(&path, max_files))
        .await
        .map_err(io::Error::other)??;
    let rotated = with_suffix(log, &format!(".{stamp}"));
    fs::rename(log, &rotated)?;
    runtime.reopen_container_log(id).await.map_err(|error| {
        // The runtime still writes to the renamed file, so restore its name unless a new file exists.
        let restored = if log.exists() { Ok(()) } else { fs::rename(&rotated, log) };
        match restored {
            Ok(()) => error.into(),
            Err(source) => RotateError::Restore { reopen: error, source },
        }
    })
}

/// Removes and compresses old files before a rotation. Returns the timestamp for the next rotated file.
fn prune_and_compress(log: &Path, max_files: usize) -> io::Result<String> {
    for path in files::partial(log)? {
        fs::remove_file(path)?;
    }
    let mut rotated = files::rotated(log)?;
    // Leave two slots, for the file that is being rotated and for the new one.
    let excess = rotated.len().saturating_sub(max_files.saturating_sub(2));
    for old in rotated.drain(..excess) {
        fs::remove_file(&old.path)?;
    }
    for file in rotated.iter().filter(|file| !file.compressed) {
        compress(file)?;
    }
    Ok(files::next_stamp(rotated.last().map(|newest| newest.stamp.as_str()), Timestamp::now()))
}

/// Replaces a file with its compressed form. After a crash, at least one of them is complete.
fn compress(file: &Rotated) -> io::Result<()> {
    let whole = with_suffix(&file.path, ".gz");
    let partial = with_suffix(&whole, PARTIAL);
    let mut plain = File::open(&file.path)?;
    let meta = plain.metadata()?;
    let out = File::create(&partial)?;
    out.set_permissions(fs::Permissions::from_mode(meta.permissions().mode()))?;
    let mut encoder = GzEncoder::new(out, Compression::default());
    io::copy(&mut plain, &mut encoder)?;
    // Readers identify the file by its modification time.
    encoder.finish()?.set_modified(meta.modified()?)?;
    orlop_durable::rename(&partial, &whole)?;
    fs::remove_file(&file.path)
}

#[cfg(test)]
mod tests;
