//! Measures what each pod and each volume uses of one file system.

use super::filesystem::Filesystem;
use super::storage::Storage;
use super::thresholds::Signal;
use crate::config::NodeConfig;
use crate::pod::ephemeral::all_containers;
use crate::pod::handle::PodSnapshot;
use crate::pod::model::spec_of;
use crate::volumes::space::space;
use orlop_container::cri::{FilesystemUsage, PodSandboxStats};
use orlop_container::mount_table;
use orlop_container::usage::measure;
use orlop_types::core::v1::{Pod, Volume};
use serde::{Deserialize, Serialize};
use std::cell::LazyCell;
use std::collections::HashMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

/// A volume that outlives its pod, as the pod's spec names it. This is also its format in the record of holds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum VolumeSource {
    Claim { namespace: String, name: String },
    HostPath(String),
}

impl fmt::Display for VolumeSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Claim { namespace, name } => write!(f, "PVC {namespace}/{name}"),
            Self::HostPath(path) => write!(f, "hostPath {path}"),
        }
    }
}

/// Returns the names and sources of the PVCs and `hostPath` volumes that a pod can write.
pub(super) fn writable_volumes(pod: &Pod) -> Vec<(&str, VolumeSource)> {
    let spec = spec_of(pod);
    let is_writable = |volume: &&Volume| {
        all_containers(spec).any(|container| {
            let mut mounts = container.volume_mounts.iter().flatten();
            mounts.any(|mount| mount.name == volume.name && mount.read_only != Some(true))
        })
    };

    let volumes = spec.volumes.iter().flatten().filter(is_writable);
    volumes.filter_map(|volume| Some((volume.name.as_str(), writable_source(pod, volume)?))).collect()
}

fn writable_source(pod: &Pod, volume: &Volume) -> Option<VolumeSource> {
    if let Some(host) = &volume.host_path {
        return Some(VolumeSource::HostPath(host.path.clone()));
    }

    let name = if volume.ephemeral.is_some() {
        format!("{}-{}", pod.metadata.name.as_ref()?, volume.name)
    } else {
        let claim = volume.persistent_volume_claim.as_ref();
        claim.filter(|claim| claim.read_only != Some(true))?.claim_name.clone()
    };
    Some(VolumeSource::Claim { namespace: pod.metadata.namespace.clone()?, name })
}

/// The processes of a pod, and what they hold.
#[derive(Default)]
pub(super) struct Processes {
    /// The amount of each deleted file that is still open, by device and inode.
    pub(super) deleted: HashMap<(u64, u64), i64>,
    pub(super) pids: Vec<String>,
}

/// Measures bytes or inodes on one file system.
#[derive(Clone)]
pub(super) struct Meter {
    pub(super) signal: Signal,
    pub(super) filesystem: Filesystem,
    /// Whether the containers' writable layers are on this file system.
    pub(super) has_layers: bool,
}

impl Meter {
    fn amount(&self, usage: &FilesystemUsage) -> i64 {
        if self.signal.counts_inodes() { usage.inodes_used } else { usage.used_bytes }.cast_signed()
    }

    fn holds(&self, path: &Path) -> bool {
        self.filesystem.holds(path)
    }

    /// Measures a pod's writable layers, logs and `emptyDir` volumes.
    pub(super) async fn ephemeral(&self, config: &NodeConfig, pod: &Pod, stats: &PodSandboxStats) -> i64 {
        let storage = Storage::measure(config, pod, stats).await;

        let layers = storage.layers.values().filter(|_| self.has_layers);
        let directories = storage.logs.values().chain(storage.empty_dirs.values());
        let directories = directories.filter(|usage| self.holds(&usage.mountpoint));
        layers.chain(directories).map(|usage| self.amount(usage)).sum()
    }

    /// Returns the directories on this file system that a pod can write and that outlive it.
    pub(super) async fn volumes(
        &self,
        config: &NodeConfig,
        pod: &PodSnapshot,
    ) -> Vec<(PathBuf, VolumeSource)> {
        let mut found = Vec::new();
        for (name, source) in writable_volumes(&pod.pod) {
            let Some(path) = pod.mounted.path(name) else { continue };

            // This skips what is not a directory, and a file server that does not respond.
            if matches!(space(&path.join(".")).await, Some(Ok(_)))
                && self.holds(path)
                && let Ok(path) = path.canonicalize()
                && !(matches!(source, VolumeSource::HostPath(_))
                    && has_files_of_others(config, &pod.pod, &path))
            {
                found.push((path, source));
            }
        }
        found
    }

