//! Unpacks one layer into a directory that overlayfs can use as a lower directory.
//!
//! The archive is untrusted. The kernel resolves every path with the layer's directory as the root (`openat2` with
//! `RESOLVE_IN_ROOT`), the last component is never followed, a `..` that leaves the layer is rejected, and existing
//! files are replaced rather than written through.
//!
//! Whiteouts are converted to overlayfs's form: a 0:0 character device hides a name, and the attribute
//! `trusted.overlay.opaque` hides a whole lower directory. Other `trusted.*` attributes are dropped because overlayfs
//! would interpret them.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use nix::fcntl::{AtFlags, OFlag, OpenHow, ResolveFlag, openat, openat2, readlinkat};
use nix::sys::stat::{
    FchmodatFlags, FileStat, Mode, SFlag, UtimensatFlags, fchmod, fchmodat, fstatat, makedev, mkdirat,
    mknodat, utimensat,
};
use nix::sys::time::TimeSpec;
use nix::unistd::{Gid, Uid, UnlinkatFlags, fchown, fchownat, linkat, symlinkat, unlinkat};
use sha2::{Digest, Sha256};
use tar::EntryType;
use xattr::FileExt;

use super::space::SpaceLimit;
use super::tar_reader::{Entry, TarReader};
use crate::error::RuntimeError;

pub(super) const OPAQUE: &str = "trusted.overlay.opaque";
/// Marks a directory that has contents in the layer but no entry of its own.
pub(super) const UNLISTED: &str = "trusted.orlop.unlisted";
/// As many links as the kernel follows in one path.
const MAX_LINKS: usize = 40;
/// 512 MiB, as with containerd. `zstd --long` exceeds the library's default.
const MAX_ZSTD_WINDOW_LOG: u32 = 29;
/// Memory for directory times that are not set yet. Beyond it they are set early, and may change again.
const MAX_PENDING_TIMES_BYTES: usize = 16 << 20;

/// Unpacks a tar stream (plain, gzip or zstd) into the empty directory `target`, and returns the digest of the
/// uncompressed stream.
///
/// # Errors
/// `InvalidImage` if the archive is corrupt or malicious, or `Io` if the disk fails.
pub fn unpack(layer: impl Read, target: &Path) -> Result<String, RuntimeError> {
    unpack_within(layer, target, &SpaceLimit::default())
}

/// Like [`unpack`], but fails with `NoSpace` at the limit.
pub(super) fn unpack_within(
    layer: impl Read,
    target: &Path,
    limit: &SpaceLimit,
) -> Result<String, RuntimeError> {
    let mut hashing = Hashing { inner: decompress(layer)?, hash: Sha256::new() };
    let root =
        nix::fcntl::open(target, OFlag::O_DIRECTORY | OFlag::O_CLOEXEC | OFlag::O_RDONLY, Mode::empty())
            .map_err(|e| RuntimeError::io(format!("open {}", target.display()), e))?;
    let mut unpacker = Unpacker { root, parent: None, times: Vec::new(), times_bytes: 0 };
    let mut reader = TarReader::new(&mut hashing);
    while let Some(entry) = reader.next_entry().map_err(unreadable)? {
        limit.check()?;
        unpacker.entry(&entry, &mut reader, limit)?;
    }
    unpacker.finish();
    // Bytes after the end of the archive are part of the digest too.
    io::copy(&mut hashing, &mut io::sink()).map_err(unreadable)?;
    Ok(format!("sha256:{}", hex::encode(hashing.hash.finalize())))
}

