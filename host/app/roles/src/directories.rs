//! The layout of a node's data directory.

use anyhow::{Context, Result};
use orlop_kubeconfig::dev_cluster::HINT;
use orlop_machines::print_line;
use orlop_node::disks::DataDisk;
use sha2::{Digest, Sha256};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The record that marks the data directory of `orlop dev`.
pub(crate) const DEV_RECORD: &str = "orlop-dev.json";
/// The kubeconfig of `orlop dev` without its user's edits.
pub const DEV_KUBECONFIG: &str = "original.kubeconfig";

pub fn is_dev_cluster(data: &Path) -> bool {
    data.join(DEV_RECORD).exists()
}

/// The paths in the data directory.
#[derive(Clone, Debug)]
pub struct Layout {
    data: PathBuf,
}

/// Returns the error for a data directory, with advice if the user has no node or no root.
fn unusable(data: &Path, error: io::Error) -> anyhow::Error {
    let context = format!("cannot use the data directory {}", data.display());
    let advice = match error.kind() {
        io::ErrorKind::NotFound => "check --data-dir",
        io::ErrorKind::PermissionDenied if !nix::unistd::geteuid().is_root() => "run this with sudo",
        _ => return anyhow::Error::new(error).context(context),
    };
    anyhow::anyhow!("{context}: {error}; {advice}. {HINT}")
}

impl Layout {
    /// Creates the data directory, readable only by its owner because it holds keys.
    ///
    /// # Errors
    /// If it cannot be created, or its disk is not mounted.
    pub fn new(data: &Path) -> Result<Self> {
        Self::ensure_mounted(data)?;

        orlop_durable::create_dir_all(data, 0o777)
            .and_then(|()| fs::set_permissions(data, fs::Permissions::from_mode(0o700)))
            .map_err(|error| unusable(data, error))?;
        Self::existing(data)
    }

    /// Fails if `data` is an outdated copy, or if it has no keys because its disk is not mounted, so that it would pass for
    /// that of a new node.
    pub fn ensure_mounted(data: &Path) -> Result<()> {
        const CONTEXT: &str = "cannot use the data directory";

        let layout = Self::former(data);
        let disk = DataDisk::of(data).context(CONTEXT)?;
        if !layout.pki().exists() {
            orlop_node::fstab::ensure_mounted(data).and_then(|()| disk.ensure_mounted()).context(CONTEXT)?;
        }

        // A directory that was emptied, and perhaps restored into, has no counter to compare.
        if layout.identity().exists() {
            disk.ensure_latest().context(CONTEXT)?;
        }
        Ok(())
    }

    /// Lets the host remember the disk and this start. Only logs a failure, so that a node with a full disk starts.
    pub(crate) fn record_start_or_warn(&self) {
        if let Err(error) = DataDisk::of(&self.data).and_then(|disk| disk.record_start()) {
            tracing::warn!(%error, "cannot record the data disk, so a missing or outdated one may go unnoticed");
        }
    }

    /// Returns the layout of a data directory that need not exist, and creates nothing.
    ///
    /// # Errors
    /// If its disk is not mounted, or its path cannot be resolved.
    pub(crate) fn planned(data: &Path) -> Result<Self> {
        Self::ensure_mounted(data)?;

        match data.try_exists() {
            Ok(false) => Ok(Self { data: std::path::absolute(data)? }),
            _ => Self::existing(data),
        }
    }

    /// Returns the layout of an existing data directory.
    ///
    /// # Errors
    /// If it does not exist, or belongs to `orlop dev`.
    pub fn existing(data: &Path) -> Result<Self> {
        anyhow::ensure!(
            !is_dev_cluster(data),
            "{} belongs to `orlop dev`, whose nodes are simulated; this command needs the --data-dir of a real node",
            data.display()
        );
        Self::resolve(data)
    }

    /// Returns the layout of an existing directory, whatever it contains.
    pub fn resolve(data: &Path) -> Result<Self> {
        Ok(Self { data: fs::canonicalize(data).map_err(|error| unusable(data, error))? })
    }

    pub fn data(&self) -> &Path {
        &self.data
    }

    /// The cluster settings that this node has recorded.
    pub fn cluster(&self) -> PathBuf {
        self.data.join("cluster.json")
    }

    /// A worker's second copy of [`Self::cluster`]: it has no other way to find its masters.
    pub fn cluster_copy(&self) -> PathBuf {
        self.data.join("cluster.copy.json")
    }

    /// The pod CIDRs that were added to the cluster.
    pub(crate) fn cluster_cidrs(&self) -> PathBuf {
        self.data.join("cluster-cidrs.json")
    }

    /// The node's name, and where its data was at the last start.
    pub(crate) fn identity(&self) -> PathBuf {
        self.data.join("identity.json")
    }

    /// The layout of a data directory that may no longer exist. `data` is free of symlinks.
    pub(crate) fn former(data: &Path) -> Self {
        Self { data: data.to_owned() }
    }

    /// Exists from `orlop rejoin` until the node has joined.
    pub fn rejoin(&self) -> PathBuf {
        self.data.join("rejoin.json")
    }

    /// Whether this node has a master's keys.
    pub(crate) fn has_master_keys(&self) -> bool {
        ["ca.key", "keyring.json"].iter().any(|name| self.pki().join(name).exists())
    }

    /// Whether this master has a store with data, or has used an external etcd.
    pub fn has_store(&self) -> bool {
        orlop_raft::has_data(&self.store()) || self.external_store().exists()
    }

