//! Measures a pod's ephemeral storage and checks it against the pod's limits.

use crate::config::NodeConfig;
use crate::pod::ephemeral::all_containers;
use crate::pod::model::spec_of;
use crate::quantity::{from_bytes, whole};
use crate::volumes::layout::volume_path;
use orlop_container::cri::{FilesystemUsage, PodSandboxStats};
use orlop_container::usage::measure;
use orlop_types::QuantityText as Quantity;
use orlop_types::core::v1::{Container, Pod, Volume};
use std::collections::BTreeMap;

/// A pod's disk usage, by container and volume name.
#[derive(Default)]
pub(crate) struct Storage {
    pub(crate) layers: BTreeMap<String, FilesystemUsage>,
    pub(crate) logs: BTreeMap<String, FilesystemUsage>,
    pub(crate) empty_dirs: BTreeMap<String, FilesystemUsage>,
}

fn of_container(container: &Container) -> Option<&Quantity> {
    container.resources.as_ref()?.limits.as_ref()?.get("ephemeral-storage")
}

fn of_volume(volume: &Volume) -> Option<&Quantity> {
    volume.empty_dir.as_ref()?.size_limit.as_ref()
}

pub(super) fn has_limits(pod: &Pod) -> bool {
    all_containers(spec_of(pod)).any(|c| of_container(&c).is_some())
        || spec_of(pod).volumes.iter().flatten().any(|v| of_volume(v).is_some())
}

impl Storage {
    pub(crate) async fn measure(config: &NodeConfig, pod: &Pod, stats: &PodSandboxStats) -> Self {
        let (m, spec) = (&stats.metadata, spec_of(pod));
        let logs = config.pod_log_dir(&m.namespace, &m.name, &m.uid);
        let logs: Vec<_> = all_containers(spec).map(|c| (c.name.clone(), logs.join(&c.name))).collect();
        // The kernel enforces the size of a memory-backed volume.
        let on_disk = spec.volumes.iter().flatten().filter(|v| {
            v.empty_dir.as_ref().is_some_and(|dir| dir.medium.as_ref().is_none_or(String::is_empty))
        });
        let directories = [
            logs,
            on_disk
                .map(|v| (v.name.clone(), volume_path(&config.pod_dir(&m.uid), "empty-dir", &v.name)))
                .collect(),
        ];
        let measured = tokio::task::spawn_blocking(|| {
            directories
                .map(|all| all.into_iter().map(|(name, directory)| (name, measure(&directory))).collect())
        });
        let [logs, empty_dirs] = measured.await.unwrap_or_default();
        Self {
            layers: stats
                .containers
                .iter()
                .filter_map(|c| Some((c.metadata.name.clone(), c.writable_layer.clone()?)))
                .collect(),
            logs,
            empty_dirs,
        }
    }

    /// Returns the total bytes and inodes.
    pub(crate) fn total(&self) -> (u64, u64) {
        let all = self.layers.values().chain(self.logs.values()).chain(self.empty_dirs.values());
        all.fold((0, 0), |(bytes, inodes), one| (bytes + one.used_bytes, inodes + one.inodes_used))
    }

    /// Returns the eviction signal and the kubelet's message if the pod exceeds a limit.
    pub(super) fn excess(&self, pod: &Pod) -> Option<(&'static str, String)> {
        let spec = spec_of(pod);
        let used = |of: &BTreeMap<String, FilesystemUsage>, name: &str| {
            of.get(name).map_or(0, |usage| usage.used_bytes)
        };
        let exceeds = |used: u64, limit: &Quantity| {
            whole(&limit.0).is_some_and(|limit| limit > 0 && used > limit.unsigned_abs())
        };
        for volume in spec.volumes.iter().flatten() {
            if let Some(Quantity(limit)) =
                of_volume(volume).filter(|limit| exceeds(used(&self.empty_dirs, &volume.name), limit))
            {
                return Some((
                    "emptydirfs.limit",
                    format!("Usage of EmptyDir volume {:?} exceeds the limit {limit:?}. ", volume.name),
                ));
            }
        }
        let sum = from_bytes(crate::qos::limit_of(spec, "ephemeral-storage"));
        if exceeds(self.total().0, &sum) {
            return Some((
                "ephemeralpodfs.limit",
                format!(
                    "Pod ephemeral local storage usage exceeds the total limit of containers {}. ",
                    sum.0
                ),
            ));
        }
        all_containers(spec).find_map(|c| {
            let Quantity(limit) = of_container(&c)
                .filter(|limit| exceeds(used(&self.layers, &c.name) + used(&self.logs, &c.name), limit))?;
            Some((
                "ephemeralcontainerfs.limit",
                format!("Container {} exceeded its local ephemeral storage limit {limit:?}. ", c.name),
            ))
        })
    }
}
