//! Copies that take no space, on XFS, Btrfs and ZFS.
#![expect(unsafe_code, reason = "no library wraps this ioctl")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

mod ioctl {

    nix::ioctl_write_ptr!(clone_range, 0x94, 13, nix::libc::file_clone_range);
}

/// Makes all of `source` appear in `target` at `offset`, which must be a multiple of the block size.
///
/// # Errors
/// If the file system cannot share blocks between these files.
pub fn reflink(source: &File, target: &File, offset: u64) -> io::Result<()> {
    let range = nix::libc::file_clone_range {
        src_fd: source.as_raw_fd().into(),
        src_offset: 0,
        src_length: 0,
        dest_offset: offset,
    };
    // SAFETY: both descriptors are open, and the argument has the layout that this request reads.
    unsafe { ioctl::clone_range(target.as_raw_fd(), &range) }?;
    Ok(())
}
