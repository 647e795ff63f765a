//! Reads a directory tree that others may be changing, and notices when they do. No symlink is ever followed.

use super::Findings;
use crate::volumes::in_use::generation;
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2, readlinkat};
use nix::libc::{PATH_MAX, S_IFMT, S_IFREG};
use nix::unistd::{Whence, lseek};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The limit for each list of paths that is held in memory.
pub(super) const MAX_LIST_BYTES: usize = 256 << 20;
/// What an item of such a list takes besides its path.
pub(super) const ITEM_BYTES: usize = 64;
/// Further holes in a file are stored as zeros.
const MAX_EXTENTS: usize = 1 << 20;
const MAX_ATTRIBUTE_BYTES: usize = 16 << 20;
pub(super) const SECOND: i64 = 1_000_000_000;

/// A file of any type. A snapshot keeps these in a temporary file.
#[derive(prost::Message)]
pub(super) struct Entry {
    /// Starts with `.`, which is the volume.
    #[prost(bytes = "vec", tag = "1")]
    pub(super) path: Vec<u8>,
    #[prost(uint32)]
    pub(super) mode: u32,
    #[prost(uint32)]
    pub(super) uid: u32,
    #[prost(uint32)]
    pub(super) gid: u32,
    #[prost(uint64)]
    pub(super) size: u64,
    /// The bytes that it takes on disk.
    #[prost(uint64)]
    pub(super) allocated: u64,
    /// In nanoseconds, like `ctime`.
    #[prost(int64)]
    pub(super) mtime: i64,
    #[prost(int64)]
    pub(super) ctime: i64,
    #[prost(uint64)]
    pub(super) dev: u64,
    #[prost(uint64)]
    pub(super) ino: u64,
    #[prost(uint64)]
    pub(super) rdev: u64,
    #[prost(bool)]
    pub(super) has_hard_links: bool,
    #[prost(bytes = "vec")]
    pub(super) symlink_target: Vec<u8>,
    #[prost(message, repeated)]
    pub(super) attributes: Vec<Attribute>,
    /// The parts that are not holes. Set by [`Tree::read`].
    #[prost(message, repeated)]
    pub(super) extents: Vec<Extent>,
    /// Where a snapshot has its contents.
    #[prost(uint64, optional)]
    pub(super) saved_at: Option<u64>,
}

#[derive(prost::Message)]
pub(super) struct Attribute {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) name: Vec<u8>,
    #[prost(bytes = "vec")]
    pub(super) value: Vec<u8>,
}

#[derive(prost::Message)]
pub(super) struct Extent {
    #[prost(uint64, tag = "1")]
    pub(super) offset: u64,
    #[prost(uint64)]
    pub(super) length: u64,
}

impl Entry {
    fn of(path: Vec<u8>, file: &File, meta: &Metadata) -> io::Result<Self> {
        Ok(Self {
            path,
            mode: meta.mode(),
            uid: meta.uid(),
            gid: meta.gid(),
            size: meta.len(),
            allocated: meta.blocks().saturating_mul(512),
            mtime: meta.mtime().saturating_mul(SECOND).saturating_add(meta.mtime_nsec()),
            ctime: ctime(meta),
            dev: meta.dev(),
            ino: meta.ino(),
            rdev: meta.rdev(),
            has_hard_links: !meta.is_dir() && meta.nlink() > 1,
            symlink_target: if meta.is_symlink() { readlinkat(file, "")?.into_vec() } else { Vec::new() },
            attributes: attributes(file)?,
            extents: Vec::new(),
            saved_at: None,
        })
    }

    pub(super) fn has_contents(&self) -> bool {
        self.mode & S_IFMT == S_IFREG && self.size > 0
    }

    pub(super) fn data_bytes(&self) -> u64 {
        self.extents.iter().map(|extent| extent.length).sum()
    }
}

fn ctime(meta: &Metadata) -> i64 {
    meta.ctime().saturating_mul(SECOND).saturating_add(meta.ctime_nsec())
}

pub(super) fn now() -> i64 {
    jiff::Timestamp::now().as_nanosecond().try_into().unwrap_or(i64::MAX)
}

/// Returns a time that separates the change times of earlier writes from those of all writes after this call.
pub(super) fn mark_instant() -> i64 {
    let instant = now();
    // File systems use a clock that lags by up to one tick of 10 ms.
    std::thread::sleep(Duration::from_millis(25));
    instant
}

fn path_of(file: &File) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

fn attributes(file: &File) -> io::Result<Vec<Attribute>> {
    let names = match xattr::list_deref(path_of(file)) {
        Err(error) if error.raw_os_error() == Some(Errno::EOPNOTSUPP as i32) => return Ok(Vec::new()),
        names => names?,
    };

    let mut attributes = Vec::new();
    let mut bytes = 0;
    // The counter means something only to this node's record.
    for name in names.filter(|name| name != generation::ATTRIBUTE) {
        let Some(value) = xattr::get_deref(path_of(file), &name)? else { continue };
        bytes += value.len();
        if bytes > MAX_ATTRIBUTE_BYTES {
            return Err(io::Error::other("the extended attributes are too large"));
        }
        attributes.push(Attribute { name: name.into_vec(), value });
    }
    Ok(attributes)
}

