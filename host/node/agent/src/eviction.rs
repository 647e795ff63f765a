//! Evicts pods when the node is low on memory, disk space, inodes or PIDs, and pods that exceed their ephemeral storage
//! limits.
//!
//! Pods are evicted one at a time, each after the resources of the previous one are freed. Static and critical pods are
//! never evicted. Under disk pressure, what finished pods have left and unused images are removed first.

mod finished;
mod local_volumes;
pub(crate) mod storage;
pub(crate) mod thresholds;

use crate::config::NodeConfig;
use crate::events::{Recorder, Severity, Subject};
use crate::images::collect::Collector;
use crate::pod::handle::{Failure, Handle};
use crate::pod::model::{is_critical, spec_of};
use crate::quantity::from_bytes;
use crate::registry::Registry;
use crate::{host_facts, qos};
use orlop_apimachinery::ErrorChain;
use orlop_container::Runtime;
use orlop_container::cri::{LinuxContainerResources, PodSandboxStats};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use storage::Storage;
use thresholds::{History, Readings, Signal, Threshold};
use tokio::sync::watch;

/// The interval between checks of the node, which take a few system calls.
const MONITOR_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between checks of storage limits, which walk the pods' files. It also applies after an eviction found
/// no candidate, unless the disk is about to run out.
const SLOW_INTERVAL: Duration = Duration::from_secs(10);
/// How long to wait for an evicted pod to stop, in addition to its grace period.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

/// A pod that cannot move to another node is not evicted for disk space if it has written less than this.
const NEGLIGIBLE_BYTES: u64 = 16 << 20;

/// The number of evictions by signal, for `kubelet_evictions`.
pub(crate) type EvictionCounts = Mutex<BTreeMap<&'static str, u64>>;

/// Monitors the node and evicts pods.
pub(crate) struct Evictor {
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) recorder: Recorder,
    pub(crate) volume_sizes: local_volumes::VolumeSizes,
    /// In bytes.
    pub(crate) memory_capacity: i64,
    /// Publishes the node's pressure conditions.
    pub(crate) pressures: watch::Sender<Vec<&'static str>>,
    pub(crate) evictions: Arc<EvictionCounts>,
    pub(crate) images: Collector,
}

/// Orders pods for eviction: first those that exceed their request, then by lowest priority, then by largest excess.
fn rank(signal: Signal, priority: i32, used: i64, requested: i64) -> impl Ord {
    let can_be_requested = matches!(signal, Signal::Memory | Signal::NodeFs | Signal::ImageFs);
    (can_be_requested && used <= requested, priority, Reverse(used - requested))
}