/// Detects gzip or zstd from the first bytes and decompresses the stream.
///
/// # Errors
/// `InvalidImage` if those bytes cannot be read.
pub fn decompress<'a>(stream: impl Read + 'a) -> Result<Box<dyn Read + 'a>, RuntimeError> {
    let mut stream = BufReader::with_capacity(64 * 1024, stream);
    let mut magic = [0u8; 4];
    let mut got = 0;
    while got < magic.len() {
        match stream.read(&mut magic[got..]).map_err(unreadable)? {
            0 => break,
            count => got += count,
        }
    }
    let whole = io::Cursor::new(magic[..got].to_vec()).chain(stream);
    Ok(match magic {
        [0x1f, 0x8b, ..] => Box::new(flate2::read::MultiGzDecoder::new(whole)),
        // The second is a skippable frame.
        [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18] => {
            let mut decoder = zstd::stream::read::Decoder::new(whole).map_err(unreadable)?;
            decoder.window_log_max(MAX_ZSTD_WINDOW_LOG).map_err(unreadable)?;
            Box::new(decoder)
        }
        _ => Box::new(whole),
    })
}

fn unreadable(error: io::Error) -> RuntimeError {
    RuntimeError::InvalidImage(format!("cannot read the layer: {error}"))
}

fn rejected(path: &Path, why: &str) -> RuntimeError {
    RuntimeError::InvalidImage(format!("layer entry \"{}\" refused: {why}", path.display()))
}

struct Hashing<R> {
    inner: R,
    hash: Sha256,
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.hash.update(&buffer[..count]);
        Ok(count)
    }
}

struct Unpacker {
    root: OwnedFd,
    /// Caches the directory of the previous entry, because archives group their entries by directory.
    parent: Option<(OsString, OwnedFd)>,
    /// Directory times are set last, because adding an entry changes them.
    times: Vec<(OsString, TimeSpec)>,
    times_bytes: usize,
}

/// The components of an entry's path, relative and without `.` and `..`; `None` if it leaves the layer.
fn components(path: &[u8]) -> Option<Vec<&OsStr>> {
    let mut parts = Vec::new();
    for part in path.split(|b| *b == b'/') {
        match part {
            b"" | b"." => {}
            b".." => drop(parts.pop()?),
            _ if part.contains(&0) => return None,
            _ => parts.push(OsStr::from_bytes(part)),
        }
    }
    Some(parts)
}

fn join(parts: &[&OsStr]) -> OsString {
    let mut joined = OsString::new();
    for part in parts {
        if !joined.is_empty() {
            joined.push("/");
        }
        joined.push(part);
    }
    joined
}

impl Unpacker {
    fn beneath(&self, path: &OsStr, flags: OFlag) -> nix::Result<OwnedFd> {
        let how = OpenHow::new()
            .flags(flags | OFlag::O_CLOEXEC)
            .resolve(ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS);
        let path = if path.is_empty() { OsStr::new(".") } else { path };
        // EAGAIN means a concurrent rename. We rename nothing ourselves, so retrying is enough.
        match openat2(&self.root, path, how) {
            Err(nix::Error::EAGAIN) => openat2(&self.root, path, how),
            other => other,
        }
    }

    /// Opens an entry's parent directory, creating any missing components.
    fn directory(&mut self, parts: &[&OsStr], shown: &Path) -> Result<&OwnedFd, RuntimeError> {
        let path = join(parts);
        if self.parent.as_ref().is_none_or(|(last, _)| *last != path) {
            let flags = OFlag::O_DIRECTORY | OFlag::O_RDONLY;
            let opened = match self.beneath(&path, flags) {
                Err(nix::Error::ENOENT) => self.create_parents(parts),
                other => other,
            };
            let opened = opened.map_err(|e| not_a_directory(shown, e))?;
            self.parent = Some((path, opened));
        }
        match &self.parent {
            Some((_, fd)) => Ok(fd),
            None => Ok(&self.root),
        }
    }

