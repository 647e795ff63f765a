//! Reads the mount table. This never blocks on the server of a network mount.

use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// One line of `/proc/PID/mountinfo`.
pub struct MountInfo {
    /// The mount's ID.
    pub id: u64,
    /// The superblock's `major:minor`. Unlike `st_dev`, it is the same for all subvolumes of Btrfs.
    pub device: String,
    /// The directory of the file system that is mounted.
    pub root: PathBuf,
    /// Where it is mounted.
    pub point: PathBuf,
    /// Whether mounts below it propagate.
    pub is_shared: bool,
    /// The type of the file system, such as `ext4`.
    pub fs_type: String,
    /// The device or server.
    pub source: PathBuf,
}

fn parse(line: &[u8]) -> Option<MountInfo> {
    let mut fields = line.split(|byte| *byte == b' ');
    let id = str::from_utf8(fields.next()?).ok()?.parse().ok()?;
    let device = String::from_utf8_lossy(fields.nth(1)?).into_owned();
    let root = unescape(fields.next()?);
    let point = unescape(fields.next()?);

    let options = fields.by_ref().take_while(|field| field != b"-");
    let is_shared = options.filter(|field| field.starts_with(b"shared:")).count() > 0;

    let fs_type = String::from_utf8_lossy(fields.next().unwrap_or_default()).into_owned();
    let source = unescape(fields.next().unwrap_or_default());
    Some(MountInfo { id, device, root, point, is_shared, fs_type, source })
}

/// Returns the ID of the mount through which `/proc/{process}` has opened a file.
pub fn id_of_descriptor(process: &str, fd: impl std::fmt::Display) -> Option<u64> {
    let info = fs::read_to_string(format!("/proc/{process}/fdinfo/{fd}")).ok()?;
    info.lines().find_map(|line| line.strip_prefix("mnt_id:")?.trim().parse().ok())
}

/// Returns the mounts of `/proc/{process}`, in mount order.
///
/// # Errors
/// Fails if the process has exited, or `/proc` is not mounted.
pub fn of_process(process: &str) -> io::Result<Vec<MountInfo>> {
    let table = fs::read(format!("/proc/{process}/mountinfo"))?;
    Ok(table.split(|byte| *byte == b'\n').filter_map(parse).collect())
}

/// Each mount point, and whether mounts below it propagate.
fn read() -> io::Result<Vec<(PathBuf, bool)>> {
    Ok(of_process("thread-self")?.into_iter().map(|mount| (mount.point, mount.is_shared)).collect())
}

/// Returns the mount points at or below a directory, in mount order.
///
/// # Errors
/// Fails if `/proc` is not mounted.
pub fn below(directory: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(read()?.into_iter().map(|(point, _)| point).filter(|point| point.starts_with(directory)).collect())
}

/// Returns `path` as the mount table would list it, without accessing it, or `None` if its parent does not exist.
pub(crate) fn resolve(path: &Path) -> io::Result<Option<PathBuf>> {
    let (parent, name) = path.parent().zip(path.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    match parent.canonicalize() {
        Ok(parent) => Ok(Some(parent.join(name))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns whether something is mounted at `path`.
///
/// # Errors
/// Fails if `/proc` is not mounted, or the parent directory cannot be resolved.
pub fn is_mount(path: &Path) -> io::Result<bool> {
    if path.parent().is_none() {
        return Ok(true);
    }
    let Some(path) = resolve(path)? else { return Ok(false) };
    Ok(below(&path)?.contains(&path))
}

/// Checks that nothing is mounted at or below `path`.
///
/// # Errors
/// `ResourceBusy`, with the first mount point.
pub fn ensure_none_below(path: &Path) -> io::Result<()> {
    let Some(path) = resolve(path)? else { return Ok(()) };
    below(&path)?.first().map_or(Ok(()), |point| {
        let message = format!("a file system is mounted at {}; unmount it first", point.display());
        Err(io::Error::new(io::ErrorKind::ResourceBusy, message))
    })
}

/// Whether mounts below a directory propagate to other namespaces.
///
/// # Errors
/// Fails if `/proc` is not mounted.
pub fn is_shared(directory: &Path) -> io::Result<bool> {
    let above = read()?.into_iter().filter(|(point, _)| directory.starts_with(point));
    Ok(above.max_by_key(|(point, _)| point.as_os_str().len()).is_some_and(|(_, shared)| shared))
}

/// The kernel writes blanks and backslashes in octal.
fn unescape(mut field: &[u8]) -> PathBuf {
    let mut out = Vec::with_capacity(field.len());
    loop {
        let (byte, rest) = match field {
            [b'\\', a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', rest @ ..] => {
                ((a - b'0') << 6 | (b - b'0') << 3 | (c - b'0'), rest)
            }
            [byte, rest @ ..] => (*byte, rest),
            [] => return std::ffi::OsString::from_vec(out).into(),
        };
        out.push(byte);
        field = rest;
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn names_are_unescaped() {
        assert_eq!(super::unescape(br"/a\040b\134\9").to_str(), Some(r"/a b\\9"));
    }
}
