//! Asks the kernel which files are written through a set of mounts.

#![expect(unsafe_code, reason = "fanotify is called through libc")]

use nix::errno::Errno;
use nix::libc;
use std::collections::HashSet;
use std::ffi::CString;
use std::fs::File;
use std::io::{self, Read};
use std::mem::offset_of;
use std::os::fd::{AsRawFd, FromRawFd};
use std::os::unix::fs::MetadataExt;

/// A device and an inode.
pub(super) type FileId = (u64, u64);

const EVENT_SIZE: usize = size_of::<libc::fanotify_event_metadata>();
/// Each event that is read opens a file.
const EVENTS_PER_READ: usize = 64;
/// The default length of the kernel's queue, so that a busy writer cannot prolong a scan.
const MAX_EVENTS: usize = 16384;

/// A fanotify group. It never delays a writer.
pub(super) struct WriteWatch(File);

impl WriteWatch {
    pub(super) fn new() -> io::Result<Self> {
        let flags = libc::FAN_CLASS_NOTIF | libc::FAN_CLOEXEC | libc::FAN_NONBLOCK;
        let open_flags = libc::O_RDONLY | libc::O_CLOEXEC | libc::O_NONBLOCK | libc::O_LARGEFILE;

        // SAFETY: The call takes no pointers.
        let fd = Errno::result(unsafe { libc::fanotify_init(flags, open_flags.cast_unsigned()) })?;
        // SAFETY: The descriptor is new, and has no other owner.
        Ok(Self(unsafe { File::from_raw_fd(fd) }))
    }

    /// Watches the mount through which a file was opened, and no other mount of its file system. Idempotent.
    pub(super) fn add_mount(&self, file: &File) -> io::Result<()> {
        let path = CString::new(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
        let flags = libc::FAN_MARK_ADD | libc::FAN_MARK_MOUNT;
        let events = libc::FAN_MODIFY | libc::FAN_CLOSE_WRITE;

        // SAFETY: `path` is terminated by NUL and outlives the call.
        let result =
            unsafe { libc::fanotify_mark(self.0.as_raw_fd(), flags, events, libc::AT_FDCWD, path.as_ptr()) };
        Errno::result(result)?;
        Ok(())
    }

    /// Returns the files written since the last call. Some are missing if the queue overflowed. Blocks.
    pub(super) fn drain(&mut self) -> HashSet<FileId> {
        let mut written = HashSet::new();
        let mut buffer = [0; EVENT_SIZE * EVENTS_PER_READ];
        for _ in 0..MAX_EVENTS / EVENTS_PER_READ {
            let length = match self.0.read(&mut buffer) {
                Ok(length) => length,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // The kernel drops an event whose file it cannot open.
                Err(_) => continue,
            };

            let events = buffer.get(..length).unwrap_or_default().chunks_exact(EVENT_SIZE);
            let fields = events.filter_map(|event| {
                event.get(offset_of!(libc::fanotify_event_metadata, fd)..)?.first_chunk()
            });
            for fd in fields.map(|field| i32::from_ne_bytes(*field)).filter(|&fd| fd >= 0) {
                // SAFETY: The kernel opened the descriptor for this event, and it has no other owner.
                let file = unsafe { File::from_raw_fd(fd) };
                written.extend(file.metadata().map(|file| (file.dev(), file.ino())));
            }
        }
        written
    }
}
