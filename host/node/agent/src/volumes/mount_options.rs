//! The `mountOptions` of a `local` volume, which apply to a bind mount of its directory.

use nix::mount::{MsFlags, mount};
use nix::sys::statvfs::statvfs;
use std::io;
use std::path::Path;

const RESTRICTIONS: MsFlags =
    MsFlags::MS_RDONLY.union(MsFlags::MS_NOSUID).union(MsFlags::MS_NODEV).union(MsFlags::MS_NOEXEC);

/// Returns `None` for an option that can only be set where the file system itself is mounted.
pub(super) fn flag(option: &str) -> Option<MsFlags> {
    Some(match option {
        "ro" => MsFlags::MS_RDONLY,
        "nosuid" => MsFlags::MS_NOSUID,
        "nodev" => MsFlags::MS_NODEV,
        "noexec" => MsFlags::MS_NOEXEC,
        "noatime" => MsFlags::MS_NOATIME,
        "nodiratime" => MsFlags::MS_NODIRATIME,
        "relatime" => MsFlags::MS_RELATIME,
        "strictatime" => MsFlags::MS_STRICTATIME,
        "bind" | "defaults" | "rw" => MsFlags::empty(),
        _ => return None,
    })
}

/// Iterates over single options. An item of `mountOptions` may contain several.
pub(super) fn split(options: &[String]) -> impl Iterator<Item = &str> {
    options.iter().flat_map(|item| item.split(',')).map(str::trim)
}

/// Adds flags to a bind mount, which keeps the restrictions of its source.
pub(super) fn apply(target: &Path, flags: MsFlags) -> io::Result<()> {
    if flags.is_empty() {
        return Ok(());
    }

    // These four flags have the same values in `statvfs` and in `mount`.
    let inherited = MsFlags::from_bits_truncate(statvfs(target)?.flags().bits()) & RESTRICTIONS;
    let flags = MsFlags::MS_REMOUNT | MsFlags::MS_BIND | inherited | flags;
    Ok(mount(None::<&str>, target, None::<&str>, flags, None::<&str>)?)
}
