//! The data directory: checks its format version and locks it against other processes.
//!
//! ```text
//! format   "orlop store format 1", written before anything else
//! member   the member and cluster IDs; see `identity`
//! lock     held (flock) by the process that uses the directory
//! log/     fjall: Raft log and vote, synced before an entry is acknowledged
//! log.mark how much of the log was synced
//! reserve  disk space that is held for the store; see `reserve`
//! damaged/ unreadable journal tails, kept for inspection
//! state/   fjall: the state machine; may lag behind the log, from which it is brought up to date
//! ```

use crate::identity::ClusterId;
use crate::types::MemberId;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{ErrorKind, Read, Seek, Write};
use std::path::{Path, PathBuf};

const FORMAT: &str = "orlop store format ";
const VERSION: &str = "1";

/// Advice for the operator when data is corrupt.
pub(crate) const REMEDY: &str = "if the cluster has other masters, remove this one (orlop master remove) and run `orlop rejoin` here; if \
 this is the only master, restore a backup (orlop backup restore), or keep what is still readable (orlop \
 store recover)";

/// Wraps an error that openraft reported while the store in `path` was starting.
pub(crate) fn start_failed<E: std::error::Error + Send + Sync + 'static>(
    path: &Path,
) -> impl Fn(E) -> OpenError {
    move |error| OpenError::Raft { path: path.to_owned(), source: Box::new(error) }
}

/// A store could not be opened. The operator must act before a retry can succeed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process holds the lock.
    #[error("the data directory {} is in use by {holder}; stop that process, or choose another directory", path.display())]
    Locked {
        /// The data directory.
        path: PathBuf,
        /// `process 123`, or `another process`.
        holder: String,
    },
    /// The directory has an unsupported format version.
    #[error(
        "the data directory {} has format version {found}, but this binary supports only version {VERSION}; \
         use the release that wrote it, or choose another directory", path.display()
    )]
    Version {
        /// The data directory.
        path: PathBuf,
        /// The version in its `format` file.
        found: String,
    },
    /// The directory is not empty and is not a data directory.
    #[error(
        "the directory {} is not empty and was not created by Orlop (it has no valid `format` file); choose an empty directory", path.display()
    )]
    Foreign {
        /// The directory.
        path: PathBuf,
    },
    /// The data is corrupt.
    #[error(
        "the data in {} is corrupt; {REMEDY}", path.display()
    )]
    Corrupt {
        /// The data directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// A file system operation failed.
    #[error("cannot use {}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// There is too little space to start.
    #[error("there is not enough space to open the data directory {}; free some space", path.display())]
    NoSpace {
        /// The data directory.
        path: PathBuf,
    },
    /// The directory already belongs to a member, so it cannot be used to join a cluster.
    #[error(
        "the data directory {} belongs to member {member} of the cluster {cluster} and cannot be used to \
         join as a new member; choose an empty directory", path.display()
    )]
    Taken {
        /// The data directory.
        path: PathBuf,
        /// The member that it belongs to.
        member: MemberId,
        /// Its cluster.
        cluster: ClusterId,
    },
    /// The member was removed from its cluster.
    #[error(
        "the data directory {} belongs to member {member}, which was removed from the cluster {cluster}; \
         run `orlop rejoin` to join it again", path.display()
    )]
    Removed {
        /// The data directory.
        path: PathBuf,
        /// The removed member.
        member: MemberId,
        /// Its cluster.
        cluster: ClusterId,
    },
    /// The cluster has other members, but the store was opened without a peer transport.
    #[error(
        "the data directory {} belongs to a cluster with several members, but the peer port is not \
         available; free that port, or choose another with --peer-port", path.display()
    )]
    NoPeers {
        /// The data directory.
        path: PathBuf,
    },
    /// Raft failed to start.
    #[error("the store in {} did not start", path.display())]
    Raft {
        /// The data directory.
        path: PathBuf,
        /// The error reported by openraft.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

pub(crate) fn io(path: &Path) -> impl FnOnce(std::io::Error) -> OpenError {
    move |source| match source.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => OpenError::NoSpace { path: path.to_owned() },
        _ => OpenError::Io { path: path.to_owned(), source },
    }
}

