//! ext4 and XFS limit projects: sets of files that inherit an ID from their directory.
//!
//! The ID is derived from the directory's inode number. The owner of a directory can change its project, so an ID that
//! does not match is never used: it could be that of someone else's directory.
#![expect(unsafe_code, reason = "no library wraps these system calls")]

use nix::errno::Errno;
use nix::libc;
use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;

const PRJQUOTA: libc::c_int = 2;
const FS_XFLAG_PROJINHERIT: u32 = 0x200;
/// The unit of limits, in bytes: `QIF_DQBLKSIZE`.
const BLOCK: u64 = 1024;
/// Our IDs are from this number up to twice that, far above those of administrators, Docker and kubelets.
const FIRST_ID: u32 = 1 << 30;
/// How many IDs are tried for a directory.
const CANDIDATES: u64 = 8;

mod ioctl {
    #![expect(unreachable_pub, reason = "the macros declare public functions")]

    /// `fsxattr` of `linux/fs.h`
    #[repr(C)]
    #[derive(Default)]
    pub struct Attributes {
        pub flags: u32,
        extents: [u32; 2],
        pub project: u32,
        rest: [u32; 3],
    }

    nix::ioctl_read!(get_attributes, b'X', 31, Attributes);
    nix::ioctl_write_ptr!(set_attributes, b'X', 32, Attributes);
}

/// `if_dqblk` of `linux/quota.h`
#[repr(C)]
#[derive(Default)]
struct Quota {
    hard_limit: u64,
    soft_limit: u64,
    used_bytes: u64,
    inode_limits: [u64; 2],
    used_inodes: u64,
    grace_times: [u64; 2],
    valid: u32,
}

/// Reads or writes the quota of a project. Returns `None` if project quotas are not available.
fn quotactl(file: &File, command: libc::c_int, project: u32, mut quota: Quota) -> io::Result<Option<Quota>> {
    let command = command << 8 | PRJQUOTA;
    // SAFETY: the descriptor is open, and `Q_GETQUOTA` and `Q_SETQUOTA` take a pointer to this structure.
    let result =
        unsafe { libc::syscall(libc::SYS_quotactl_fd, file.as_raw_fd(), command, project, &raw mut quota) };
    match Errno::result(result) {
        // XFS has no record of a project that was never used.
        Ok(_) | Err(Errno::ENOENT) => Ok(Some(quota)),
        Err(Errno::ENOSYS | Errno::ESRCH | Errno::EINVAL | Errno::EOPNOTSUPP | Errno::EPERM) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns whether limits take effect. Without the mount option `prjquota`, ext4 accepts them and only counts.
fn is_enforced(file: &File) -> bool {
    const Q_XGETQSTAT: libc::c_int = 0x5805;
    const FS_QUOTA_PDQ_ENFD: u16 = 0x20;
    // `fs_quota_stat` of `linux/dqblk_xfs.h`, whose second field has the flags.
    let mut state = [0u16; 40];
    // SAFETY: the descriptor is open, and the buffer has the size of the structure that this command writes.
    let result = unsafe {
        libc::syscall(libc::SYS_quotactl_fd, file.as_raw_fd(), Q_XGETQSTAT << 8 | PRJQUOTA, 0, &raw mut state)
    };
    result == 0 && state[1] & FS_QUOTA_PDQ_ENFD != 0
}

fn attributes(directory: &File) -> nix::Result<ioctl::Attributes> {
    let mut attributes = ioctl::Attributes::default();
    // SAFETY: the descriptor is open, and the argument has the layout that this request writes.
    unsafe { ioctl::get_attributes(directory.as_raw_fd(), &mut attributes) }.map(|_| attributes)
}

fn candidates(directory: &File) -> io::Result<impl Iterator<Item = u32>> {
    let first = directory.metadata()?.ino().wrapping_mul(CANDIDATES);
    // Fibonacci hashing, because XFS's inode numbers often differ only in their high bits.
    Ok((0..CANDIDATES)
        .map(move |n| FIRST_ID | ((first | n).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 34) as u32))
}

/// Makes an empty directory a new project, if project quotas are enabled.
pub(crate) fn assign(directory: &File, limit: Option<NonZeroU64>) -> io::Result<()> {
    for project in candidates(directory)? {
        let Some(quota) = quotactl(directory, libc::Q_GETQUOTA, project, Quota::default())? else {
            return Ok(());
        };
        let mut attributes = attributes(directory)?;
        // The administrator limits the parent as a whole. A new project would escape that, and could not be renamed.
        if attributes.project != 0 {
            return Ok(());
        }
        if quota.used_inodes == 0 {
            (attributes.project, attributes.flags) = (project, attributes.flags | FS_XFLAG_PROJINHERIT);
            // SAFETY: the descriptor is open, and the argument has the layout that this request reads.
            unsafe { ioctl::set_attributes(directory.as_raw_fd(), &attributes) }?;
            return set_limit(directory, limit).map(drop);
        }
    }
    Err(io::Error::other("there is no unused project ID for the directory's quota"))
}

pub(crate) fn set_limit(directory: &File, limit: Option<NonZeroU64>) -> io::Result<bool> {
    let project = attributes(directory).map_or(0, |attributes| attributes.project);
    if !candidates(directory)?.any(|own| own == project) {
        return Ok(false);
    }
    let hard_limit = limit.map_or(0, |bytes| bytes.get().div_ceil(BLOCK));
    let quota = Quota { hard_limit, valid: libc::QIF_BLIMITS, ..Quota::default() };
    Ok(quotactl(directory, libc::Q_SETQUOTA, project, quota)?.is_some() && is_enforced(directory))
}
