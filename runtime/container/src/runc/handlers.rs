//! Runtime handlers: the runc-compatible binaries that a pod can run with.

use super::{Inner, facts};
use crate::cri::{Result, RuntimeError};
use crate::nvidia;
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const NVIDIA_RUNTIME: &str = "nvidia-container-runtime";
/// Where NVIDIA's GPU Operator installs the runtime.
const NVIDIA_TOOLKIT: &str = "/usr/local/nvidia/toolkit";
/// How long `delete` and its poststop hooks may take.
const DELETE_TIMEOUT: Duration = Duration::from_secs(30);

/// The result is not cached, so that installing the runtime needs no restart.
fn find_nvidia_runtime() -> Option<PathBuf> {
    let of_operator = Some(Path::new(NVIDIA_TOOLKIT).join(NVIDIA_RUNTIME)).filter(|file| file.is_file());
    of_operator.or_else(|| facts::in_path(NVIDIA_RUNTIME))
}

impl Inner {
    /// Returns the binary for pods that use this handler.
    pub(super) fn handler(&self, name: &str) -> Result<PathBuf> {
        let missing = |advice: &str| {
            RuntimeError::Unavailable(format!("no runtime for {name:?} is configured: {advice}"))
        };
        match (self.config.handlers.get(name), name) {
            (Some(program), _) => Ok(program.clone()),
            (None, "") => Ok(self.runc()?.path),
            (None, _) if facts::is_oci_runtime(name) => match self.runc() {
                Ok(default) if default.name == name => Ok(default.path),
                _ => {
                    let path = facts::in_path(name).ok_or_else(|| missing("install it on this node"))?;
                    Ok(facts::find_runc(Some(&path))?.path)
                }
            },
            (None, nvidia::HANDLER) => find_nvidia_runtime()
                .ok_or_else(|| missing("install the NVIDIA Container Toolkit on this node")),
            (None, _) => Err(missing(&format!("start the node with --runtime-handler {name}=PROGRAM"))),
        }
    }

    pub(super) fn handler_names(&self) -> Vec<String> {
        let mut names: BTreeSet<&str> = self.config.handlers.keys().map(String::as_str).collect();
        names.extend(find_nvidia_runtime().map(|_| nvidia::HANDLER));
        names.extend(self.runc.lock().as_ref().map(|default| default.name));

        let known = facts::OCI_RUNTIMES.into_iter().map(|(name, _)| name);
        names.extend(known.filter(|name| facts::in_path(name).is_some()));
        names.into_iter().map(str::to_owned).collect()
    }

    /// Whether the handler is runc or crun itself. Any other may be a wrapper, and gets the OCI specification's operations.
    pub(super) fn is_plain_runc(&self, name: &str) -> bool {
        (name.is_empty() || facts::is_oci_runtime(name)) && !self.config.handlers.contains_key(name)
    }

    pub(super) fn is_nvidia_runtime(&self, name: &str) -> bool {
        let binary = self.config.handlers.get(name).and_then(|path| path.file_name()?.to_str());
        name.starts_with(nvidia::HANDLER) || binary.is_some_and(|binary| binary.starts_with(NVIDIA_RUNTIME))
    }

    /// Runs `delete` for a container that has poststop hooks or a wrapper as its runtime. A failure is only logged, as
    /// the OCI specification requires for these hooks. Blocks.
    pub(super) fn delete_with_handler(&self, name: &str, id: &str) {
        let spec = self.directories.container(id).join("config.json");
        let has_hooks = || std::fs::read_to_string(&spec).is_ok_and(|text| text.contains("\"poststop\":"));
        if self.is_plain_runc(name) && !has_hooks() {
            return;
        }
        let program = self.handler(name).map_err(io::Error::other);
        if let Err(error) = program.and_then(|program| delete(&program, &self.directories.runc_root(), id)) {
            tracing::warn!(%error, handler = name, container = id, "the runtime's delete command failed");
        }
    }
}

fn delete(program: &Path, root: &Path, id: &str) -> io::Result<()> {
    let mut command = Command::new(program);
    command.arg("--root").arg(root).args(["delete", "--force", id]);
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let deadline = Instant::now() + DELETE_TIMEOUT;
    while child.try_wait()?.is_none() {
        if Instant::now() > deadline {
            child.kill()?;
            break;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    let status = child.wait()?;
    if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
}