    /// Creates the missing directories of a path. Where a link dangles, its target is created, inside the layer.
    fn create_parents(&self, parts: &[&OsStr]) -> nix::Result<OwnedFd> {
        let flags = OFlag::O_DIRECTORY | OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        let mut pending: Vec<OsString> = parts.iter().rev().map(OsString::from).collect();
        let (mut resolved, mut links) = (PathBuf::new(), 0);
        let mut directory = self.beneath(resolved.as_os_str(), flags)?;
        while let Some(name) = pending.pop() {
            if name == ".." {
                resolved.pop();
            } else if let Ok(target) = readlinkat(&directory, name.as_os_str()) {
                links += 1;
                if links > MAX_LINKS {
                    return Err(nix::Error::ELOOP);
                }
                if target.as_bytes().starts_with(b"/") {
                    resolved.clear();
                }
                let parts = Path::new(&target).iter().filter(|part| *part != "/" && *part != ".");
                pending.extend(parts.rev().map(OsString::from));
            } else {
                let mode = Mode::from_bits_truncate(0o755);
                match mkdirat(&directory, name.as_os_str(), mode) {
                    Err(nix::Error::EEXIST) => {}
                    result => {
                        result?;
                        let created = File::from(openat(&directory, name.as_os_str(), flags, Mode::empty())?);
                        fchmod(&created, mode)?;
                        set_xattr(&created, UNLISTED.as_bytes(), b"y")?;
                    }
                }
                resolved.push(name);
            }
            directory = self.beneath(resolved.as_os_str(), flags)?;
        }
        Ok(directory)
    }

