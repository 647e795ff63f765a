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

/// The supported OCI runtimes in order of preference, each with its oldest supported version.
pub(super) const OCI_RUNTIMES: [(&str, (u32, u32)); 2] = [("runc", (1, 1)), ("crun", (1, 8))];

pub(super) fn is_oci_runtime(name: &str) -> bool {
    OCI_RUNTIMES.iter().any(|(known, _)| *known == name)
}

/// An installed OCI runtime.
#[derive(Debug, Clone)]
pub(crate) struct OciRuntime {
    pub(crate) path: PathBuf,
    /// What it reports, whatever its file is called.
    pub(crate) name: &'static str,
    pub(crate) version: String,
}

/// Finds the OCI runtime and queries its version. `wanted` is a path or the name of a binary.
///
/// # Errors
/// `Unavailable`, with what to install.
pub(crate) fn find_runc(wanted: Option<&Path>) -> Result<OciRuntime, RuntimeError> {
    let path = match wanted {
        Some(binary) => in_path(binary),
        None => OCI_RUNTIMES.into_iter().find_map(|(name, _)| in_path(name)),
    };
    let path = path.ok_or_else(|| {
        let name = wanted.and_then(Path::file_name).map_or("runc".into(), |name| name.to_string_lossy());
        RuntimeError::Unavailable(format!("{name} is not installed: {}", orlop_preflight::install(&[&name])))
    })?;

    let output = Command::new(&path).arg("--version").output().map_err(|e| {
        RuntimeError::Unavailable(format!("failed to run {} ({e}): reinstall it", path.display()))
    })?;
    identify(path, &String::from_utf8_lossy(&output.stdout))
}

/// Reads the output of `--version`.
fn identify(path: PathBuf, output: &str) -> Result<OciRuntime, RuntimeError> {
    for (name, oldest) in OCI_RUNTIMES {
        let prefix = format!("{name} version ");
        let Some(version) = output.lines().find_map(|line| line.strip_prefix(&prefix)) else { continue };
        let version = version.trim().to_owned();

        let mut numbers = version.split(['.', '+', '-', '~']).map(|n| n.parse::<u32>().unwrap_or(0));
        if (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)) < oldest {
            return Err(RuntimeError::Unavailable(format!(
                "{name} {version} is too old: install {}.{} or newer",
                oldest.0, oldest.1
            )));
        }
        return Ok(OciRuntime { path, name, version });
    }
    Err(RuntimeError::Unavailable(format!("{} is neither runc nor crun", path.display())))
}

/// An absolute `name` is only checked.
pub(super) fn in_path(name: impl AsRef<Path>) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    // A service's PATH often lacks the sbin directories.
    let extra = ["/usr/local/sbin", "/usr/sbin", "/sbin", "/usr/local/bin", "/usr/bin"].map(PathBuf::from);
    std::env::split_paths(&path)
        .chain(extra)
        .map(|directory| directory.join(&name))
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
    fn runtimes_are_identified_by_their_output() {
        for (output, expected) in [
            ("runc version 1.1.5+ds1\nspec: 1.0.2", Some("runc")),
            ("runc version 1.3.0-rc.1", Some("runc")),
            ("runc version 2.0.0", Some("runc")),
            ("runc version 1.0.3", None),
            ("runc version x", None),
            ("crun version 1.8.1\ncommit: f8a0", Some("crun")),
            ("crun version 1.27", Some("crun")),
            ("crun version 0.17", None),
            ("other version 9.9", None),
        ] {
            let found = identify("/usr/bin/runc".into(), output);
            assert_eq!(found.ok().map(|runtime| runtime.name), expected, "{output}");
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