fn extents(file: &File, size: u64) -> io::Result<Vec<Extent>> {
    let seek = |from: u64, whence| match lseek(file, from.cast_signed(), whence) {
        Err(Errno::ENXIO) => Ok(size),
        found => found.map(|offset| size.min(offset.cast_unsigned())),
    };

    let mut extents = Vec::new();
    let mut offset = seek(0, Whence::SeekData)?;
    while offset < size {
        let end = if extents.len() < MAX_EXTENTS { seek(offset, Whence::SeekHole)? } else { size };
        // tar needs whole blocks, even if the file was shorter for a moment.
        let end = end.next_multiple_of(512).min(size);
        extents.push(Extent { offset, length: end.saturating_sub(offset) });
        offset = seek(end, Whence::SeekData)?;
    }
    Ok(extents)
}

pub(super) struct Tree {
    pub(super) path: PathBuf,
    root: File,
}

impl Tree {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let root = File::open(path).map_err(|error| at(path.as_os_str().as_bytes(), &error))?;
        Ok(Self { path: path.to_owned(), root })
    }

    /// Writes dirty pages to the disk. A write through a memory mapping sets the change time only if its page is clean.
    pub(super) fn flush(&self) -> io::Result<()> {
        Ok(nix::unistd::syncfs(&self.root)?)
    }

    /// Returns a descriptor that only identifies a file, or `None` if the path no longer leads to one.
    fn find(&self, path: &[u8]) -> io::Result<Option<(File, Metadata)>> {
        let how = OpenHow::new()
            .flags(OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC)
            .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS);
        let file = match openat2(&self.root, path, how) {
            Err(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP | Errno::EXDEV) => return Ok(None),
            file => File::from(file.map_err(|error| at(path, &error.into()))?),
        };
        let meta = file.metadata()?;
        Ok(Some((file, meta)))
    }

    /// Visits every file except sockets, each directory before its contents. Reports what has changed since `instant`.
    pub(super) fn walk(
        &self,
        instant: i64,
        mut visit: impl FnMut(Entry, &mut Findings) -> io::Result<()>,
    ) -> io::Result<Findings> {
        let mut findings = Findings::default();
        let mut pending = vec![b".".to_vec()];
        let mut pending_bytes = 1 + ITEM_BYTES;

        while let Some(path) = pending.pop() {
            pending_bytes -= path.len() + ITEM_BYTES;
            let Some((file, meta)) = self.find(&path)? else {
                findings.changed.add(&path);
                continue;
            };
            if meta.file_type().is_socket() {
                continue;
            }

            for child in
                meta.is_dir().then(|| fs::read_dir(path_of(&file))).transpose()?.into_iter().flatten()
            {
                let child = [path.as_slice(), b"/", child?.file_name().as_bytes()].concat();
                if child.len() >= PATH_MAX as usize {
                    findings.too_long.add(&child);
                    continue;
                }
                pending_bytes += child.len() + ITEM_BYTES;
                if pending_bytes > MAX_LIST_BYTES {
                    return Err(at(&path, &io::Error::other("the directory has too many entries")));
                }
                pending.push(child);
            }

            let entry = Entry::of(path.clone(), &file, &meta).map_err(|error| at(&path, &error))?;
            // A time in the future was set by a wrong clock.
            if (instant..=now()).contains(&entry.ctime) || ctime(&file.metadata()?) != entry.ctime {
                findings.changed.add(&path);
            }
            visit(entry, &mut findings)?;
        }
        Ok(findings)
    }

    /// Calls `copy` with a regular file, unless it is gone. Reports it if it then differs from what the walk saw.
    pub(super) fn read(
        &self,
        entry: &mut Entry,
        findings: &mut Findings,
        copy: impl FnOnce(&mut Entry, &File) -> io::Result<()>,
    ) -> io::Result<()> {
        let Some((found, meta)) = self.find(&entry.path)?.filter(|(_, meta)| meta.is_file()) else {
            findings.changed.add(&entry.path);
            return Ok(());
        };
        let expected = (entry.ino, entry.ctime, entry.size);

        let copied = File::open(path_of(&found)).and_then(|file| {
            entry.size = meta.len();
            entry.extents = extents(&file, entry.size)?;
            copy(entry, &file)?;
            file.metadata()
        });
        let after = copied.map_err(|error| at(&entry.path, &error))?;
        if (after.ino(), ctime(&after), after.len()) != expected {
            findings.changed.add(&entry.path);
        }
        Ok(())
    }
}

fn at(path: &[u8], error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{error} (at {})", super::shortened(&String::from_utf8_lossy(path))))
}
