//! Unix sockets with paths of any length, although a socket address is limited to 107 bytes.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use tokio::net::{UnixListener, UnixStream};

/// Returns a short alias of `path` that is valid for as long as the returned directory stays open.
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

/// Listens on a socket that only the current user can access. Replaces a stale socket file.
///
/// # Errors
/// `AddrInUse` if another server listens on the socket, or the error of the system call.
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
