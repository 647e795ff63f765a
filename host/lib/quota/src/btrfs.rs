//! Btrfs limits subvolumes. The structures are those of `linux/btrfs.h`.
#![expect(unsafe_code, reason = "no library wraps these ioctls")]

use nix::errno::Errno;
use nix::sys::statfs::{BTRFS_SUPER_MAGIC, fstatfs};
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;

/// The inode number of the root of every subvolume: `BTRFS_FIRST_FREE_OBJECTID`.
const SUBVOLUME_INODE: u64 = 256;
const LIMIT_MAX_REFERENCED: u64 = 1;

mod ioctl {
    #![expect(unreachable_pub, reason = "the macros declare public functions")]

    /// `btrfs_ioctl_vol_args`
    #[repr(C)]
    pub struct Subvolume {
        pub fd: i64,
        pub name: [u8; 4088],
    }

    /// `btrfs_ioctl_qgroup_limit_args`
    #[repr(C)]
    #[derive(Default)]
    pub struct Limit {
        /// 0 is the group of the subvolume that the file descriptor is in.
        pub group: u64,
        pub flags: u64,
        pub max_referenced: u64,
        pub other_limits: [u64; 3],
    }

    nix::ioctl_write_ptr!(create_subvolume, 0x94, 14, Subvolume);
    nix::ioctl_read!(limit_group, 0x94, 43, Limit);
}

pub(crate) fn contains(file: &File) -> io::Result<bool> {
    Ok(fstatfs(file)?.filesystem_type() == BTRFS_SUPER_MAGIC)
}

pub(crate) fn create_subvolume(parent: &File, name: &OsStr) -> io::Result<()> {
    let mut args = ioctl::Subvolume { fd: 0, name: [0; _] };
    args.name.get_mut(..name.len()).ok_or(Errno::ENAMETOOLONG)?.copy_from_slice(name.as_encoded_bytes());
    // SAFETY: the descriptor is open, and the argument has the layout that this request reads.
    unsafe { ioctl::create_subvolume(parent.as_raw_fd(), &args) }?;
    Ok(())
}

pub(crate) fn set_limit(directory: &File, limit: Option<NonZeroU64>) -> io::Result<bool> {
    // For any other directory, the request would limit the whole subvolume around it.
    if directory.metadata()?.ino() != SUBVOLUME_INODE {
        return Ok(false);
    }
    let max_referenced = limit.map_or(u64::MAX, NonZeroU64::get);
    let mut args = ioctl::Limit { flags: LIMIT_MAX_REFERENCED, max_referenced, ..Default::default() };
    // SAFETY: the descriptor is open, and the argument has the layout that this request reads.
    match unsafe { ioctl::limit_group(directory.as_raw_fd(), &mut args) } {
        // Quotas are disabled.
        Err(Errno::ENOTCONN | Errno::EINVAL) => Ok(false),
        other => Ok(other.map(|_| true)?),
    }
}
