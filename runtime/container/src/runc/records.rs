//! What the driver keeps on disk: one folder per sandbox and per container, one JSON record in each.
//!
//! Under `root` (survives a reboot): `sandboxes/<id>/sandbox.json`, `containers/<id>/{container.json,
//! config.json, upper, work, rootfs}` and what the shim leaves beside them (`started`, `exit`). Under
//! `run` (does not): `sandboxes/<id>/` with the shim's socket and pins, and runc's own state.
//!
//! Records are written durably: after a power cut they say which containers have run, and how they ended. A damaged
//! record is treated like a missing one. A record of a newer format stops the start, because its pod may be running.

use std::fs;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::cri::{ContainerConfig, ContainerUser, LinuxContainerResources, PodSandboxConfig};
use crate::error::RuntimeError;

/// Version of both records.
pub(crate) const VERSION: u32 = 1;

/// A sandbox. Written when it is ready; a folder without it is half-made and is cleared away.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SandboxRecord {
    pub(crate) version: u32,
    pub(crate) id: String,
    pub(crate) config: PodSandboxConfig,
    /// The pod's cgroup.
    pub(crate) cgroup: String,
    pub(crate) created_at: i64,
    pub(crate) ips: Vec<IpAddr>,
    /// Pid of the pod's init; 0 when neither processes nor users have a namespace of the pod.
    pub(crate) pause: i32,
    /// Pid of the shim.
    pub(crate) shim: i32,
    /// Stopped on purpose; its network is gone.
    pub(crate) stopped: bool,
}

/// A container. Written when it is created; a folder without it is cleared away.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ContainerRecord {
    pub(crate) version: u32,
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
    /// Absolute; empty: none.
    pub(crate) log_path: PathBuf,
    /// Its cgroup.
    pub(crate) cgroup: String,
    /// As last set.
    pub(crate) resources: LinuxContainerResources,
    /// Why it could not be started.
    pub(crate) start_error: Option<String>,
}

/// Where everything is.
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

    /// What containers with user namespaces are made of. It lies beside `run`, which only root may enter.
    pub(crate) fn mapped(&self) -> PathBuf {
        self.run.with_extension("mapped")
    }

    pub(crate) fn runc_root(&self) -> PathBuf {
        self.run.join("runc")
    }
}

/// Replaces a record durably. It holds the container's environment, so only root may read it.
pub(crate) fn save<T: Serialize>(path: &Path, record: &T) -> Result<(), RuntimeError> {
    let bytes = serde_json::to_vec(record).map_err(|e| RuntimeError::Internal(e.to_string()))?;
    orlop_durable::write(path, bytes, orlop_durable::PRIVATE)
        .map_err(|e| RuntimeError::io(format!("write {}", path.display()), e))
}

/// Reads a record; `None` if it is missing or damaged.
pub(crate) fn load<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, RuntimeError> {
    crate::record::load(path, VERSION)
}

/// Names of the folders in a folder; none when it does not exist.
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
        let sandbox: SandboxRecord = load(&fixtures.join("sandbox-1.json")).unwrap().unwrap();
        let container: ContainerRecord = load(&fixtures.join("container-1.json")).unwrap().unwrap();
        assert_eq!(container.sandbox_id, sandbox.id);
        assert!(container.cgroup.starts_with(&sandbox.cgroup));
    }
}
