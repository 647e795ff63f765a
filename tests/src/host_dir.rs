//! The temporary directory of test hosts. Mounts below it are shared, as they are under systemd.

use anyhow::{Context, Result};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::path::Path;
use tempfile::TempDir;

pub(crate) struct HostDir(TempDir);

impl HostDir {
    pub(crate) fn new() -> Result<Self> {
        let dir = Self::unmounted()?;
        // Private first, so that it is no peer of the mount around it.
        for flags in [MsFlags::MS_BIND, MsFlags::MS_PRIVATE, MsFlags::MS_SHARED] {
            dir.mount(flags).context("cannot mount the test's directory; run the tests as root")?;
        }
        Ok(dir)
    }

    /// A plain directory, which needs no root.
    pub(crate) fn unmounted() -> Result<Self> {
        Ok(Self(tempfile::Builder::new().prefix("orlop-test-").tempdir()?))
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    fn mount(&self, flags: MsFlags) -> nix::Result<()> {
        mount(Some(self.path()), self.path(), None::<&str>, flags, None::<&str>)
    }
}

impl Drop for HostDir {
    fn drop(&mut self) {
        if self.mount(MsFlags::MS_PRIVATE | MsFlags::MS_REC).is_ok() {
            let _ = umount2(self.path(), MntFlags::MNT_DETACH);
        }
    }
}
