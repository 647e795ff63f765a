//! Rotates the logs of running containers, as upstream's container log manager: a file that has become too large
//! gets a name with the time, and the container's supervisor opens a new one. The newest rotated file stays as it
//! is, older ones are compressed, the oldest go.
//!
//! Source of the numbers: `pkg/kubelet/logs`.

use super::files::{self, PARTIAL, Rotated, with_suffix};
use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use orlop_container::Runtime;
use orlop_container::cri::{ContainerFilter, ContainerState};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How often sizes are looked at.
const EVERY: Duration = Duration::from_secs(10);

/// When logs are rotated, and what is kept of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRotation {
    /// Bytes that a file may have; `None` never rotates.
    pub max_size: Option<u64>,
    /// Files of one container, the one that is written included; at least 2.
    pub max_files: usize,
}

impl Default for LogRotation {
    fn default() -> Self {
        Self { max_size: Some(10 << 20), max_files: 5 }
    }
}

/// Rotates until `cancel`.
pub(crate) async fn run(runtime: Arc<dyn Runtime>, limits: LogRotation, cancel: CancellationToken) {
    let Some(max_size) = limits.max_size else { return };
    let mut failed = false;
    while cancel.run_until_cancelled(tokio::time::sleep(EVERY)).await.is_some() {
        let result = rotate_all(runtime.as_ref(), max_size, limits.max_files).await;
        match &result {
            // Whatever is wrong with one log is likely to stay so for a while.
            Err(error) if !failed => tracing::warn!(%error, "container logs are not rotated"),
            Err(error) => tracing::debug!(%error, "container logs are not rotated"),
            Ok(()) => {}
        }
        failed = result.is_err();
    }
}

/// One round. A log that fails does not keep others from being rotated.
async fn rotate_all(runtime: &dyn Runtime, max_size: u64, max_files: usize) -> Result<(), String> {
    let running = ContainerFilter { state: Some(ContainerState::Running), ..ContainerFilter::default() };
    let mut result = Ok(());
    for container in runtime.list_containers(running).await.map_err(|e| e.to_string())? {
        let Ok(status) = runtime.container_status(&container.id).await else { continue };
        if status.log_path.as_os_str().is_empty() {
            continue;
        }
        if let Err(error) = rotate(runtime, &container.id, &status.log_path, max_size, max_files).await {
            result = Err(format!("{}: {error}", status.log_path.display()));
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
) -> Result<(), String> {
    match fs::metadata(log) {
        Ok(meta) if meta.len() <= max_size => return Ok(()),
        Ok(_) => {}
        // It was renamed, and whoever did it died before the new one was asked for.
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            return runtime.reopen_container_log(id).await.map_err(|e| e.to_string());
        }
        Err(e) => return Err(e.to_string()),
    }
    let path = log.to_owned();
    let stamp = tokio::task::spawn_blocking(move || make_room(&path, max_files))
        .await
        .map_err(|e| e.to_string())?
        .map_err(|e| e.to_string())?;
    let rotated = with_suffix(log, &format!(".{stamp}"));
    fs::rename(log, &rotated).map_err(|e| e.to_string())?;
    runtime.reopen_container_log(id).await.map_err(|error| {
        // It goes on being written under its new name: better under its old one, unless a new file is there.
        let restored = if log.exists() { Ok(()) } else { fs::rename(&rotated, log) };
        restored.map_or_else(
            |e| format!("{error}; and the log could not be renamed back: {e}"),
            |()| error.to_string(),
        )
    })
}

/// Removes and compresses old files, so that one more may come. Returns its name.
fn make_room(log: &Path, max_files: usize) -> io::Result<String> {
    for path in files::partial(log)? {
        fs::remove_file(path)?;
    }
    let mut rotated = files::rotated(log)?;
    // Beside them will be the one that is rotated now and the new one.
    let excess = rotated.len().saturating_sub(max_files.saturating_sub(2));
    for old in rotated.drain(..excess) {
        fs::remove_file(&old.path)?;
    }
    for file in rotated.iter().filter(|file| !file.compressed) {
        compress(file)?;
    }
    Ok(files::next_stamp(rotated.last().map(|newest| newest.stamp.as_str()), Timestamp::now()))
}

/// Puts a compressed file in the place of a plain one; after a crash one of them is there, whole.
fn compress(file: &Rotated) -> io::Result<()> {
    let whole = with_suffix(&file.path, ".gz");
    let partial = with_suffix(&whole, PARTIAL);
    let mut plain = File::open(&file.path)?;
    let meta = plain.metadata()?;
    let out = File::create(&partial)?;
    out.set_permissions(fs::Permissions::from_mode(meta.permissions().mode()))?;
    let mut encoder = GzEncoder::new(out, Compression::default());
    io::copy(&mut plain, &mut encoder)?;
    // Readers know the file by the time of its last change.
    encoder.finish()?.set_modified(meta.modified()?)?;
    orlop_durable::rename(&partial, &whole)?;
    fs::remove_file(&file.path)
}

#[cfg(test)]
mod tests;
