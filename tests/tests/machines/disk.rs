//! A small file system that can be filled or stalled.

use anyhow::Result;
use orlop_tests::{Running, succeed};
use std::path::{Path, PathBuf};
use std::process::Command;

pub(super) struct Disk(PathBuf);

impl Disk {
    /// Mounts a new file system at `point`. It has no blocks that are reserved for root.
    pub(super) fn mount(point: &Path, mib: u32) -> Result<Self> {
        let script = r#"mkdir -p "$0"; truncate -s "$1"M "$0.img"; mkfs.ext4 -qF -m 0 -E lazy_journal_init=1 "$0.img"
            mount -o loop,noinit_itable "$0.img" "$0""#;
        succeed(Command::new("sh").args(["-ec", script]).arg(point).arg(mib.to_string()))?;
        Ok(Self(point.to_owned()))
    }

    /// Mounts a new Btrfs file system with quotas, on which each `local-path` volume is a subvolume.
    pub(super) fn mount_btrfs(point: &Path, mib: u32) -> Result<Self> {
        let script = r#"mkdir -p "$0"; truncate -s "$1"M "$0.img"; mkfs.btrfs -q "$0.img"
            mount -o loop "$0.img" "$0"; btrfs quota enable "$0""#;
        succeed(Command::new("sh").args(["-ec", script]).arg(point).arg(mib.to_string()))?;
        Ok(Self(point.to_owned()))
    }

    pub(super) fn free_mib(&self) -> Result<u64> {
        let space = nix::sys::statvfs::statvfs(&self.0)?;
        Ok((space.blocks_available() * space.fragment_size()) >> 20)
    }

    /// Takes all free space. The allocation fails, and keeps what it got.
    pub(super) fn fill(&self) -> Result<()> {
        let file = std::fs::File::options().create(true).append(true).open(self.0.join("filler"))?;
        let _ = nix::fcntl::fallocate(&file, nix::fcntl::FallocateFlags::empty(), 0, 8 << 30);
        Ok(())
    }

    pub(super) fn free(&self) -> Result<()> {
        Ok(std::fs::remove_file(self.0.join("filler"))?)
    }

    /// Blocks all writes for two seconds at a time, until the result is dropped.
    pub(super) fn slow_down(&self) -> Result<Running> {
        // The subshell ends each stall even if the test is killed, and ends itself once its parent has.
        let script = r#"(while kill -0 $$; do fsfreeze -f "$0"; sleep 2; fsfreeze -u "$0"; sleep 0.5; done) 2>&- & wait"#;
        Ok(Running(Command::new("sh").args(["-c", script]).arg(&self.0).spawn()?))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = nix::mount::umount2(&self.0, nix::mount::MntFlags::MNT_DETACH);

        // A node records its data disk outside the test's directory.
        for record in std::fs::read_dir("/var/lib/orlop-disks").into_iter().flatten().flatten() {
            let points = std::fs::read_to_string(record.path().join("mount-points")).unwrap_or_default();
            if points.lines().any(|point| self.0 == Path::new(point)) {
                let _ = std::fs::remove_dir_all(record.path());
            }
        }
    }
}