impl Evictor {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        self.enforce_reserved_memory().await;
        tokio::join!(self.monitor_node(), self.monitor_limits());
    }

    /// Limits the cgroup of all pods to the memory that is not reserved.
    async fn enforce_reserved_memory(&self) {
        let root = format!("/{}", self.config.cgroup_root);
        let file = self.config.root_dir.join("reserve.json");
        let limit = match self.config.reserved_memory_bytes {
            0 if !file.exists() => return,
            0 => -1,
            reserved => self.memory_capacity - reserved,
        };
        if let Err(error) = crate::state_file::write(&file, &limit) {
            tracing::warn!(%error, "cannot save the memory limit of the pods' cgroup");
        }
        let limited = self
            .runtime
            .limit_cgroup(
                &root,
                LinuxContainerResources { memory_limit_in_bytes: limit, ..Default::default() },
            )
            .await;
        if let Err(error) = limited {
            tracing::warn!(error = %ErrorChain(&error), "cannot limit pods to the unreserved memory");
        }
    }

    fn readings(&self) -> Readings {
        let config = &self.config;
        let mut memory = host_facts::memory_usage().available_bytes.cast_signed();
        if config.reserved_memory_bytes > 0
            && let Some(pods) = self.runtime.cgroup_stats(&format!("/{}", config.cgroup_root))
        {
            memory = memory.min(
                self.memory_capacity
                    - config.reserved_memory_bytes
                    - pods.memory.working_set_bytes.cast_signed(),
            );
        }
        let mut readings = Readings::from([
            (Signal::Memory, (memory, self.memory_capacity)),
            (Signal::Pids, host_facts::pids()),
        ]);
        readings.extend(
            [Signal::NodeFs, Signal::NodeFsInodes].into_iter().zip(host_facts::disk(config.nodefs())),
        );
        readings.extend(
            [Signal::ImageFs, Signal::ImageFsInodes].into_iter().zip(host_facts::disk(&self.images.path)),
        );
        readings
    }

    async fn monitor_node(&self) {
        let mut history = History::default();
        loop {
            let due = history.observe(&self.config.eviction, &self.readings(), Instant::now());
            let now: Vec<_> = history.conditions.keys().copied().collect();
            self.pressures.send_if_modified(|before| std::mem::replace(before, now.clone()) != now);
            if !now.contains(&"DiskPressure") {
                self.volume_sizes.clear();
            }

            let is_stuck = match due {
                Some(threshold) => !self.reclaim(threshold).await,
                None => false,
            };
            orlop_polling::tick(if is_stuck { SLOW_INTERVAL } else { MONITOR_INTERVAL }).await;
        }
    }

    fn candidates(&self) -> Vec<Arc<Handle>> {
        let is_evictable = |pod: &Arc<Handle>| {
            let published = pod.published.borrow();
            !pod.is_static && !published.is_finished && !is_critical(&published.pod)
        };
        self.registry.all().into_iter().filter(is_evictable).collect()
    }

    async fn stats(&self, pod: &Handle) -> Option<PodSandboxStats> {
        self.runtime.pod_sandbox_stats(&pod.published().sandbox_id?).await.ok()
    }

    /// Returns how much of a disk's resource a pod uses, and how much it has requested. Returns `None` if a `local-path`
    /// volume ties the pod to this node, unless it is about to use up the disk.
    async fn disk_usage(
        &self,
        signal: Signal,
        (left, wanted): (i64, i64),
        pod: &Handle,
        stats: &PodSandboxStats,
    ) -> Option<(u64, i64)> {
        let published = pod.published();
        let (bytes, inodes) = Storage::measure(&self.config, &published.pod, stats).await.total();
        let growth = self.volume_sizes.growth(&published).await;
        let (more_bytes, more_inodes) = growth.unwrap_or_default();

        if growth.is_some() && left > wanted / 2 {
            return None;
        }

        let (used, requested, negligible) = if matches!(signal, Signal::NodeFs | Signal::ImageFs) {
            // A request does not cover a volume.
            let in_volumes = more_bytes + local_volumes::deleted_bytes(&published).await;
            let requested = qos::request_of(spec_of(&published.pod), signal.resource());
            (bytes + in_volumes, if in_volumes > 0 { 0 } else { requested }, NEGLIGIBLE_BYTES)
        } else {
            (inodes + more_inodes, 0, wanted.cast_unsigned())
        };
        (growth.is_none() || used >= negligible).then_some((used, requested))
    }

    /// Reclaims a resource by removing unused files or evicting a pod. Returns `false` if the next attempt can wait.
    async fn reclaim(&self, threshold: Threshold) -> bool {
        let (signal, resource) = (threshold.signal, threshold.signal.resource());
        self.recorder.record(
            Subject::node(&self.config.node_name),
            Severity::Warning,
            "EvictionThresholdMet",
            format!("Attempting to reclaim {resource}"),
        );

        let shortage = || self.readings().remove(&signal).filter(|&(left, all)| left < threshold.of(all));
        if signal.condition() == "DiskPressure" {
            finished::remove_containers(&self.registry, &*self.runtime).await;
            self.images.remove_unused().await;

            let disk = match signal {
                Signal::NodeFs | Signal::NodeFsInodes => self.config.nodefs(),
                _ => &self.images.path,
            };
            if shortage().is_some() {
                finished::remove_large_logs(&self.registry, &self.config, disk).await;
            }
        }
        let Some((left, all)) = shortage() else { return true };

        let mut ranked = Vec::new();
        for handle in self.candidates() {
            let (pod, Some(stats)) = (handle.published().pod, self.stats(&handle).await) else { continue };
            let (used, requested) = match signal {
                Signal::Memory => (stats.memory.working_set_bytes, qos::requests_of(spec_of(&pod)).memory),
                Signal::Pids => (stats.pids, 0),
                _ => match self.disk_usage(signal, (left, threshold.of(all)), &handle, &stats).await {
                    Some(usage) => usage,
                    None => continue,
                },
            };
            ranked.push((spec_of(&pod).priority.unwrap_or(0), used.cast_signed(), requested, handle));
        }
        let Some((_, used, requested, pod)) = ranked
            .into_iter()
            .min_by_key(|&(priority, used, requested, _)| rank(signal, priority, used, requested))
        else {
            // A growing volume must be found before it has taken the store's reserve.
            return signal.condition() == "DiskPressure" && left < NEGLIGIBLE_BYTES.cast_signed() * 4;
        };
        let [least, left, used, requested] =
            [threshold.of(all), left, used, requested].map(|amount| from_bytes(amount).0);
        let message = format!(
            "The node was low on resource: {resource}. Threshold quantity: {least}, available: {left}. The pod was using {used}, request is {requested}. "
        );
        let grace = threshold.grace.map_or(0, |_| self.config.eviction.max_pod_grace_period);
        self.evict(
            &pod,
            signal.name(),
            Failure {
                reason: "Evicted".into(),
                disruption: Some(message.as_str().into()),
                message: message.into(),
                grace: Some(grace),
            },
        )
        .await;
        true
    }

    async fn monitor_limits(&self) {
        loop {
            orlop_polling::tick(SLOW_INTERVAL).await;
            for handle in self.candidates() {
                let pod = handle.published().pod;
                if storage::has_limits(&pod)
                    && let Some(stats) = self.stats(&handle).await
                    && let Some((signal, message)) =
                        Storage::measure(&self.config, &pod, &stats).await.excess(&pod)
                {
                    // The pod caused this itself, so it gets no `DisruptionTarget` and a Job counts the failure.
                    self.evict(
                        &handle,
                        signal,
                        Failure {
                            reason: "Evicted".into(),
                            message: message.into(),
                            disruption: None,
                            grace: Some(0),
                        },
                    )
                    .await;
                }
            }
        }
    }

    async fn evict(&self, pod: &Handle, signal: &'static str, failure: Failure) {
        let before = pod.published();
        let (namespace, name) =
            (before.pod.metadata.namespace.as_deref(), before.pod.metadata.name.as_deref());
        tracing::warn!(namespace, name, why = %failure.message, "evicting a pod");
        *self.evictions.lock().entry(signal).or_default() += 1;
        let until =
            Instant::now() + CLEANUP_TIMEOUT + Duration::from_secs(failure.grace.unwrap_or(0).unsigned_abs());
        pod.fail(failure);
        while !pod.published.borrow().is_finished || self.config.pod_dir(&pod.uid).exists() {
            if Instant::now() > until {
                return;
            }
            tokio::time::sleep(MONITOR_INTERVAL / 10).await;
        }
        // Otherwise the writable layers would stay until the pod's object is deleted.
        if let Some(sandbox) = before.sandbox_id
            && let Err(error) = self.runtime.remove_pod_sandbox(&sandbox).await
        {
            tracing::warn!(namespace, name, error = %ErrorChain(&error), "cannot remove the containers of an evicted pod");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_are_ranked_as_upstream() {
        // Priority, usage and request.
        let order = [(0, 50, 10), (0, 90, 80), (9, 500, 0), (-1, 5, 10), (0, 10, 10)];
        assert!(order.is_sorted_by_key(|&(priority, used, requested)| rank(
            Signal::Memory,
            priority,
            used,
            requested
        )));
        assert!(rank(Signal::Pids, 0, 0, 0) < rank(Signal::Pids, 1, 900, 0));
    }
}
