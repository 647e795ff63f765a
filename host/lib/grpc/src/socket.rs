//! Unix sockets in folders of any depth: an address has 107 bytes at most.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use tokio::net::{UnixListener, UnixStream};

/// A short name of `path`, good for as long as the folder is held.
fn short(path: &Path) -> io::Result<(File, PathBuf)> {
    let (directory, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    let directory = File::open(directory)?;
    let path = Path::new(&format!("/proc/self/fd/{}", directory.as_raw_fd())).join(name);
    Ok((directory, path))
}

pub(crate) async fn connect(path: &Path) -> io::Result<UnixStream> {
    let (_directory, path) = short(path)?;
    UnixStream::connect(path).await
}

/// Listens for this user alone, in place of a socket that nobody serves any more.
///
/// # Errors
/// `AddrInUse` where somebody does; else what the system says.
pub fn listen(path: &Path) -> io::Result<UnixListener> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let (_directory, path) = short(path)?;
    if std::os::unix::net::UnixStream::connect(&path)
        .is_err_and(|e| e.kind() == io::ErrorKind::ConnectionRefused)
    {
        fs::remove_file(&path)?;
    }
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, Permissions::from_mode(0o600))?;
    Ok(listener)
}
