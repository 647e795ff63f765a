//! Selects a node's container runtime. The choice is recorded in the data directory, because one runtime cannot see the
//! pods of another.

use crate::directories::Layout;
use anyhow::{Context, Result, ensure};
use orlop_container::cni::{CniConfig, CniNetwork};
use orlop_container::cri::PodSandboxFilter;
use orlop_container::{RemoteConfig, RemoteRuntime, RuncConfig, Runtime};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, fs};

const SOCKETS: [&str; 2] = ["/run/containerd/containerd.sock", "/run/crio/crio.sock"];

/// A container runtime: the embedded one with its OCI runtime, or a CRI socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Driver {
    /// runc, or crun on a host without runc.
    Runc,
    Crun,
    Remote(PathBuf),
}

impl std::str::FromStr for Driver {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.strip_prefix("unix://").unwrap_or(text) {
            "runc" => Ok(Self::Runc),
            "crun" => Ok(Self::Crun),
            path if path.starts_with('/') => Ok(Self::Remote(path.into())),
            _ => Err(format!("expected runc, crun, or a socket such as unix://{}", SOCKETS[0])),
        }
    }
}

impl fmt::Display for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Runc => f.write_str("runc"),
            Self::Crun => f.write_str("crun"),
            Self::Remote(socket) => write!(f, "unix://{}", socket.display()),
        }
    }
}

impl Driver {
    /// Returns the runtime that this data directory was last used with. Release 0.1.0 recorded none, but left a
    /// containers directory.
    pub fn remembered(layout: &Layout) -> Option<Self> {
        // A damaged file is written again at the next start.
        let recorded = fs::read_to_string(layout.driver()).ok().and_then(|text| text.trim().parse().ok());
        recorded.or_else(|| layout.containers().exists().then_some(Self::Runc))
    }

    /// Returns whether this is a CRI runtime instead of the embedded one.
    pub fn is_remote(&self) -> bool {
        matches!(self, Self::Remote(_))
    }

    /// Returns whether a well-known CRI socket exists.
    pub(crate) fn has_socket() -> bool {
        SOCKETS.iter().any(|socket| Path::new(socket).exists())
    }

    /// Returns the runtime from the flag, or else the recorded one, or else the one that the host has.
    pub async fn choose(requested: Option<&Self>, layout: &Layout) -> Result<Self> {
        let before = Self::remembered(layout);
        if let Some((requested, before)) =
            requested.zip(before.as_ref()).filter(|(requested, before)| requested != before)
        {
            ensure!(
                !before.has_pods(layout).await,
                "this node has pods in {before}: drain it, and run `orlop stop` and `orlop reset`, before it uses {requested}"
            );
        }
        if let Some(chosen) = requested.cloned().or(before) {
            return Ok(chosen);
        }
        for socket in SOCKETS {
            if RemoteRuntime::serves_cri(Path::new(socket)).await {
                return Ok(Self::Remote(socket.into()));
            }
        }
        Ok(Self::Runc)
    }

    /// Opens the runtime of a node whose process is not running, without a pod network.
    pub async fn open_offline(&self, layout: &Layout) -> Result<Arc<dyn Runtime>> {
        if let Self::Remote(socket) = self {
            return Ok(RemoteRuntime::open(remote(socket, layout)).await?);
        }

        let config = RuncConfig {
            runc: (*self == Self::Crun).then(|| "crun".into()),
            ..RuncConfig::new(layout.containers(), layout.run(), layout.programs())
        };
        Ok(Arc::new(crate::runtime::containers(config, &layout.image_socket()).await?))
    }

    pub(crate) fn remember(&self, layout: &Layout) -> Result<()> {
        if Self::remembered(layout).as_ref() == Some(self) {
            return Ok(());
        }
        orlop_durable::write(layout.driver(), format!("{self}\n"), orlop_durable::PUBLIC)
            .with_context(|| format!("cannot write {}", layout.driver().display()))
    }

    pub(crate) async fn has_pods(&self, layout: &Layout) -> bool {
        let Self::Remote(socket) = self else {
            return fs::read_dir(layout.containers().join("sandboxes"))
                .is_ok_and(|mut all| all.next().is_some());
        };
        let config = remote(socket, layout);
        let _ends = config.cancel.clone().drop_guard();
        let Ok(runtime) = RemoteRuntime::open(config).await else { return false };
        runtime.list_pod_sandbox(PodSandboxFilter::default()).await.is_ok_and(|all| !all.is_empty())
    }
}

/// Releases the CNI resources of the embedded runtime's pods, and removes the CNI state.
///
/// # Errors
/// If the records cannot be read or removed. A plugin's failure is only a warning, because it may need an API server
/// that is gone.
pub async fn cleanup_cni(layout: &Layout) -> Result<()> {
    let state_dir = layout.cni();
    if !state_dir.exists() {
        return Ok(());
    }
    let network = CniNetwork::open(CniConfig { state_dir, ..CniConfig::default() })?;
    if let Err(error) = network.cleanup_all().await {
        eprintln!("warning: a CNI plugin may still hold addresses of this node's pods: {error}");
    }
    orlop_container::tree::remove(&layout.cni())
        .with_context(|| format!("cannot remove {}", layout.cni().display()))
}

/// Returns this node's configuration for the CRI runtime at a socket.
pub fn remote(socket: &Path, layout: &Layout) -> RemoteConfig {
    let registries = crate::flags::runtime::registries(layout);
    RemoteConfig { socket: socket.to_owned(), owner: layout.id(), registries, ..RemoteConfig::default() }
}
