//! The data folder: whose it is, of which version, and that nobody else uses it.
//!
//! ```text
//! format   "orlop store format 1", written before anything else
//! member   which member of which cluster this is; see `identity`
//! lock     held (flock) by the process that uses the folder
//! log/     fjall: Raft log and vote, synced before an entry is acknowledged
//! log.mark how much of the log was synced
//! damaged/ ends of journals that could not be read, for whoever wants to look at them
//! state/   fjall: the state machine; may lag behind the log, from which it is brought up to date
//! ```

use crate::identity::ClusterId;
use crate::types::MemberId;
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{ErrorKind, Read, Seek, Write};
use std::path::{Path, PathBuf};

const FORMAT: &str = "orlop store format ";
const VERSION: &str = "1";

/// What to do about damaged data.
pub(crate) const REMEDY: &str = "with other masters, remove this one (orlop master remove) and run `orlop rejoin` here; \
    with only this master, restore a backup (orlop backup restore), or keep what is still readable (orlop store recover)";

/// Why a store could not be opened. None is retryable before somebody has acted.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process has it.
    #[error("the data folder {} is in use by {holder}; stop that process, or choose another folder", path.display())]
    Locked {
        /// The folder.
        path: PathBuf,
        /// `process 123`, or `another process`.
        holder: String,
    },
    /// Written by another version.
    #[error(
        "the data folder {} has format version {found}, this program reads and writes version {VERSION}; \
         start it with the version that wrote it, or choose another folder", path.display()
    )]
    Version {
        /// The folder.
        path: PathBuf,
        /// What its format file says.
        found: String,
    },
    /// Not a data folder, and not empty.
    #[error(
        "the folder {} is not empty and was not made by this program (it has no valid file `format`); \
         choose an empty folder", path.display()
    )]
    Foreign {
        /// The folder.
        path: PathBuf,
    },
    /// Its content cannot be read.
    #[error(
        "the data in {} is corrupt; {REMEDY}", path.display()
    )]
    Corrupt {
        /// The folder.
        path: PathBuf,
        /// What is wrong.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The file system refused.
    #[error("cannot use {}", path.display())]
    Io {
        /// The file or folder.
        path: PathBuf,
        /// What the file system said.
        #[source]
        source: std::io::Error,
    },
    /// There is too little space to start.
    #[error("there is not enough space to open the data folder {}; free some space", path.display())]
    NoSpace {
        /// The folder.
        path: PathBuf,
    },
    /// The folder holds another member, or a cluster of its own, and cannot join.
    #[error(
        "the data folder {} belongs to member {member} of the cluster {cluster} and cannot join another one as a \
         new member; choose an empty folder", path.display()
    )]
    Taken {
        /// The folder.
        path: PathBuf,
        /// The member that it holds.
        member: MemberId,
        /// Its cluster.
        cluster: ClusterId,
    },
    /// The member was removed from its cluster.
    #[error(
        "the data folder {} belongs to member {member}, which was removed from the cluster {cluster}; \
         run `orlop rejoin` to join it again", path.display()
    )]
    Removed {
        /// The folder.
        path: PathBuf,
        /// The member that it held.
        member: MemberId,
        /// Its cluster.
        cluster: ClusterId,
    },
    /// The member is one of several, and was opened without a transport to the others.
    #[error(
        "the data folder {} belongs to one of several members, and has no port for the others; free that port, or choose another with --peer-port", path.display()
    )]
    NoPeers {
        /// The folder.
        path: PathBuf,
    },
    /// Raft did not come up.
    #[error("the store in {} did not start: {message}", path.display())]
    Raft {
        /// The folder.
        path: PathBuf,
        /// What openraft said.
        message: String,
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

/// Whether an engine's error means that the disk is full.
pub(crate) fn is_full(error: &fjall::Error) -> bool {
    let kind = match error {
        fjall::Error::Io(e) => e.kind(),
        fjall::Error::Storage(fjall::LsmError::Io(e)) => e.kind(),
        _ => return false,
    };
    matches!(kind, ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// An engine's error while opening `path`.
pub(crate) fn engine(path: &Path, error: fjall::Error) -> OpenError {
    if is_full(&error) {
        return OpenError::NoSpace { path: path.to_owned() };
    }
    match error {
        // The other kinds are what a file causes that is cut, damaged or gone.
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

/// A claimed data folder. The claim ends with the last handle to the lock.
#[derive(Debug)]
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
    lock: File,
}

impl Directory {
    /// Creates or claims the folder.
    pub(crate) fn claim(path: &Path) -> Result<Self, OpenError> {
        orlop_durable::create_dir_all(path, 0o777).map_err(io(path))?;
        let format = path.join("format");
        // Before the lock file is made, so that nothing is left in a folder that is not ours.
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
            write_whole(path, "format", &format!("{FORMAT}{VERSION}\n")).map_err(io(&format))?;
        }
        Ok(Self { path: path.to_owned(), lock })
    }

    /// Where snapshots lie while they are received.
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

/// Whether the folder is already one of ours; an error where it is somebody else's.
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
                // What a process leaves that was killed before it had written the format.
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

/// Writes a file such that a crash leaves the old one or the new one.
pub(crate) fn write_whole(directory: &Path, name: &str, text: &str) -> std::io::Result<()> {
    orlop_durable::write(directory.join(name), text, orlop_durable::PUBLIC)
}
