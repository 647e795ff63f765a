//! Evicts pods when the node is low on memory, disk space, inodes or PIDs, and pods that exceed their ephemeral storage
//! limits.
//!
//! Pods are evicted one at a time, each after the resources of the previous one are freed. Static and critical pods are
//! never evicted. Under disk pressure, a pod is evicted ([`disk`]) or kept from starting ([`holds`]) only if that frees
//! space on the file system that is low, or stops it from filling.

mod consumers;
mod disk;
pub(crate) mod expendable;
mod fanotify;
mod filesystem;
mod finished;
pub(crate) mod holds;
mod rule;
pub(crate) mod storage;
pub(crate) mod thresholds;
mod writers;

use crate::config::NodeConfig;
use crate::events::{Recorder, Severity, Subject};
use crate::images::collect::Collector;
use crate::pod::handle::{Failure, Handle};
use crate::pod::model::{is_critical, spec_of};
use crate::quantity::from_bytes;
use crate::registry::Registry;
use crate::{host_facts, qos};
use holds::Holds;
use orlop_apimachinery::ErrorChain;
use orlop_container::Runtime;
use orlop_container::cri::{LinuxContainerResources, PodSandboxStats};
use orlop_record::{Bare, Record};
use parking_lot::Mutex;
use rule::Shortage;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use storage::Storage;
use thresholds::{DISK_PRESSURE, History, Readings, Signal, Threshold};
use tokio::sync::watch;

/// The interval between checks of the node, which take a few system calls.
const MONITOR_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between checks of storage limits, which walk the pods' files. It also applies after an eviction found
/// no candidate.
const SLOW_INTERVAL: Duration = Duration::from_secs(10);
/// How long to wait for an evicted pod to stop, in addition to its grace period.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of evictions by signal, for `kubelet_evictions`.
pub(crate) type EvictionCounts = Mutex<BTreeMap<&'static str, u64>>;

/// Monitors the node and evicts pods.
pub(crate) struct Evictor {
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) recorder: Recorder,
    pub(crate) holds: Arc<Holds>,
    /// In bytes.
    pub(crate) memory_capacity: i64,
    /// Publishes the node's pressure conditions.
    pub(crate) pressures: watch::Sender<Vec<&'static str>>,
    /// Publishes which file systems are low, and their largest volumes.
    pub(crate) disk_summary: watch::Sender<String>,
    pub(crate) evictions: Arc<EvictionCounts>,
    pub(crate) images: Collector,
}

/// Orders pods for eviction: first those that exceed their request, then by lowest priority, then by largest excess.
fn rank(signal: Signal, priority: i32, used: i64, requested: i64) -> impl Ord {
    let can_be_requested = matches!(signal, Signal::Memory | Signal::NodeFs | Signal::ImageFs);
    (can_be_requested && used <= requested, priority, Reverse(used - requested))
}

fn is_evictable(pod: &Arc<Handle>) -> bool {
    let published = pod.published.borrow();
    !pod.is_static && !published.is_finished && !is_critical(&published.pod)
}

fn usage_message(used: i64, requested: i64) -> String {
    format!("The pod was using {}, request is {}. ", from_bytes(used).0, from_bytes(requested).0)
}

impl Evictor {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        self.enforce_reserved_memory().await;

        // The first reading comes first, because holds from before a restart end if there is no pressure.
        let (disk_thresholds, due) = watch::channel(Vec::new());
        tokio::join!(biased; self.monitor_node(disk_thresholds), self.monitor_disks(due), self.monitor_limits(), expendable::run(&self.config, &self.recorder));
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
        if let Err(error) = Bare(limit).write_file_and_directory(&file) {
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

    /// Returns the current reading, if it is below the threshold.
    fn shortage(&self, threshold: Threshold) -> Option<Shortage> {
        let signal = threshold.signal;
        let (available, capacity) = self.readings().remove(&signal)?;

        let threshold = threshold.of(capacity);
        (available < threshold).then_some(Shortage { signal, threshold, available, capacity })
    }

    /// Publishes the pressure conditions and the disk thresholds that are due, and reclaims memory and PIDs.
    async fn monitor_node(&self, disk_thresholds: watch::Sender<Vec<Threshold>>) {
        let mut history = History::default();
        loop {
            let due = history.observe(&self.config.eviction, &self.readings(), Instant::now());
            let now: Vec<_> = history.conditions.keys().copied().collect();
            self.pressures.send_if_modified(|before| std::mem::replace(before, now.clone()) != now);

            let (disks, others): (Vec<_>, Vec<_>) =
                due.into_iter().partition(|threshold| threshold.signal.condition() == DISK_PRESSURE);
            disk_thresholds.send_replace(disks);

            let is_stuck = match others.first() {
                Some(&threshold) => !self.reclaim(threshold).await,
                None => false,
            };
            orlop_polling::tick(if is_stuck { SLOW_INTERVAL } else { MONITOR_INTERVAL }).await;
        }
    }

    fn candidates(&self) -> Vec<Arc<Handle>> {
        self.registry.all().into_iter().filter(is_evictable).collect()
    }

    async fn stats(&self, pod: &Handle) -> Option<PodSandboxStats> {
        self.runtime.pod_sandbox_stats(&pod.published().sandbox_id?).await.ok()
    }

    fn report_threshold(&self, signal: Signal) {
        self.recorder.record(
            Subject::node(&self.config.node_name),
            Severity::Warning,
            "EvictionThresholdMet",
            format!("Attempting to reclaim {}", signal.resource()),
        );
    }

    /// Reclaims memory or PIDs by evicting a pod. Returns `false` if there is none to evict.
    async fn reclaim(&self, threshold: Threshold) -> bool {
        let signal = threshold.signal;
        self.report_threshold(signal);
        let Some(shortage) = self.shortage(threshold) else { return true };

        let mut ranked = Vec::new();
        for handle in self.candidates() {
            let Some(stats) = self.stats(&handle).await else { continue };
            let pod = handle.published().pod;
            let (used, requested) = match signal {
                Signal::Memory => (stats.memory.working_set_bytes, qos::requests_of(spec_of(&pod)).memory),
                _ => (stats.pids, 0),
            };
            ranked.push((spec_of(&pod).priority.unwrap_or(0), used.cast_signed(), requested, handle));
        }

        let chosen = ranked
            .into_iter()
            .min_by_key(|&(priority, used, requested, _)| rank(signal, priority, used, requested));
        let Some((_, used, requested, pod)) = chosen else { return false };
        self.evict_for(threshold, shortage, &pod, &usage_message(used, requested)).await;
        true
    }

    /// Evicts a pod because the node is low on a resource. `cause` says why this pod was chosen.
    async fn evict_for(&self, threshold: Threshold, shortage: Shortage, pod: &Handle, cause: &str) {
        let message = format!(
            "The node was low on resource: {}. Threshold quantity: {}, available: {}. {cause}",
            shortage.signal.resource(),
            from_bytes(shortage.threshold).0,
            from_bytes(shortage.available).0,
        );

        let failure = Failure {
            reason: "Evicted".into(),
            disruption: Some(message.as_str().into()),
            message: message.into(),
            grace: Some(threshold.grace.map_or(0, |_| self.config.eviction.max_pod_grace_period)),
        };
        self.evict(pod, shortage.signal.name(), failure).await;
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