pub(crate) fn corrupt(path: &Path, what: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> OpenError {
    OpenError::Corrupt { path: path.to_owned(), source: what.into() }
}

/// Returns whether a storage engine error means that the disk is full.
pub(crate) fn is_full(error: &fjall::Error) -> bool {
    let kind = match error {
        fjall::Error::Io(e) => e.kind(),
        fjall::Error::Storage(fjall::LsmError::Io(e)) => e.kind(),
        _ => return false,
    };
    matches!(kind, ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Converts a storage engine error that occurred while opening `path`.
pub(crate) fn engine(path: &Path, error: fjall::Error) -> OpenError {
    if is_full(&error) {
        return OpenError::NoSpace { path: path.to_owned() };
    }
    match error {
        // Other error kinds are caused by a truncated, damaged or missing file.
        fjall::Error::Io(source)
            if !matches!(
                source.kind(),
                ErrorKind::UnexpectedEof
                    | ErrorKind::InvalidData
                    | ErrorKind::InvalidInput
                    | ErrorKind::NotFound
            ) =>
        {
            io(path)(source)
        }
        fjall::Error::Locked => {
            OpenError::Locked { path: path.to_owned(), holder: "another process".to_owned() }
        }
        other => OpenError::Corrupt { path: path.to_owned(), source: Box::new(other) },
    }
}

/// A locked data directory. The lock is released when its last handle is dropped.
#[derive(Debug)]
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
    lock: File,
}

impl Directory {
    /// Creates the directory if needed, and locks it.
    pub(crate) fn claim(path: &Path) -> Result<Self, OpenError> {
        orlop_durable::create_dir_all(path, 0o777).map_err(io(path))?;
        let format = path.join("format");
        // Check before creating the lock file, so that nothing is left behind in a foreign directory.
        let known = check_format(path, &format)?;
        let lock_path = path.join("lock");
        let mut lock = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&lock_path)
            .map_err(io(&lock_path))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let mut pid = String::new();
                let _ = lock.read_to_string(&mut pid);
                let holder = match pid.trim() {
                    "" => "another process".to_owned(),
                    pid => format!("process {pid}"),
                };
                return Err(OpenError::Locked { path: path.to_owned(), holder });
            }
            Err(TryLockError::Error(source)) => return Err(io(&lock_path)(source)),
        }
        let note = |lock: &mut File| {
            lock.set_len(0)?;
            lock.rewind()?;
            writeln!(lock, "{}", std::process::id())
        };
        note(&mut lock).map_err(io(&lock_path))?;
        if !known {
            write_atomically(path, "format", &format!("{FORMAT}{VERSION}\n")).map_err(io(&format))?;
        }
        Ok(Self { path: path.to_owned(), lock })
    }

    /// Returns the directory for snapshots that are being received.
    pub(crate) fn spool(&self) -> PathBuf {
        self.path.join("snapshots")
    }

    /// A second handle to the lock, for a thread that may outlive this one.
    pub(crate) fn hold(&self) -> Result<File, OpenError> {
        self.lock.try_clone().map_err(io(&self.path))
    }
}

/// Whether `path` holds a member's log or state. An empty directory, such as the mount point of a missing disk, does not.
#[must_use]
pub fn has_data(path: &Path) -> bool {
    ["log", "log.new", "state"].iter().any(|name| path.join(name).exists())
}

/// Returns whether the directory is already initialized. Fails if it contains foreign files.
fn check_format(path: &Path, format: &Path) -> Result<bool, OpenError> {
    let foreign = || OpenError::Foreign { path: path.to_owned() };
    match std::fs::read_to_string(format) {
        Ok(text) => match text.strip_prefix(FORMAT).map(str::trim_end) {
            Some(VERSION) => Ok(true),
            Some(found) => Err(OpenError::Version { path: path.to_owned(), found: found.to_owned() }),
            None => Err(foreign()),
        },
        Err(e) if e.kind() == ErrorKind::InvalidData => Err(foreign()),
        Err(e) if e.kind() == ErrorKind::NotFound => {
            for file in std::fs::read_dir(path).map_err(io(path))? {
                // Ignore files left by a process that was killed before it wrote the `format` file.
                let name = file.map_err(io(path))?.file_name();
                let name = name.to_string_lossy();
                let is_staged = name.trim_start_matches('.').starts_with("format.") && name.ends_with(".new");
                if name != "lock" && name != "lost+found" && !is_staged {
                    return Err(foreign());
                }
            }
            Ok(false)
        }
        Err(e) => Err(io(format)(e)),
    }
}

/// Replaces a file atomically: a crash leaves either the old or the new contents.
pub(crate) fn write_atomically(directory: &Path, name: &str, text: &str) -> std::io::Result<()> {
    orlop_durable::write(directory.join(name), text, orlop_durable::PUBLIC)
}
