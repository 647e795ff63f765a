//! `subPath`: a directory or file within a volume, pinned so that it cannot be redirected.
//!
//! The path is resolved with `openat2(RESOLVE_BENEATH)`, which follows symlinks but never out of the volume. The result
//! is bind-mounted by its file descriptor, and the runtime receives that mount, so swapping a symlink afterwards has no
//! effect.

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open, openat2};
use nix::mount::{MsFlags, mount};
use nix::sys::stat::{Mode, SFlag, fchmod, fstat, mkdirat};
use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Component, Path, PathBuf};

fn beneath(dir: impl AsFd, path: &Path, flags: OFlag) -> nix::Result<OwnedFd> {
    let how = OpenHow::new()
        .flags(flags | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_MAGICLINKS);
    openat2(dir, path, how)
}

fn open_volume(volume: &Path) -> nix::Result<OwnedFd> {
    open(volume, OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())
}

/// Opens `path` within `root` for reading, without blocking on a FIFO.
pub(crate) fn open_beneath(root: &Path, path: &Path) -> io::Result<fs::File> {
    Ok(beneath(open_volume(root)?, path, OFlag::O_RDONLY | OFlag::O_NONBLOCK)?.into())
}

/// Opens `sub` within `volume` as a path. An empty `sub` is the volume itself.
pub(super) fn open_existing(volume: &Path, sub: &Path) -> io::Result<fs::File> {
    let sub = without_absolute_links(volume, &Path::new(".").join(sub))?;
    Ok(beneath(open_volume(volume)?, &sub, OFlag::O_PATH)?.into())
}

/// Opens `sub` within `volume`. Missing directories are created with the volume's mode, and with its group if it has
/// the setgid bit.
fn open_within(volume: &Path, sub: &Path) -> io::Result<OwnedFd> {
    let root = open_volume(volume)?;
    match beneath(&root, sub, OFlag::O_PATH) {
        Err(Errno::ENOENT) => {}
        other => return Ok(other?),
    }
    let mode = Mode::from_bits_truncate(fstat(&root)?.st_mode);
    make_within(root, sub, mode)
}

/// Replaces the absolute symlinks in `sub` that stay inside the volume, which `RESOLVE_BENEATH` would reject. The result
/// is only a name: it is opened like any other.
fn without_absolute_links(volume: &Path, sub: &Path) -> io::Result<PathBuf> {
    if beneath(open_volume(volume)?, sub, OFlag::O_PATH).err() != Some(Errno::EXDEV) {
        return Ok(sub.to_owned());
    }

    let resolved = crate::fstab::resolve(&volume.join(sub));
    let inside = resolved.strip_prefix(volume.canonicalize()?).map_err(|_| Errno::EXDEV)?;
    Ok(Path::new(".").join(inside))
}

/// Opens the directory `sub`, creating its missing components.
fn make_within(root: OwnedFd, sub: &Path, mode: Mode) -> io::Result<OwnedFd> {
    let mut at = root;
    for component in sub.components().filter(|component| *component != Component::CurDir) {
        let Component::Normal(name) = component else {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "subPath must not contain '..'"));
        };
        let name = Path::new(name);
        at = match beneath(&at, name, OFlag::O_PATH) {
            Err(Errno::ENOENT) => {
                let made = match mkdirat(&at, name, mode) {
                    Ok(()) => true,
                    Err(Errno::EEXIST) => false,
                    Err(e) => return Err(e.into()),
                };
                // A symlink in its place would be an attack, so it is not followed.
                let directory = beneath(&at, name, OFlag::O_RDONLY | OFlag::O_NOFOLLOW | OFlag::O_DIRECTORY)?;
                if made {
                    // Restore the bits that the umask removed.
                    fchmod(&directory, mode)?;
                }
                directory
            }
            other => other?,
        };
    }
    Ok(at)
}

/// Mounts `sub` of `volume` at `target`. Idempotent: a target that is a mount already is kept.
pub(crate) fn bind(volume: &Path, sub: &Path, target: &Path) -> io::Result<()> {
    if super::teardown::is_mount(target)? {
        return Ok(());
    }
    bind_opened(&open_within(volume, &without_absolute_links(volume, sub)?)?, target)
}

