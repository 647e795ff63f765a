//! Where a node keeps its things.

use anyhow::{Context, Result};
use sha2::{Digest, Sha256};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// The folders below the data folder.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    data: PathBuf,
}

impl Layout {
    /// Makes the data folder, for nobody else to read: it holds keys.
    ///
    /// # Errors
    /// Where it cannot be made.
    pub(crate) fn new(data: &Path) -> Result<Self> {
        let context = || format!("cannot use the data folder {}", data.display());
        orlop_durable::create_dir_all(data, 0o777).with_context(context)?;
        fs::set_permissions(data, fs::Permissions::from_mode(0o700)).with_context(context)?;
        Self::existing(data)
    }

    /// The layout of a folder that is there.
    ///
    /// # Errors
    /// Where it is not.
    pub(crate) fn existing(data: &Path) -> Result<Self> {
        let data = fs::canonicalize(data)
            .with_context(|| format!("cannot use the data folder {}", data.display()))?;
        Ok(Self { data })
    }

    pub(crate) fn data(&self) -> &Path {
        &self.data
    }

    /// What the node knows of its cluster.
    pub(crate) fn cluster(&self) -> PathBuf {
        self.data.join("cluster.json")
    }

    /// A worker's second copy of [`Self::cluster`]: it has no other way to find its masters.
    pub(crate) fn cluster_copy(&self) -> PathBuf {
        self.data.join("cluster.copy.json")
    }

    /// Exists from `orlop rejoin` until the node has joined.
    pub(crate) fn rejoin(&self) -> PathBuf {
        self.data.join("rejoin.json")
    }

    /// Whether this node has a master's keys.
    pub(crate) fn has_master_keys(&self) -> bool {
        ["ca.key", "keyring.json"].iter().any(|name| self.pki().join(name).exists())
    }

    /// Whether this master has a store with data, or has used an external etcd.
    pub(crate) fn has_store(&self) -> bool {
        orlop_raft::has_data(&self.store()) || self.external_store().exists()
    }

    /// Records that the cluster's objects are in an external etcd.
    pub(crate) fn mark_external_store(&self) -> Result<()> {
        let path = self.external_store();
        if path.exists() {
            return Ok(());
        }
        orlop_durable::write(&path, "", orlop_durable::PUBLIC)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// There while a master is joining.
    pub(crate) fn joining(&self) -> PathBuf {
        self.data.join("joining.json")
    }

    pub(crate) fn store(&self) -> PathBuf {
        self.data.join("store")
    }

    /// There where the cluster's objects are in somebody's etcd.
    pub(crate) fn external_store(&self) -> PathBuf {
        self.data.join("store-is-etcd")
    }

    pub(crate) fn pki(&self) -> PathBuf {
        self.data.join("pki")
    }

    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.data.join("admin.kubeconfig")
    }

    pub(crate) fn plugin_cache(&self) -> PathBuf {
        self.data.join("plugin-cache")
    }

    /// Modules that were fetched: what plugins are after a restart, where files and registries are gone.
    pub(crate) fn plugin_modules(&self) -> PathBuf {
        self.data.join("plugin-modules")
    }

    pub(crate) fn programs(&self) -> PathBuf {
        self.data.join("bin")
    }

    pub(crate) fn manifests(&self) -> PathBuf {
        self.data.join("manifests")
    }

    pub(crate) fn node(&self) -> PathBuf {
        self.data.join("node")
    }

    /// What this node's DNS knew last.
    pub(crate) fn dns(&self) -> PathBuf {
        self.data.join("dns.json")
    }

    /// Images, layers and what containers write.
    pub(crate) fn containers(&self) -> PathBuf {
        self.data.join("containers")
    }

    /// What need not survive the machine: sockets and pinned namespaces. One per data folder.
    pub(crate) fn run(&self) -> PathBuf {
        Path::new("/run/orlop").join(self.id())
    }

    /// Tells this folder from others of the machine.
    pub(crate) fn id(&self) -> String {
        hex::encode(Sha256::digest(self.data.as_os_str().as_encoded_bytes()).get(..6).unwrap_or_default())
    }

    /// Which container runtime the node uses.
    pub(crate) fn driver(&self) -> PathBuf {
        self.data.join("runtime")
    }

    /// Where a running server takes requests about images.
    pub(crate) fn image_socket(&self) -> PathBuf {
        self.run().join("images.sock")
    }

    /// Fails where a server or an agent has the folder.
    pub(crate) fn ensure_stopped(&self) -> Result<()> {
        let runs = std::os::unix::net::UnixStream::connect(self.image_socket()).is_ok();
        anyhow::ensure!(!runs, "a server runs on {}; stop it first", self.data.display());
        Ok(())
    }

    /// The attachments of pods to CNI plugins. Exists while the embedded runtime uses those.
    pub(crate) fn cni(&self) -> PathBuf {
        self.data.join("cni")
    }

    pub(crate) fn network_state(&self) -> PathBuf {
        self.data.join("network")
    }

    /// The pod network of this node.
    pub(crate) fn network(&self, pods: Option<orlop_network::Cidr>) -> orlop_network::Config {
        orlop_network::Config::new(pods, self.network_state())
    }
}

/// Removes a file durably, if it exists.
pub(crate) fn remove_file(path: &Path) -> Result<()> {
    match fs::remove_file(path).and_then(|()| orlop_durable::sync_parent(path)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", path.display())),
    }
}

/// Unmounts whatever is mounted below `dir` (volumes in memory), deepest first, and removes it.
///
/// # Errors
/// Where something is in use.
pub(crate) fn remove_mounts_below(dir: &Path) -> Result<()> {
    let points = orlop_container::mount_table::below(dir).context("cannot list the mounts")?;
    for point in points.iter().rev() {
        nix::mount::umount2(point, nix::mount::MntFlags::MNT_DETACH)
            .with_context(|| format!("cannot unmount {}", point.display()))?;
    }
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", dir.display()))
        }
        _ => Ok(()),
    }
}
