//! Reports the usage of containers and pods, combining the runtime's statistics with those of their cgroups.

use super::{RemoteRuntime, SANDBOX, decode, wire};
use crate::cri::*;
use crate::runc::{blocking, now};
use std::collections::HashMap;

impl RemoteRuntime {
    pub(super) async fn usage_of_containers(&self, filter: ContainerFilter) -> Result<Vec<ContainerStats>> {
        let filter = Some(wire::ContainerStatsFilter {
            id: filter.id.unwrap_or_default(),
            pod_sandbox_id: filter.pod_sandbox_id.unwrap_or_default(),
            label_selector: self.owned(filter.label_selector),
        });
        let answer: wire::ListContainerStatsResponse =
            self.call("ListContainerStats", &wire::ListContainerStatsRequest { filter }).await?;
        let mut all = Vec::new();
        for stats in answer.stats {
            // An exited container has only file system usage.
            let (Some(about), Some(cpu), Some(memory)) = (stats.attributes, stats.cpu, stats.memory) else {
                continue;
            };
            let pod_sandbox_id = decode::annotation(&about.annotations, SANDBOX);
            let Ok(pod) = self.config_of(&pod_sandbox_id).await else { continue };
            let stats = ContainerStats {
                id: about.id,
                pod_sandbox_id,
                metadata: decode::metadata(about.metadata),
                labels: about.labels,
                cpu: CpuUsage {
                    timestamp: cpu.timestamp,
                    usage_core_nano_seconds: decode::amount(cpu.amount),
                    ..CpuUsage::default()
                },
                memory: MemoryUsage {
                    timestamp: memory.timestamp,
                    working_set_bytes: decode::amount(memory.amount),
                    ..MemoryUsage::default()
                },
                writable_layer: stats.writable_layer.map(decode::filesystem),
                io: Vec::new(),
                pids: 0,
            };
            all.push((pod, stats));
        }
        let cgroups = self.cgroups.clone();
        let completed = all.into_iter().map(move |(pod, stats)| {
            match cgroups.container_stats(&pod.cgroup_parent, &stats.id) {
                Some(CgroupStats { cpu, memory, io, pids }) => {
                    ContainerStats { cpu, memory, io, pids, ..stats }
                }
                None => stats,
            }
        });
        blocking(|| Ok(completed.collect())).await
    }

    pub(super) async fn usage_of_pods(&self, filter: PodSandboxFilter) -> Result<Vec<PodSandboxStats>> {
        let mut containers: HashMap<String, Vec<ContainerStats>> = HashMap::new();
        for stats in self
            .usage_of_containers(ContainerFilter {
                pod_sandbox_id: filter.id.clone(),
                ..ContainerFilter::default()
            })
            .await?
        {
            containers.entry(stats.pod_sandbox_id.clone()).or_default().push(stats);
        }
        let mut all = Vec::new();
        for wire::Text { text: id } in self.sandboxes::<wire::Ids>(filter).await?.items {
            all.extend(self.config_of(&id).await.map(|pod| (id, pod)));
        }
        let cgroups = self.cgroups.clone();
        let read = all.into_iter().map(move |(id, pod)| {
            let CgroupStats { cpu, memory, pids, .. } =
                cgroups.files.stats(&cgroups.path(&pod.cgroup_parent), now()).unwrap_or_default();
            let network =
                cgroups.process_in_pod(&pod.cgroup_parent).map(crate::usage::network_of).unwrap_or_default();
            let containers = containers.remove(&id).unwrap_or_default();
            PodSandboxStats {
                id,
                metadata: pod.metadata.clone(),
                labels: pod.labels.clone(),
                cpu,
                memory,
                pids,
                network,
                containers,
            }
        });
        blocking(|| Ok(read.collect())).await
    }
}
