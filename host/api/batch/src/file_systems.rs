//! The directories in a queue's `fileSystems`.
//!
//! A controller gives each user of the queue a PVC for each, so a pod never names a path on a node itself.
//! The name of the PVC encodes the path, which admission thus knows without reading another object.

use std::path::Path;

/// Starts the names of the PVCs and their PersistentVolumes. The path follows in hexadecimal.
pub const CLAIM_PREFIX: &str = "orlop-fs-";

/// The name of a PersistentVolume has room for this much, and for the UID of a Namespace.
const MAX_PATH_BYTES: usize = 100;

/// The directories of the image and the launcher, and those in which a node keeps its secrets.
const RESERVED: [&str; 24] = [
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/lib",
    "/lib32",
    "/lib64",
    "/orlop",
    "/proc",
    "/root",
    "/run",
    "/sbin",
    "/sys",
    "/usr/bin",
    "/usr/lib",
    "/usr/lib64",
    "/usr/libexec",
    "/usr/local/bin",
    "/usr/local/lib",
    "/usr/sbin",
    "/usr/share",
    "/var/lib",
    "/var/log",
    "/var/run",
];

/// Why a queue cannot name a directory. The administrator must choose another.
#[derive(Debug, thiserror::Error)]
pub enum PathError {
    /// It is relative or not normalized.
    #[error("must be an absolute path below / without '.', '..', ':' or extra slashes, such as /data")]
    Form,
    /// It does not fit in the name of a PersistentVolume.
    #[error("must not be longer than {MAX_PATH_BYTES} bytes")]
    Length,
    /// It would hide files that a job needs, or expose those of the node.
    #[error("must not be at, above or below {0}, which belongs to the image or the node")]
    Reserved(&'static str),
    /// One mount would be within another.
    #[error("must not be at, above or below {0}; a file system includes what is mounted below it")]
    Overlap(String),
}

/// Checks an entry of `fileSystems`.
///
/// # Errors
/// The path is invalid or reserved, or overlaps one of the `earlier` entries.
pub fn check(path: &str, earlier: &[&str]) -> Result<(), PathError> {
    let is_name = |part: &str| !matches!(part, "" | "." | "..");
    let is_normal = path.strip_prefix('/').is_some_and(|relative| relative.split('/').all(is_name));
    if !is_normal || path.contains(|c: char| c == ':' || c.is_control()) {
        return Err(PathError::Form);
    }
    if path.len() > MAX_PATH_BYTES {
        return Err(PathError::Length);
    }

    if let Some(reserved) = reserved(Path::new(path)) {
        return Err(PathError::Reserved(reserved));
    }
    match earlier.iter().find(|other| overlap(Path::new(path), Path::new(other))) {
        Some(other) => Err(PathError::Overlap((*other).to_owned())),
        None => Ok(()),
    }
}

/// Returns the directory of the image or the node that a path is at, above or below.
#[must_use]
pub fn reserved(path: &Path) -> Option<&'static str> {
    RESERVED.into_iter().find(|reserved| overlap(path, Path::new(reserved)))
}

/// Whether one path is at or below the other.
#[must_use]
pub fn overlap(one: &Path, other: &Path) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

/// Returns the name of the PVC of a file system.
#[must_use]
pub fn claim(path: &Path) -> String {
    format!("{CLAIM_PREFIX}{}", hex::encode(path.as_os_str().as_encoded_bytes()))
}
