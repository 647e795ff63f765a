//! Reads the usage of containers and pods on demand.

use super::{Container, Inner, Phase, Sandbox, now};
use crate::cri::{ContainerStats, FilesystemUsage, ImageFsInfo, NamespaceMode, PodSandboxStats};
use crate::usage::{measure, network_of};

/// Whether a writable layer's measurement is still fresh. It expires after one millisecond per file, or a minute at
/// most.
fn is_recent(usage: &FilesystemUsage) -> bool {
    now().abs_diff(usage.timestamp) / 1_000_000 < usage.inodes_used.clamp(1000, 60_000)
}

/// The writable layer of the container with this directory, and the volumes that its image declares.
fn written(directory: &std::path::Path) -> FilesystemUsage {
    let (mut usage, volumes) =
        (measure(&directory.join("upper")), measure(&directory.join(super::declared_volumes::DIRECTORY)));
    usage.used_bytes += volumes.used_bytes;
    usage.inodes_used += volumes.inodes_used;
    usage
}

/// Returns the usage of a container, or `None` if it is not running. Blocks.
pub(crate) fn container(inner: &Inner, container: &Container) -> Option<ContainerStats> {
    if !matches!(*container.phase.borrow(), Phase::Running { .. }) {
        return None;
    }
    let record = container.record.lock().clone();
    let stats = inner.cgroups.stats(&record.cgroup, now())?;
    let known = inner.writable.lock().get(&record.id).cloned().filter(is_recent);
    let writable = known.unwrap_or_else(|| {
        let usage = written(&inner.directories.container(&record.id));
        inner.writable.lock().insert(record.id.clone(), usage.clone());
        usage
    });
    Some(ContainerStats {
        id: record.id,
        pod_sandbox_id: record.sandbox_id,
        metadata: record.config.metadata,
        labels: record.config.labels,
        cpu: stats.cpu,
        memory: stats.memory,
        writable_layer: Some(writable),
        io: stats.io,
        pids: stats.pids,
    })
}

/// Usage of a pod. Blocks.
pub(crate) fn sandbox(inner: &Inner, sandbox: &Sandbox) -> PodSandboxStats {
    let record = sandbox.record.lock().clone();
    let stats = inner.cgroups.stats(&record.cgroup, now()).unwrap_or_default();
    let own = record.config.security_context.namespace_options.network == NamespaceMode::Pod;
    // The shim is in the pod's network namespace, so it sees the pod's interfaces.
    let network = if own && *sandbox.alive.borrow() { network_of(record.shim) } else { Vec::new() };
    let containers = inner.containers_of(&record.id).iter().filter_map(|c| container(inner, c)).collect();
    PodSandboxStats {
        id: record.id,
        metadata: record.config.metadata,
        labels: record.config.labels,
        cpu: stats.cpu,
        memory: stats.memory,
        pids: stats.pids,
        network,
        containers,
    }
}

/// Disk usage of images and writable layers. Blocks, for as long as it takes to walk them.
pub(crate) fn image_fs(inner: &Inner) -> ImageFsInfo {
    let image_filesystem = measure(inner.store.root());
    let directory = inner.directories.root.join("containers");
    let mut container_filesystem =
        FilesystemUsage { timestamp: now(), mountpoint: directory.clone(), ..Default::default() };
    let ids: Vec<String> = inner.containers.lock().keys().cloned().collect();
    for id in ids {
        let usage = written(&directory.join(id));
        container_filesystem.used_bytes += usage.used_bytes;
        container_filesystem.inodes_used += usage.inodes_used;
    }
    ImageFsInfo { image_filesystem, container_filesystem }
}
