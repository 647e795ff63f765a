//! The driver's on-disk state: one directory with one JSON record for each sandbox and container.
//!
//! `root` survives a reboot. It holds `sandboxes/<id>/sandbox.json`, `containers/<id>/{container.json, config.json,
//! upper, work, rootfs}` and the shim's `started` and `exit` files. `run` does not survive a reboot. It holds
//! `sandboxes/<id>/`, with the shim's socket and pinned namespaces, and runc's own state.
//!
//! Records are written durably, so after a power failure they show which containers have run and how they exited. A
//! corrupt record is treated as missing. A record in a newer format prevents startup, because its pod may be running.

use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use orlop_record::{Member, Record};
use serde::{Deserialize, Serialize};

use crate::cri::{ContainerConfig, ContainerUser, LinuxContainerResources, PodSandboxConfig};
use crate::error::RuntimeError;

/// The record of a sandbox, written when it is ready. A directory without a record is incomplete and is removed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SandboxRecord {
    pub(crate) id: String,
    pub(crate) config: PodSandboxConfig,
    /// The pod's cgroup.
    pub(crate) cgroup: String,
    pub(crate) created_at: i64,
    pub(crate) ips: Vec<IpAddr>,
    /// The PID of the pod's init process; 0 if the pod has neither its own PID namespace nor a user namespace.
    pub(crate) pause: i32,
    /// Pid of the shim.
    pub(crate) shim: i32,
    /// Whether the sandbox was stopped on request. Its network has then been released.
    pub(crate) stopped: bool,
}

impl Record for SandboxRecord {
    const FORMAT: u32 = 1;
    const MEMBER: Member = Member::Version;
}

/// The record of a container, written when it is created. A directory without a record is removed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ContainerRecord {
    pub(crate) id: String,
    pub(crate) sandbox_id: String,
    pub(crate) config: ContainerConfig,
    pub(crate) image_id: String,
    pub(crate) image_ref: String,
    /// Diff ids in use.
    pub(crate) layers: Vec<String>,
    pub(crate) created_at: i64,
    pub(crate) user: ContainerUser,
    /// Such as `SIGTERM`.
    pub(crate) stop_signal: String,
    /// An absolute path, or empty for no log.
    pub(crate) log_path: PathBuf,
    /// Its cgroup.
    pub(crate) cgroup: String,
    /// As last set.
    pub(crate) resources: LinuxContainerResources,
    /// Why it could not be started.
    pub(crate) start_error: Option<String>,
}

impl Record for ContainerRecord {
    const FORMAT: u32 = 1;
    const MEMBER: Member = Member::Version;
}

/// The driver's directory layout.
#[derive(Debug, Clone)]
pub(crate) struct Directories {
    pub(crate) root: PathBuf,
    pub(crate) run: PathBuf,
}

impl Directories {
    pub(crate) fn sandbox(&self, id: &str) -> PathBuf {
        self.root.join("sandboxes").join(id)
    }

    pub(crate) fn sandbox_record(&self, id: &str) -> PathBuf {
        self.sandbox(id).join("sandbox.json")
    }

    pub(crate) fn sandbox_run(&self, id: &str) -> PathBuf {
        self.run.join("sandboxes").join(id)
    }

    pub(crate) fn container(&self, id: &str) -> PathBuf {
        self.root.join("containers").join(id)
    }

    pub(crate) fn container_record(&self, id: &str) -> PathBuf {
        self.container(id).join("container.json")
    }

    /// Returns the directory for the ID-mapped mounts of containers with user namespaces. It is next to `run`, because
    /// only root may enter that.
    pub(crate) fn mapped(&self) -> PathBuf {
        self.run.with_extension("mapped")
    }

    pub(crate) fn runc_root(&self) -> PathBuf {
        self.run.join("runc")
    }
}

/// Returns the names of a directory's subdirectories, or an empty list if it does not exist.
pub(crate) fn directories_in(path: &Path) -> Result<Vec<String>, RuntimeError> {
    let fail = |e: io::Error| RuntimeError::io(format!("list {}", path.display()), e);
    let entries = match fs::read_dir(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.map_err(fail)?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry.map_err(fail)?;
        if entry.file_type().map_err(fail)?.is_dir()
            && let Ok(name) = entry.file_name().into_string()
        {
            names.push(name);
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_of_format_1_are_read() {
        let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
        let sandbox = SandboxRecord::read_file(&fixtures.join("sandbox-1.json")).unwrap().unwrap();
        let container = ContainerRecord::read_file(&fixtures.join("container-1.json")).unwrap().unwrap();
        assert_eq!(container.sandbox_id, sandbox.id);
        assert!(container.cgroup.starts_with(&sandbox.cgroup));
    }
}
