//! Appends entries to a locked file, and drops the oldest to stay within a size. All calls block.

use super::{Entry, EntryKind, FORMAT, FileError, Header, KIND, compress, scan};
use orlop_durable::{PRIVATE, StagedFile};
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// An encoded entry.
pub(crate) struct Frame {
    bytes: Vec<u8>,
    kind: EntryKind,
}

impl Frame {
    pub(crate) fn encode(entry: &Entry) -> io::Result<Self> {
        Ok(Self { bytes: compress(entry)?, kind: entry.kind })
    }

    fn size(&self) -> u64 {
        self.bytes.len() as u64
    }
}

/// A checkpoint can take a quarter of the size limit and any other frame an eighth. The next checkpoint is due after changes
/// of a fifth, and comes at most two frames later. The newest three quarters of a full file therefore contain one.
pub(crate) struct Writer {
    path: PathBuf,
    file: File,
    header: Vec<u8>,
    max_bytes: u64,
    /// The end of the last complete frame.
    length: u64,
    /// The offsets of the checkpoints.
    checkpoints: Vec<u64>,
    unwritten: Vec<Frame>,
    /// The size of the changes since the last checkpoint, or `None` after a gap.
    changed_bytes: Option<u64>,
}

impl Writer {
    /// Creates or continues the file of a cluster. A file that is refused is not changed.
    pub(crate) fn open(path: &Path, cluster: &str, max_bytes: u64) -> Result<Self, FileError> {
        if fs::metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
            return Err(FileError::Foreign);
        }
        let file =
            File::options().read(true).write(true).create(true).truncate(false).mode(PRIVATE).open(path)?;
        match file.try_lock() {
            // Another writer may have replaced the file since it was opened.
            Ok(()) if is_at(&file, path) => {}
            Ok(()) | Err(TryLockError::WouldBlock) => return Err(FileError::Locked),
            Err(TryLockError::Error(error)) => return Err(error.into()),
        }

        let size = file.metadata()?.len();
        let mut this = Self {
            path: path.canonicalize()?,
            file,
            header: compress(&Header { kind: KIND.to_owned(), format: FORMAT, cluster: cluster.to_owned() })?,
            max_bytes,
            length: size,
            checkpoints: Vec::new(),
            unwritten: Vec::new(),
            changed_bytes: None,
        };
        match size {
            0 => this.rewrite_from(0)?,
            _ => this.resume(cluster)?,
        }
        Ok(this)
    }

    fn resume(&mut self, cluster: &str) -> Result<(), FileError> {
        let mut bytes = Vec::new();
        (&self.file).take(self.max_bytes).read_to_end(&mut bytes)?;
        let (header, offset) = Header::decode(&bytes)?;
        if header.cluster != cluster {
            return Err(FileError::OtherCluster);
        }
        // A forgotten flag must not delete history.
        if self.length > self.max_bytes {
            return Err(FileError::LimitTooSmall(self.length));
        }

        let scanned = scan(&bytes, offset, |offset, entry| {
            if entry.kind != EntryKind::Changes {
                self.checkpoints.push(offset as u64);
            }
        })?;
        self.length = scanned.length as u64;
        self.file.set_len(self.length)?;
        Ok(self.file.set_permissions(Permissions::from_mode(PRIVATE))?)
    }

    pub(crate) const fn size(&self) -> u64 {
        self.length
    }

    /// Returns the kind of checkpoint that must come next, if any.
    pub(crate) fn due_checkpoint(&self) -> Option<EntryKind> {
        match self.changed_bytes {
            None => Some(EntryKind::Start),
            Some(bytes) => (bytes >= self.max_bytes / 5).then_some(EntryKind::Checkpoint),
        }
    }

    /// Queues a frame for [`Self::flush`]. If it or the backlog is too large, it is dropped, which begins a gap.
    pub(crate) fn enqueue(&mut self, frame: Frame) -> Result<(), FileError> {
        if frame.kind != EntryKind::Changes && frame.size() > self.max_bytes / 4 {
            return Err(FileError::LimitTooSmall(4 * frame.size()));
        }

        self.changed_bytes = match frame.kind {
            _ if self.is_backlogged() => None,
            EntryKind::Start => Some(0),
            EntryKind::Checkpoint => self.changed_bytes.and(Some(0)),
            EntryKind::Changes if frame.size() > self.max_bytes / 8 => {
                tracing::warn!("a burst of changes is too large for --max-size; the history has a gap");
                None
            }
            EntryKind::Changes => self.changed_bytes.map(|bytes| bytes + frame.size()),
        };
        if self.changed_bytes.is_some() {
            self.unwritten.push(frame);
        }
        Ok(())
    }

    pub(crate) fn is_backlogged(&self) -> bool {
        self.unwritten.iter().map(Frame::size).sum::<u64>() > self.max_bytes / 4
    }

    /// Writes and syncs the queued frames. Those that fail stay queued.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        while let Some(size) = self.unwritten.first().map(Frame::size) {
            if self.length + size > self.max_bytes {
                let kept = (self.max_bytes / 4 * 3).saturating_sub(self.header.len() as u64);
                let first = self.checkpoints.iter().copied().find(|offset| self.length - offset <= kept);
                self.rewrite_from(first.unwrap_or(self.length))?;
                tracing::info!("the file reached its size limit; dropped the oldest history");
            }

            // A retry overwrites a partial frame with the same bytes.
            self.file.write_all_at(&self.unwritten[0].bytes, self.length)?;
            self.file.sync_data()?;
            if self.unwritten.remove(0).kind != EntryKind::Changes {
                self.checkpoints.push(self.length);
            }
            self.length += size;
        }
        Ok(())
    }

    /// Fails if the path no longer names the locked file, which may then be unreachable.
    pub(crate) fn check_path(&self) -> io::Result<()> {
        match is_at(&self.file, &self.path) {
            true => Ok(()),
            false => Err(io::Error::other("it was moved, replaced or deleted")),
        }
    }

    /// Atomically replaces the file by its header and the frames from `offset` on.
    fn rewrite_from(&mut self, offset: u64) -> io::Result<()> {
        let mut staged = StagedFile::create(&self.path, PRIVATE)?;
        let file = staged.file().try_clone()?;
        file.lock()?;
        staged.write_all(&self.header)?;
        self.file.seek(SeekFrom::Start(offset))?;
        io::copy(&mut (&self.file).take(self.length - offset), &mut staged)?;
        staged.commit()?;

        let start = self.header.len() as u64;
        self.file = file;
        self.length = self.length - offset + start;
        self.checkpoints =
            self.checkpoints.iter().filter_map(|at| Some(at.checked_sub(offset)? + start)).collect();
        Ok(())
    }
}

fn is_at(file: &File, path: &Path) -> bool {
    match (file.metadata(), fs::metadata(path)) {
        (Ok(open), Ok(named)) => open.dev() == named.dev() && open.ino() == named.ino(),
        _ => false,
    }
}
