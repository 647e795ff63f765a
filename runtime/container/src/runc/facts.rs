//! Detects what the host provides and permits: runc, the shim, capabilities and devices.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Once;

use crate::cgroups::Cgroups;
use crate::cri::Device;
use crate::error::RuntimeError;
use crate::spec::{DeviceNode, HostFacts};

/// The oldest supported runc version.
const MIN_RUNC_VERSION: (u32, u32) = (1, 1);

/// Finds runc and queries its version.
///
/// # Errors
/// `Unavailable`, with what to install.
pub(crate) fn find_runc(wanted: Option<&Path>) -> Result<(PathBuf, String), RuntimeError> {
    let path = match wanted {
        Some(path) => path.to_owned(),
        None => in_path("runc").ok_or_else(|| {
            RuntimeError::Unavailable(
                "runc is not installed: install it (Debian: apt-get install runc)".to_owned(),
            )
        })?,
    };
    let output = Command::new(&path).arg("--version").output().map_err(|e| {
        RuntimeError::Unavailable(format!(
            "failed to run {} ({e}): install runc (Debian: apt-get install runc)",
            path.display()
        ))
    })?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text
        .lines()
        .find_map(|line| line.strip_prefix("runc version "))
        .ok_or_else(|| RuntimeError::Unavailable(format!("{} is not runc", path.display())))?
        .trim()
        .to_owned();
    if !is_new_enough(&version) {
        return Err(RuntimeError::Unavailable(format!(
            "runc {version} is too old: install {}.{} or newer",
            MIN_RUNC_VERSION.0, MIN_RUNC_VERSION.1
        )));
    }
    Ok((path, version))
}

fn is_new_enough(version: &str) -> bool {
    let mut numbers = version.split(['.', '+', '-', '~']).map(|n| n.parse::<u32>().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)) >= MIN_RUNC_VERSION
}

pub(super) fn in_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    // A service's PATH often lacks the sbin directories.
    let extra = ["/usr/local/sbin", "/usr/sbin", "/sbin", "/usr/local/bin", "/usr/bin"].map(PathBuf::from);
    std::env::split_paths(&path)
        .chain(extra)
        .map(|directory| directory.join(name))
        .find(|file| file.is_file())
}

/// Checks that the shim exists and can be executed.
///
/// # Errors
/// `Unavailable`, with what to do.
pub(crate) fn check_shim(shim: &Path) -> Result<(), RuntimeError> {
    let problem = match nix::unistd::access(shim, nix::unistd::AccessFlags::X_OK) {
        Ok(()) => return Ok(()),
        Err(nix::Error::EACCES) => "is not executable: mount its file system without noexec",
        Err(_) => "is missing",
    };
    Err(RuntimeError::Unavailable(format!("the shim binary {} {problem}", shim.display())))
}

/// Detects the capabilities of the host and of this process. `pod` must be an existing cgroup.
pub(crate) fn host_facts(cgroups: &Cgroups, pod: &str) -> HostFacts {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let hex = status.lines().find_map(|line| line.strip_prefix("CapEff:")).unwrap_or_default().trim();
    let score = fs::read_to_string("/proc/self/oom_score_adj").unwrap_or_default();
    HostFacts {
        cgroups: cgroups.version(),
        limits_huge_pages: cgroups.limits_huge_pages(),
        limits_swap: cgroups.limits_swap(pod),
        capabilities: u64::from_str_radix(hex, 16).unwrap_or(0),
        oom_score_adj: score.trim().parse().unwrap_or(0),
        kernel: crate::kernel::version(),
    }
}

/// Warns, once, that a requested `oom_score_adj` cannot be set.
pub(crate) fn warn_oom_score(wanted: i32, got: i32) {
    static ONCE: Once = Once::new();
    if wanted < got {
        ONCE.call_once(|| {
            tracing::warn!(wanted, got, "cannot lower oom_score_adj without CAP_SYS_RESOURCE");
        });
    }
}

fn node(path: &Path, as_path: &str, access: &str) -> Option<DeviceNode> {
    let meta = fs::metadata(path).ok()?;
    let kind = match meta.file_type() {
        t if t.is_char_device() => 'c',
        t if t.is_block_device() => 'b',
        _ => return None,
    };
    Some(DeviceNode {
        path: as_path.to_owned(),
        kind,
        major: nix::sys::stat::major(meta.rdev()),
        minor: nix::sys::stat::minor(meta.rdev()),
        mode: meta.mode() & 0o777,
        uid: meta.uid(),
        gid: meta.gid(),
        access: access.to_owned(),
    })
}

/// Looks up the devices that a container requests. A directory stands for all devices in it.
///
/// # Errors
/// `InvalidArgument` if one does not exist.
pub(crate) fn devices(wanted: &[Device]) -> Result<Vec<DeviceNode>, RuntimeError> {
    let mut found = Vec::new();
    for device in wanted {
        let access = if device.permissions.is_empty() { "rwm" } else { &device.permissions };
        if device.host_path.is_dir() {
            walk(&device.host_path, &device.host_path, &device.container_path, access, &mut found);
            continue;
        }
        found.push(node(&device.host_path, &device.container_path, access).ok_or_else(|| {
            RuntimeError::InvalidArgument(format!("{} is not a device", device.host_path.display()))
        })?);
    }
    Ok(found)
}

/// Returns all devices of the host, for privileged containers.
pub(crate) fn all_devices() -> Vec<DeviceNode> {
    let mut found = Vec::new();
    walk(Path::new("/dev"), Path::new("/dev"), "/dev", "rwm", &mut found);
    // runc creates these itself.
    found.retain(|d| d.path != "/dev/console" && d.path != "/dev/ptmx");
    found
}

fn walk(directory: &Path, root: &Path, as_root: &str, access: &str, found: &mut Vec<DeviceNode>) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let (path, name) = (entry.path(), entry.file_name());
        let Ok(kind) = entry.file_type() else { continue };
        if kind.is_symlink() {
            continue;
        }
        if kind.is_dir() {
            if !["pts", "shm", "fd", "mqueue", ".udev"].iter().any(|skip| name == *skip) {
                walk(&path, root, as_root, access, found);
            }
            continue;
        }
        let Ok(inner) = path.strip_prefix(root) else { continue };
        let shown = format!("{}/{}", as_root.trim_end_matches('/'), inner.display());
        found.extend(node(&path, &shown, access));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compares_runc_versions() {
        for (version, good) in
            [("1.1.5+ds1", true), ("1.3.0-rc.1", true), ("2.0.0", true), ("1.0.3", false), ("x", false)]
        {
            assert_eq!(is_new_enough(version), good, "{version}");
        }
    }

    #[test]
    fn a_missing_runc_says_what_to_install() {
        let error = find_runc(Some(Path::new("/nonexistent/runc"))).unwrap_err();
        assert!(
            matches!(error, RuntimeError::Unavailable(_))
                && error.to_string().contains("apt-get install runc")
        );
    }

    #[test]
    fn devices_are_looked_up() {
        let null = Device {
            container_path: "/dev/x".into(),
            host_path: "/dev/null".into(),
            permissions: String::new(),
        };
        let found = devices(&[null]).unwrap();
        assert_eq!((found[0].kind, found[0].major, found[0].minor), ('c', 1, 3));
        let file = Device { host_path: "/proc/self/status".into(), ..Default::default() };
        assert!(devices(&[file]).is_err());
    }
}
