//! Exports and restores the files of a `local-path` volume, as a zstd-compressed tar archive. These functions block.
//!
//! GNU tar does the work. It preserves owners, hard links, holes and extended attributes, and it follows no symlink that a
//! running pod puts in place of a directory.

use super::{directory, own_path};
use crate::config::NodeConfig;
use crate::registry::Registry;
use orlop_apimachinery::Object;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// How much of tar's error output is kept.
const MAX_MESSAGE_BYTES: u64 = 1024;

/// Why a volume cannot be exported or restored. The operator must act.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ArchiveError {
    #[error("the volume is not in this node's --local-path-dir")]
    Foreign,
    #[error("the pod {0} uses the volume; stop it first, for example by scaling its workload to 0")]
    InUse(String),
    #[error("the volume contains files; add --replace to move them aside")]
    NotEmpty,
    #[error("another volume is being restored on this node; try again afterwards")]
    Busy,
    #[error("cannot run tar; install GNU tar on the node")]
    Start(#[source] io::Error),
    #[error("{0}")]
    Tar(String),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Runs tar in a directory while `copy` uses its input or output.
fn tar(
    at: &Path,
    args: &[&str],
    copy: impl FnOnce(&mut Child) -> io::Result<()>,
) -> Result<(), ArchiveError> {
    let mut command = Command::new("tar");
    command.args([
        "--file=-",
        "--numeric-owner",
        "--xattrs",
        "--xattrs-include=*",
        "--warning=none",
        "--directory",
    ]);
    command.arg(at).args(args).env_remove("TAR_OPTIONS").env("LC_ALL", "C");
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.map_err(ArchiveError::Start)?;
    let (mut stderr, mut message) = (child.stderr.take().ok_or_else(no_pipe)?, Vec::new());
    let copied = std::thread::scope(|scope| {
        scope.spawn(|| {
            stderr.by_ref().take(MAX_MESSAGE_BYTES).read_to_end(&mut message)?;
            io::copy(&mut stderr, &mut io::sink())
        });
        copy(&mut child).inspect_err(|_| drop(child.kill()))
    });
    let status = child.wait()?;
    // Code 1 without a message means that a file changed while it was read.
    let is_success = status.success() || status.code() == Some(1) && message.is_empty();
    match (String::from_utf8_lossy(&message).lines().next(), copied) {
        (_, Ok(())) if is_success => Ok(()),
        (Some(line), _) => Err(ArchiveError::Tar(line.to_owned())),
        (None, Ok(())) => Err(ArchiveError::Tar(format!("tar failed: {status}"))),
        (None, Err(error)) => Err(error.into()),
    }
}

fn no_pipe() -> io::Error {
    io::ErrorKind::BrokenPipe.into()
}

pub(crate) fn export(config: &NodeConfig, volume: &Object, output: impl Write) -> Result<(), ArchiveError> {
    let path = own_path(config, volume).ok_or(ArchiveError::Foreign)?;
    let mut compressed = zstd::Encoder::new(output, 3)?;
    compressed.include_checksum(true)?;
    tar(&path, &["--create", "--sparse", "."], |tar| {
        io::copy(&mut tar.stdout.take().ok_or_else(no_pipe)?, &mut compressed).map(drop)
    })?;
    Ok(compressed.finish()?.flush()?)
}

/// Returns whether the volume has files that must be moved aside.
fn check_target(path: &Path, pods: &Registry, replace: bool) -> Result<bool, ArchiveError> {
    if !path.try_exists()? {
        return Ok(false);
    }
    if let Some(user) =
        pods.all().iter().map(|it| it.published()).find(|it| !it.is_finished && it.mounted.contains(path))
    {
        return Err(ArchiveError::InUse(user.pod.metadata.name.clone().unwrap_or_default()));
    }
    let has_files = fs::read_dir(path)?.next().is_some();
    if has_files && !replace { Err(ArchiveError::NotEmpty) } else { Ok(has_files) }
}

/// Restores a volume completely or not at all. Returns where its previous files are, if it had any.
pub(crate) fn restore(
    config: &NodeConfig,
    pods: &Registry,
    volume: &Object,
    replace: bool,
    input: impl Read,
) -> Result<Option<PathBuf>, ArchiveError> {
    static STAGING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let _guard = STAGING.try_lock_for(std::time::Duration::from_secs(5)).ok_or(ArchiveError::Busy)?;
    let path = own_path(config, volume).ok_or(ArchiveError::Foreign)?;
    check_target(&path, pods, replace)?;
    let (staging, limit) = (path.with_file_name(".restoring"), directory::limit(volume));
    directory::create_staging(&staging, limit)?;
    let work = || {
        // The files may exceed the limit, if it was not enforced before or they are now laid out differently.
        orlop_quota::set_limit(&staging, None)?;
        // With --ignore-zeros, tar reads to the end, where the checksum is.
        tar(&staging, &["--extract", "--same-owner", "--same-permissions", "--ignore-zeros"], |tar| {
            zstd::stream::copy_decode(input, tar.stdin.take().ok_or_else(no_pipe)?)
        })?;
        nix::unistd::syncfs(File::open(&staging)?).map_err(io::Error::from)?;
        let until = jiff::Timestamp::now().strftime("until-%Y%m%dT%H%M%S%.3fZ").to_string();
        let aside = check_target(&path, pods, replace)?.then(|| path.with_added_extension(until));
        match &aside {
            Some(aside) => orlop_durable::rename(&path, aside)?,
            // Btrfs cannot rename over a subvolume.
            None if path.try_exists()? => fs::remove_dir(&path)?,
            None => {}
        }
        orlop_durable::rename(&staging, &path)?;
        orlop_quota::set_limit(&path, limit)?;
        Ok(aside)
    };
    work().inspect_err(|_| drop(directory::remove(&staging)))
}
