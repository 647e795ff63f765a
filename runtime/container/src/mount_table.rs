//! Reads the mount table. This never blocks on the server of a network mount.

use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Each mount point, and whether mounts below it propagate.
fn read() -> io::Result<Vec<(PathBuf, bool)>> {
    let mount = |line: &[u8]| {
        let mut fields = line.split(|byte| *byte == b' ').take_while(|field| field != b"-");
        Some((unescape(fields.nth(4)?), fields.any(|field| field.starts_with(b"shared:"))))
    };
    Ok(fs::read("/proc/self/mountinfo")?.split(|byte| *byte == b'\n').filter_map(mount).collect())
}

/// Returns the mount points at or below a directory, in mount order.
///
/// # Errors
/// Fails if `/proc` is not mounted.
pub fn below(directory: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(read()?.into_iter().map(|(point, _)| point).filter(|point| point.starts_with(directory)).collect())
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
