//! Keeps an image from filling the disk.
//!
//! An image does not declare its unpacked size, so the free space is read again and again while the image is written.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::sys::statvfs::statvfs;

use crate::error::RuntimeError;

/// How many bytes are written between two readings of the free space.
pub(super) const CHECK_INTERVAL_BYTES: u64 = 1 << 20;

/// An amount of a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// Bytes.
    pub bytes: u64,
    /// Inodes.
    pub inodes: u64,
}

/// Decides what a pull or an import that begins now must leave free. The default is nothing.
#[derive(Clone, Default)]
pub struct Reserve(Option<Arc<ReserveOf>>);

type ReserveOf = dyn Fn(&Path) -> Space + Send + Sync;

impl Reserve {
    /// `of` gets a directory on the image file system. It may block.
    pub fn new(of: impl Fn(&Path) -> Space + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(of)))
    }

    /// Returns the limit for one image that is written to the file system of `directory`.
    pub fn limit(&self, directory: &Path) -> SpaceLimit {
        let reserved = self.0.as_ref().map(|of| of(directory)).unwrap_or_default();
        SpaceLimit { directory: directory.to_owned(), reserved }
    }
}

/// What one pull or import must leave free. The default is nothing.
#[derive(Clone, Debug, Default)]
pub struct SpaceLimit {
    directory: PathBuf,
    reserved: Space,
}

impl SpaceLimit {
    /// Checks the free space.
    ///
    /// # Errors
    /// `NoSpace` if less than the reserve is free, or `Io`.
    pub(crate) fn check(&self) -> Result<(), RuntimeError> {
        if self.reserved == Space::default() {
            return Ok(());
        }

        let free = self.free()?;
        let reserve = if free.bytes < self.reserved.bytes {
            format!("{} MiB", self.reserved.bytes.div_ceil(1 << 20))
        } else if free.inodes < self.reserved.inodes {
            format!("{} inodes", self.reserved.inodes)
        } else {
            return Ok(());
        };
        Err(RuntimeError::NoSpace { directory: self.directory.clone(), reserve })
    }

    /// Lowers the reserve, if that is necessary to leave room for `needed`.
    pub(crate) fn allowing(mut self, needed: Space) -> Result<Self, RuntimeError> {
        let free = self.free()?;
        self.reserved.bytes = self.reserved.bytes.min(free.bytes.saturating_sub(needed.bytes));
        self.reserved.inodes = self.reserved.inodes.min(free.inodes.saturating_sub(needed.inodes));
        Ok(self)
    }

    /// Copies `from` to `to`, and checks the free space after each [`CHECK_INTERVAL_BYTES`]. `failed` describes an
    /// error of either side.
    pub(super) fn copy(
        &self,
        from: &mut impl Read,
        to: &mut impl io::Write,
        failed: impl Fn(io::Error) -> RuntimeError,
    ) -> Result<(), RuntimeError> {
        while io::copy(&mut from.by_ref().take(CHECK_INTERVAL_BYTES), to).map_err(&failed)?
            == CHECK_INTERVAL_BYTES
        {
            self.check()?;
        }
        Ok(())
    }

    fn free(&self) -> Result<Space, RuntimeError> {
        let disk = statvfs(&self.directory).map_err(|e| {
            RuntimeError::io(format!("read the free space of {}", self.directory.display()), e)
        })?;
        let bytes = disk.blocks_available().saturating_mul(disk.fragment_size());
        Ok(Space { bytes, inodes: disk.files_available() })
    }
}