    /// Records that the cluster's objects are in an external etcd.
    pub fn mark_external_store(&self) -> Result<()> {
        let path = self.external_store();
        if path.exists() {
            return Ok(());
        }
        orlop_durable::write(&path, "", orlop_durable::PUBLIC)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// Exists while a master is joining.
    pub fn joining(&self) -> PathBuf {
        self.data.join("joining.json")
    }

    pub fn store(&self) -> PathBuf {
        self.data.join("store")
    }

    /// Exists if the cluster's objects are in an external etcd.
    pub fn external_store(&self) -> PathBuf {
        self.data.join("store-is-etcd")
    }

    /// Exists from a restore of the store until the master has started with it.
    pub fn restored_store(&self) -> PathBuf {
        self.data.join("store-was-restored")
    }

    /// A master's own backups.
    pub fn backups(&self) -> PathBuf {
        self.data.join("backups")
    }

    pub fn pki(&self) -> PathBuf {
        self.data.join("pki")
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.data.join("admin.kubeconfig")
    }

    /// The log of `orlop dev`. A node logs to standard error.
    pub fn log(&self) -> PathBuf {
        self.data.join("orlop.log")
    }

    pub fn plugin_cache(&self) -> PathBuf {
        self.data.join("plugin-cache")
    }

    /// Fetched modules, so that plugins start after a restart even if their file or registry is gone.
    pub fn plugin_modules(&self) -> PathBuf {
        self.data.join("plugin-modules")
    }

    /// The last valid versions of policy files, which apply while those are missing.
    pub fn policy_copies(&self) -> PathBuf {
        self.data.join("last-policies")
    }

    pub fn programs(&self) -> PathBuf {
        self.data.join("bin")
    }

    pub fn manifests(&self) -> PathBuf {
        self.data.join("manifests")
    }

    pub fn node(&self) -> PathBuf {
        self.data.join("node")
    }

    /// The records of who may run each image.
    pub fn image_pulls(&self) -> PathBuf {
        self.data.join("image-pulls")
    }

    /// The objects that the node has last seen.
    pub fn last_known(&self) -> PathBuf {
        self.node().join("last-known")
    }

    /// The DNS checkpoint of release 0.4. A start converts and removes it, and a stop writes it for a rollback.
    pub fn dns(&self) -> PathBuf {
        self.data.join("dns.json")
    }

    /// Removing this file ends the process that serves DNS while the node is stopped.
    pub fn dns_standby(&self) -> PathBuf {
        self.run().join("dns-standby")
    }

    /// Images, layers and the writable layers of containers.
    pub fn containers(&self) -> PathBuf {
        self.data.join("containers")
    }

    /// State that need not survive a reboot: sockets and pinned namespaces. Each data directory has its own.
    pub fn run(&self) -> PathBuf {
        Path::new("/run/orlop").join(self.id())
    }

    /// The records of the volumes that containers write to, which `orlop reset` and `orlop rejoin` keep.
    pub fn volumes_in_use(&self) -> orlop_node::VolumesInUse {
        orlop_node::VolumesInUse::new(&self.data, &self.run())
    }

    /// Distinguishes this data directory from others on the same host.
    pub fn id(&self) -> String {
        hex::encode(Sha256::digest(self.data.as_os_str().as_encoded_bytes()).get(..6).unwrap_or_default())
    }

    /// Records which container runtime the node uses.
    pub fn driver(&self) -> PathBuf {
        self.data.join("runtime")
    }

    /// The socket on which a running node accepts image requests.
    pub fn image_socket(&self) -> PathBuf {
        self.run().join("images.sock")
    }

    /// The socket on which a node accepts `orlop stop`, from the beginning of its start.
    pub fn stop_socket(&self) -> PathBuf {
        self.run().join("stop.sock")
    }

    /// Fails if a server or an agent is using the data directory.
    pub fn ensure_stopped(&self) -> Result<()> {
        let runs = std::os::unix::net::UnixStream::connect(self.image_socket()).is_ok();
        anyhow::ensure!(
            !runs,
            "a node is running in {}; stop its service first, or run `orlop stop` to stop its pods too",
            self.data.display()
        );
        Ok(())
    }

    /// The attachments of pods to CNI plugins. Exists while the embedded runtime uses those.
    pub fn cni(&self) -> PathBuf {
        self.data.join("cni")
    }

    pub fn network_state(&self) -> PathBuf {
        self.data.join("network")
    }

    /// The pod network of this node.
    pub fn network(&self, pods: Option<orlop_network::Ipv4Net>) -> orlop_network::Config {
        let mut config = orlop_network::Config::new(pods, self.network_state());
        // The sockets of wireguard-go are named after the device, and all network namespaces share them.
        config.wireguard_device = format!("{}-{:.6}", config.wireguard_device, self.id());
        config
    }
}

/// Removes a file durably, if it exists.
pub fn remove_file(path: &Path) -> Result<()> {
    match fs::remove_file(path).and_then(|()| orlop_durable::sync_parent(path)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", path.display())),
    }
}

/// Renames a directory, if it exists, so that it is kept as a backup.
pub fn set_aside(directory: &Path) -> Result<()> {
    if directory.exists() {
        let kept = directory
            .with_extension(format!("until-{}", jiff::Timestamp::now().strftime("%Y%m%dT%H%M%S%.3fZ")));
        orlop_durable::rename(directory, &kept).with_context(|| {
            format!(
                "cannot move {} aside; if it is a mount point, move its contents elsewhere",
                directory.display()
            )
        })?;
        let name = directory.file_name().unwrap_or_default().display();
        print_line!(
            "moved the previous {name} directory to {}; remove it once the cluster works",
            kept.display()
        );
    }
    Ok(())
}