    /// Returns the directories of the `local-path` volumes on this file system, including those that no pod uses.
    pub(super) fn provisioned(&self, config: &NodeConfig) -> Vec<PathBuf> {
        let directory = config.local_path_dir.canonicalize().ok().filter(|directory| self.holds(directory));
        directory.iter().flat_map(|directory| entries(directory)).filter(|path| self.holds(path)).collect()
    }

    /// Measures directories, skipping those that are gone.
    pub(super) async fn directories(&self, paths: Vec<PathBuf>) -> HashMap<PathBuf, i64> {
        let meter = self.clone();
        let walk = move || {
            let present = paths.into_iter().filter(|path| meter.holds(path));
            present.map(|path| (path.clone(), meter.amount(&measure(&path)))).collect()
        };
        tokio::task::spawn_blocking(walk).await.unwrap_or_default()
    }

    /// Inspects the processes of these pods, by UID.
    pub(super) async fn processes(&self, uids: Vec<Box<str>>) -> HashMap<Box<str>, Processes> {
        let meter = self.clone();
        let scan = move || {
            let mut pods: HashMap<Box<str>, Processes> = HashMap::new();
            for process in entries(Path::new("/proc")) {
                // systemd spells a UID with underscores.
                let cgroups =
                    fs::read_to_string(process.join("cgroup")).unwrap_or_default().replace('_', "-");
                if let Some(uid) = uids.iter().find(|uid| cgroups.contains(&***uid))
                    && let Some(pid) = process.file_name().and_then(|pid| pid.to_str())
                {
                    let pod = pods.entry(uid.clone()).or_default();
                    pod.deleted.extend(meter.deleted_files_of(&process, pid));
                    pod.pids.push(pid.to_owned());
                }
            }
            pods
        };
        tokio::task::spawn_blocking(scan).await.unwrap_or_default()
    }

    /// Returns the device, inode and amount of each deleted file that a process holds open. Blocks.
    fn deleted_files_of(&self, process: &Path, pid: &str) -> Vec<((u64, u64), i64)> {
        // A file in a writable layer has the device of the container's overlay.
        let overlay = process.join("root").metadata().ok().filter(|_| self.has_layers).map(|root| root.dev());
        let mounts = LazyCell::new(|| self.filesystem.mounts_in(pid));
        let is_mounted = |fd: &Path| {
            let id = fd.file_name().and_then(|fd| mount_table::id_of_descriptor(pid, fd.display()));
            id.is_some_and(|id| mounts.contains(&id))
        };

        // Unlike `stat`, reading the link does not wait for a file server.
        let is_unlinked = |fd: &PathBuf| {
            fs::read_link(fd)
                .is_ok_and(|target| target.as_os_str().as_encoded_bytes().ends_with(b" (deleted)"))
        };
        let files = entries(&process.join("fd")).filter(is_unlinked);

        files
            .filter_map(|fd| {
                let file = fd.metadata().ok()?;
                (file.nlink() == 0 && (Some(file.dev()) == overlay || is_mounted(&fd))).then_some(file)
            })
            .map(move |file| {
                let usage =
                    FilesystemUsage { used_bytes: file.blocks() * 512, inodes_used: 1, ..Default::default() };
                ((file.dev(), file.ino()), self.amount(&usage))
            })
            .collect()
    }
}

/// Whether a `hostPath` overlaps the directories in which the node keeps the files of all pods, as `/var/log` does. Its
/// growth says nothing about the pod that mounts it.
fn has_files_of_others(config: &NodeConfig, pod: &Pod, path: &Path) -> bool {
    let meta = &pod.metadata;
    let [namespace, name, uid] =
        [&meta.namespace, &meta.name, &meta.uid].map(|field| field.as_deref().unwrap_or_default());
    let logs = config.pod_log_dir(namespace, name, uid);

    [&config.root_dir, &config.kubelet_dir, &config.local_path_dir, &logs]
        .into_iter()
        .filter_map(|own| own.canonicalize().ok())
        .any(|own| own.starts_with(path) || path.starts_with(own))
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}