    fn entry(
        &mut self,
        entry: &Entry,
        contents: &mut impl Read,
        limit: &SpaceLimit,
    ) -> Result<(), RuntimeError> {
        let Entry { kind, mtime, device: (major, minor), .. } = *entry;
        let mode = Mode::from_bits_truncate(entry.mode);
        let (uid, gid) = (Uid::from_raw(entry.uid), Gid::from_raw(entry.gid));
        let shown = Path::new(OsStr::from_bytes(&entry.path)).to_path_buf();
        let parts = components(&entry.path).ok_or_else(|| rejected(&shown, "its path leaves the layer"))?;
        let Some((name, parents)) = parts.split_last() else {
            // The layer's root itself.
            fchown(&self.root, Some(uid), Some(gid)).map_err(|e| io_at(&shown, e))?;
            fchmod(&self.root, mode).map_err(|e| io_at(&shown, e))?;
            return Ok(());
        };
        if let Some(hidden) = name.as_bytes().strip_prefix(b".wh.") {
            return self.whiteout(parents, OsStr::from_bytes(hidden), &shown);
        }
        let target = match kind {
            EntryType::Link => {
                let parts = components(&entry.link)
                    .ok_or_else(|| rejected(&shown, "its link target is outside the layer"))?;
                let (last, directories) =
                    parts.split_last().ok_or_else(|| rejected(&shown, "it links to the root"))?;
                let directory = self.beneath(&join(directories), OFlag::O_PATH | OFlag::O_DIRECTORY);
                let directory = directory
                    .map_err(|_| rejected(&shown, "the directory of its link target does not exist"))?;
                Some((directory, (*last).to_owned()))
            }
            _ => None,
        };
        if kind != EntryType::Regular {
            // A directory may be replaced by a link, which would make the cached parent stale.
            self.parent = None;
        }
        let directory = self.directory(parents, &shown)?;
        let was = remove_existing(directory, name, kind == EntryType::Directory, &shown)?;
        let fail = |e: nix::Error| io_at(&shown, e);
        match kind {
            EntryType::Regular => {
                let flags =
                    OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
                let fd = openat(directory, *name, flags, Mode::from_bits_truncate(0o600)).map_err(fail)?;
                let mut file = File::from(fd);
                limit.copy(contents, &mut file, |e| match e.raw_os_error() {
                    Some(_) => RuntimeError::io(format!("write {}", shown.display()), e),
                    None => unreadable(e),
                })?;
                fchown(&file, Some(uid), Some(gid)).map_err(fail)?;
                fchmod(&file, mode).map_err(fail)?;
                set_xattrs(&file, entry).map_err(fail)?;
                set_time(directory, name, mtime);
            }
            EntryType::Directory => {
                if was != Existing::Directory {
                    mkdirat(directory, *name, Mode::from_bits_truncate(0o700)).map_err(fail)?;
                }
                let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
                let made = File::from(openat(directory, *name, flags, Mode::empty()).map_err(fail)?);
                fchown(&made, Some(uid), Some(gid)).map_err(fail)?;
                fchmod(&made, mode).map_err(fail)?;
                set_xattrs(&made, entry).map_err(fail)?;
                if was == Existing::Directory {
                    // Fails if an earlier entry listed it too.
                    let _ = made.remove_xattr(UNLISTED);
                }
                if was == Existing::Whiteout {
                    made.set_xattr(OPAQUE, b"y")
                        .map_err(|e| RuntimeError::io(format!("mark {} opaque", shown.display()), e))?;
                }
                let path = join(&parts);
                self.times_bytes += path.capacity() + size_of::<(OsString, TimeSpec)>();
                self.times.push((path, mtime));
                if self.times_bytes > MAX_PENDING_TIMES_BYTES {
                    self.finish();
                }
            }
            EntryType::Symlink => {
                if entry.link.is_empty() {
                    return Err(rejected(&shown, "its link target is empty"));
                }
                symlinkat(OsStr::from_bytes(&entry.link), directory, *name).map_err(fail)?;
                fchownat(directory, *name, Some(uid), Some(gid), AtFlags::AT_SYMLINK_NOFOLLOW)
                    .map_err(fail)?;
                set_time(directory, name, mtime);
            }
            EntryType::Link => {
                if let Some((from, last)) = target {
                    linkat(&from, last.as_os_str(), directory, *name, AtFlags::empty()).map_err(
                        |e| match e {
                            nix::Error::ENOENT => rejected(&shown, "its link target does not exist"),
                            nix::Error::EPERM => rejected(&shown, "it links to a directory"),
                            other => io_at(&shown, other),
                        },
                    )?;
                }
            }
            EntryType::Char | EntryType::Block | EntryType::Fifo => {
                let (sort, device) = match kind {
                    EntryType::Fifo => (SFlag::S_IFIFO, 0),
                    EntryType::Char => (SFlag::S_IFCHR, makedev(major, minor)),
                    _ => (SFlag::S_IFBLK, makedev(major, minor)),
                };
                mknodat(directory, *name, sort, mode, device).map_err(fail)?;
                fchownat(directory, *name, Some(uid), Some(gid), AtFlags::AT_SYMLINK_NOFOLLOW)
                    .map_err(fail)?;
                fchmodat(directory, *name, mode, FchmodatFlags::FollowSymlink).map_err(fail)?;
                set_time(directory, name, mtime);
            }
            _ => return Err(rejected(&shown, "entries of its type are not supported")),
        }
        Ok(())
    }

    fn whiteout(&mut self, parents: &[&OsStr], hidden: &OsStr, shown: &Path) -> Result<(), RuntimeError> {
        let directory = self.directory(parents, shown)?;
        if hidden.as_bytes() == b".wh..opq" {
            let made = directory
                .try_clone()
                .map(File::from)
                .map_err(|e| RuntimeError::io("duplicate a file descriptor", e))?;
            return made
                .set_xattr(OPAQUE, b"y")
                .map_err(|e| RuntimeError::io(format!("mark {} opaque", shown.display()), e));
        }
        if hidden.as_bytes().starts_with(b".wh.") {
            // These are aufs metadata files.
            return Ok(());
        }
        if hidden.is_empty() || hidden == "." || hidden == ".." {
            return Err(rejected(shown, "it is a whiteout for an invalid name"));
        }
        // A whiteout hides only lower layers, so an entry from this layer is kept.
        if fstatat(directory, hidden, AtFlags::AT_SYMLINK_NOFOLLOW).is_ok() {
            return Ok(());
        }
        mknodat(directory, hidden, SFlag::S_IFCHR, Mode::empty(), 0).map_err(|e| io_at(shown, e))
    }