/// Returns a path that leads to an open file, wherever that is now.
pub(super) fn path_of(file: &OwnedFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Mounts `source` and its submounts at `target`.
pub(super) fn bind_opened(source: &OwnedFd, target: &Path) -> io::Result<()> {
    let kind = SFlag::from_bits_truncate(fstat(source)?.st_mode) & SFlag::S_IFMT;
    if let Some(parent) = target.parent() {
        fs::create_dir_all(parent)?;
    }
    if kind == SFlag::S_IFDIR {
        fs::create_dir_all(target)?;
    } else if !target.exists() {
        fs::File::create(target)?;
    }
    mount(Some(&path_of(source)), target, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)?;
    Ok(())
}

/// Creates the directory or empty file `point` within `volume` as a mount point. An existing one is kept.
pub(crate) fn make_mountpoint(volume: &Path, point: &Path, is_dir: bool) -> io::Result<()> {
    let root = open_volume(volume)?;
    match beneath(&root, point, OFlag::O_PATH) {
        Err(Errno::ENOENT) => {}
        other => return Ok(other.map(drop)?),
    }

    // With `fsGroup`, all directories of a volume have the setgid bit.
    let setgid = Mode::from_bits_truncate(fstat(&root)?.st_mode) & Mode::S_ISGID;
    let mode = Mode::from_bits_truncate(0o755) | setgid;
    if is_dir {
        return make_within(root, point, mode).map(drop);
    }
    let directory = match point.parent().filter(|p| !p.as_os_str().is_empty()) {
        Some(parent) => make_within(root, parent, mode)?,
        None => root,
    };
    let name = point.file_name().map(Path::new).ok_or(io::ErrorKind::InvalidInput)?;
    let how = OpenHow::new()
        .flags(OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_WRONLY | OFlag::O_CLOEXEC)
        .mode(Mode::from_bits_truncate(0o644))
        .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS);
    openat2(&directory, name, how)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};

    #[test]
    fn never_leaves_the_volume() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("v");
        fs::create_dir_all(volume.join("in")).unwrap();
        fs::create_dir_all(dir.path().join("out")).unwrap();
        symlink("in", volume.join("good")).unwrap();
        symlink("../out", volume.join("bad")).unwrap();
        symlink("/etc", volume.join("absolute")).unwrap();
        let opens = |sub: &str| open_within(&volume, Path::new(sub)).is_ok();
        assert!(opens("in") && opens("good"));
        assert!(opens("./created/") && volume.join("created").is_dir());
        for sub in ["bad", "absolute", "../out", "in/../../out", "bad/new", "new/../../out"] {
            assert!(!opens(sub), "{sub}");
            assert!(make_mountpoint(&volume, &Path::new(sub).join("x"), false).is_err(), "{sub}");
        }
        assert!(fs::read_dir(dir.path().join("out")).unwrap().next().is_none());
    }

    #[test]
    fn new_directories_inherit_from_their_volume() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path();
        chown(volume, None, Some(1234)).unwrap();
        fs::set_permissions(volume, fs::Permissions::from_mode(0o2777)).unwrap();
        open_within(volume, Path::new("a/b")).unwrap();
        for path in ["a", "a/b"] {
            let meta = fs::metadata(volume.join(path)).unwrap();
            assert_eq!((meta.gid(), meta.mode() & 0o7777), (1234, 0o2777), "{path}");
        }
    }

    #[test]
    fn an_absolute_symlink_is_followed_only_inside_the_volume() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("volume");
        fs::create_dir_all(volume.join("v2")).unwrap();
        std::os::unix::fs::symlink(volume.join("v2"), volume.join("current")).unwrap();
        std::os::unix::fs::symlink(dir.path(), volume.join("outside")).unwrap();

        let resolve = |sub| without_absolute_links(&volume, Path::new(sub)).ok();
        assert_eq!(resolve("current"), Some("./v2".into()));
        assert_eq!(resolve("current/new"), Some("./v2/new".into()));
        assert_eq!(resolve("outside"), None);
        assert_eq!(resolve("outside/new"), None);
    }

    #[test]
    fn mountpoints() {
        let dir = tempfile::tempdir().unwrap();
        let make = |path: &str, is_dir| make_mountpoint(dir.path(), Path::new(path), is_dir).unwrap();
        make("a/b", true);
        make("a/c/file", false);
        make("file", false);
        fs::write(dir.path().join("file"), "x").unwrap();
        make("file", true);
        assert!(dir.path().join("a/b").is_dir() && dir.path().join("a/c/file").is_file());
        assert_eq!(fs::read_to_string(dir.path().join("file")).unwrap(), "x", "existing files are kept");
    }

    #[test]
    fn binds_and_unmounts() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("v");
        fs::create_dir_all(volume.join("in")).unwrap();
        fs::write(volume.join("in/f"), "x").unwrap();
        let pod = dir.path().join("pod");
        let target = pod.join("volume-subpaths/v/c/0");
        bind(&volume, Path::new("in"), &target).unwrap();
        bind(&volume, Path::new("in"), &target).unwrap();
        assert_eq!(fs::read_to_string(target.join("f")).unwrap(), "x");
        super::super::teardown::remove_tree(&pod).unwrap();
        assert!(!pod.exists());
        assert_eq!(fs::read_to_string(volume.join("in/f")).unwrap(), "x", "the volume is untouched");
    }

    #[test]
    fn a_mount_point_inherits_the_setgid_bit() {
        use std::os::unix::fs::PermissionsExt;

        let volume = tempfile::tempdir().unwrap();
        fs::set_permissions(&volume, fs::Permissions::from_mode(0o2777)).unwrap();
        make_mountpoint(volume.path(), Path::new("a/b"), true).unwrap();

        let mode = fs::metadata(volume.path().join("a")).unwrap().permissions().mode();
        assert_eq!(mode & 0o7777, 0o2755);
    }
}
