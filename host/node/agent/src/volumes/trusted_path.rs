//! Opens a directory that an administrator has named, without following the symlinks of other users.
//!
//! The node mounts as root, so such a link would give a pod a directory that its user cannot reach. All calls block.

use nix::errno::Errno;
use nix::fcntl::{OFlag, open, openat};
use nix::sys::stat::Mode;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

/// The kernel's limit.
const MAX_LINKS: usize = 40;
const WRITABLE_BY_OTHERS: u32 = 0o022;
const STICKY: u32 = 0o1000;

/// A path leads through a link that another user than root may have put there. The administrator must act.
#[derive(Debug, thiserror::Error)]
#[error(
    "{link} is a symbolic link that a user other than root can change; replace it with a directory or a bind \
     mount, or name its target instead"
)]
struct UntrustedLink {
    link: PathBuf,
}

/// A directory, which stays the same if its path is replaced.
pub(super) struct Directory {
    pub(super) fd: OwnedFd,
    /// Has no symlinks.
    pub(super) path: PathBuf,
}

impl Directory {
    /// Needs no permission on the directory itself, which a file server may deny to root.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let path = resolve(path)?;
        Ok(Self { fd: open_without_links(&path)?, path })
    }
}

/// Replaces the trusted symlinks in an absolute path, and fails at any other.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    let (mut resolved, mut rest) = (PathBuf::from("/"), path.to_owned());
    let mut links = 0;
    loop {
        let mut components = rest.components();
        let Some(component) = components.next() else { return Ok(resolved) };
        if component == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(component);
        }
        rest = components.collect();

        if !fs::symlink_metadata(&resolved)?.is_symlink() {
            continue;
        }
        if !is_trusted(&resolved)? {
            return Err(io::Error::other(UntrustedLink { link: resolved }));
        }
        links += 1;
        if links > MAX_LINKS {
            return Err(Errno::ELOOP.into());
        }
        rest = fs::read_link(&resolved)?.join(rest);
        resolved.pop();
    }
}

/// Whether only root can have put a link in its place. Its owner does not tell: whoever can write to a directory can
/// rename root's links in it.
fn is_trusted(link: &Path) -> io::Result<bool> {
    // From the top, so that each is examined at a path that is known to be stable.
    let levels: Vec<_> = link.ancestors().enumerate().collect();
    for (height, path) in levels.into_iter().rev() {
        let metadata = fs::symlink_metadata(path)?;
        // A user can move root's link into a sticky directory, but not a directory that only root can write to.
        let is_sticky = height > 1 && metadata.mode() & STICKY != 0;
        let is_writable = height > 0 && metadata.mode() & WRITABLE_BY_OTHERS != 0 && !is_sticky;
        if metadata.uid() != 0 || is_writable {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Fails if a component has become a symlink since the path was resolved.
fn open_without_links(path: &Path) -> nix::Result<OwnedFd> {
    // `O_DIRECTORY` also triggers automounts.
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let root = open("/", flags, Mode::empty())?;
    path.iter().skip(1).try_fold(root, |parent, name| openat(&parent, name, flags, Mode::empty()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::{subpath, teardown};
    use std::os::unix::fs::{PermissionsExt, chown, lchown, symlink};

    #[test]
    fn only_links_that_root_controls_are_followed() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        for (name, mode) in [
            ("", 0o755),
            ("real", 0o755),
            ("real/sub", 0o755),
            ("hers", 0o755),
            ("team", 0o2775),
            ("team/admin", 0o755),
            ("scratch", 0o1777),
            ("scratch/admin", 0o755),
        ] {
            fs::create_dir_all(at(name)).unwrap();
            fs::set_permissions(at(name), fs::Permissions::from_mode(mode)).unwrap();
            symlink(at("real"), at(name).join("link")).unwrap();
        }
        for (name, target) in
            [("relative", "./team/../link/"), ("own", "real"), ("via", "own"), ("loop", "loop")]
        {
            symlink(target, at(name)).unwrap();
        }
        lchown(at("own"), Some(2001), None).unwrap();
        chown(at("hers"), Some(2001), None).unwrap();

        let open = |name: &str| Directory::open(&at(name).join("sub")).map(|it| it.path);
        for name in ["real", "link", "relative", "scratch/admin/link"] {
            assert_eq!(open(name).unwrap(), at("real/sub").canonicalize().unwrap(), "{name}");
        }
        for name in ["own", "via", "hers/link", "team/link", "team/admin/link", "scratch/link"] {
            assert!(open(name).unwrap_err().downcast::<UntrustedLink>().is_ok(), "{name}");
        }
        assert_eq!(open("loop").unwrap_err().raw_os_error(), Some(Errno::ELOOP as i32));
        Directory::open(&at("team/admin")).unwrap();
    }

    #[test]
    fn a_link_that_appears_after_the_check_is_not_followed() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join(name);
        for name in ["named/sub", "private/sub"] {
            fs::create_dir_all(at(name)).unwrap();
            fs::write(at(name).join("file"), name).unwrap();
        }
        let directory = Directory::open(&at("named/sub")).unwrap();

        fs::rename(at("named"), at("old")).unwrap();
        symlink("private", at("named")).unwrap();
        assert_eq!(open_without_links(&directory.path).err(), Some(Errno::ENOTDIR));

        subpath::bind_opened(&directory.fd, &at("pin")).unwrap();
        let content = fs::read_to_string(at("pin/file"));
        teardown::remove_tree(&at("pin")).unwrap();
        assert_eq!(content.unwrap(), "named/sub");
    }
}