    fn finish(&mut self) {
        self.times_bytes = 0;
        for (path, mtime) in std::mem::take(&mut self.times).into_iter().rev() {
            // Best effort: the directory may have been replaced since.
            if let Ok(fd) = self.beneath(&path, OFlag::O_DIRECTORY | OFlag::O_RDONLY) {
                let _ = nix::sys::stat::futimens(&fd, &mtime, &mtime);
            }
        }
    }
}

#[derive(PartialEq, Eq)]
enum Existing {
    Nothing,
    Directory,
    Whiteout,
}

/// Removes any existing file at the path of a new entry. A directory is kept if the new entry is also one.
fn remove_existing(
    directory: &OwnedFd,
    name: &OsStr,
    is_directory: bool,
    shown: &Path,
) -> Result<Existing, RuntimeError> {
    let stat = match fstatat(directory, name, AtFlags::AT_SYMLINK_NOFOLLOW) {
        Err(nix::Error::ENOENT) => return Ok(Existing::Nothing),
        other => other.map_err(|e| io_at(shown, e))?,
    };
    if is_kind(&stat, SFlag::S_IFDIR) {
        if is_directory {
            return Ok(Existing::Directory);
        }
        crate::tree::remove_at(directory.as_fd(), name).map_err(|e| io_at(shown, e))?;
        return Ok(Existing::Nothing);
    }
    unlinkat(directory, name, UnlinkatFlags::NoRemoveDir).map_err(|e| io_at(shown, e))?;
    let whiteout = is_kind(&stat, SFlag::S_IFCHR) && stat.st_rdev == 0;
    Ok(if whiteout { Existing::Whiteout } else { Existing::Nothing })
}

fn is_kind(stat: &FileStat, kind: SFlag) -> bool {
    stat.st_mode & SFlag::S_IFMT.bits() == kind.bits()
}

fn set_xattrs(file: &File, entry: &Entry) -> nix::Result<()> {
    let mut allowed = entry.xattrs.iter().filter(|(name, _)| !name.starts_with(b"trusted."));
    allowed.try_for_each(|(name, value)| set_xattr(file, name, value))
}

/// An attribute that the file system or a security module rejects is left out. A full or failing disk is an error.
fn set_xattr(file: &File, name: &[u8], value: &[u8]) -> nix::Result<()> {
    match file.set_xattr(OsStr::from_bytes(name), value).map_err(|e| e.raw_os_error()) {
        Err(Some(code @ (libc::ENOSPC | libc::EDQUOT | libc::EIO))) => Err(nix::Error::from_raw(code)),
        _ => Ok(()),
    }
}

fn set_time(directory: &OwnedFd, name: &OsStr, mtime: TimeSpec) {
    let _ = utimensat(directory, name, &mtime, &mtime, UtimensatFlags::NoFollowSymlink);
}

fn io_at(path: &Path, error: nix::Error) -> RuntimeError {
    RuntimeError::io(format!("unpack {}", path.display()), error)
}

fn not_a_directory(path: &Path, error: nix::Error) -> RuntimeError {
    match error {
        nix::Error::ENOTDIR => rejected(path, "a component of its path is not a directory"),
        nix::Error::ELOOP => rejected(path, "its path has too many levels of symbolic links"),
        other => io_at(path, other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_name_is_refused_without_reading_it() {
        for kind in [EntryType::GNULongName, EntryType::GNULongLink, EntryType::XHeader] {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(kind);
            header.set_size(1 << 40);
            header.set_cksum();
            let layer = header.as_bytes().as_slice().chain(io::repeat(b'a').take(2 << 20));
            let error = unpack(layer, tempfile::tempdir().unwrap().path()).unwrap_err();
            assert!(error.to_string().contains("headers exceed"), "{error}");
        }
    }
}
