//! Ends pods when the machine runs short of memory, disk, inodes or processes, and those that write more than their limit.
//!
//! One pod goes at a time, and the next one only when what the first had is free. Static and critical pods stay.

pub(crate) mod storage;
pub(crate) mod thresholds;

use crate::events::{Severity, Subject};
use crate::images::collect::Collector;
use crate::pod::actions::Shared;
use crate::pod::model::spec_of;
use crate::pod::worker::{Failure, Handle};
use crate::pods::admission::is_critical;
use crate::quantity::from_bytes;
use crate::{host_facts, qos};
use orlop_container::cri::{LinuxContainerResources, PodSandboxStats};
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, Instant};
use storage::Storage;
use thresholds::{History, Readings, Signal, Threshold};

/// Between two looks at the machine, which take a few system calls.
const EVERY: Duration = Duration::from_secs(1);
/// Between two looks at pods with limits, whose files are counted; and after an eviction that found nobody.
const SELDOM: Duration = Duration::from_secs(10);
/// How long the end of a pod is waited for, beyond its grace.
const CLEANUP: Duration = Duration::from_secs(30);

/// See the module.
pub(crate) struct Evictor {
    pub(crate) node: Arc<Shared>,
    pub(crate) images: Collector,
}

/// Who uses more than it requested goes first, then the lowest priority, then who is farthest above.
fn rank(signal: Signal, priority: i32, used: i64, requested: i64) -> impl Ord {
    let can_be_requested = matches!(signal, Signal::Memory | Signal::NodeFs | Signal::ImageFs);
    (can_be_requested && used <= requested, priority, Reverse(used - requested))
}

impl Evictor {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        self.keep_reserve().await;
        tokio::join!(self.watch_machine(), self.watch_limits());
    }

    /// Holds all pods together to the memory that is not reserved.
    async fn keep_reserve(&self) {
        let (node, root) = (&self.node, format!("/{}", self.node.config.cgroup_root));
        let note = node.config.root_dir.join("reserve.json");
        let limit = match node.config.reserved_memory_bytes {
            0 if !note.exists() => return,
            0 => -1,
            reserved => node.memory_capacity - reserved,
        };
        let noted = crate::notes::write(&note, &limit).map_err(|e| e.to_string());
        let limited = node
            .runtime
            .limit_cgroup(
                &root,
                LinuxContainerResources { memory_limit_in_bytes: limit, ..Default::default() },
            )
            .await;
        if let Err(error) = noted.and(limited.map_err(|e| e.to_string())) {
            tracing::warn!(error, "pods cannot be kept from the reserved memory");
        }
    }

    fn readings(&self) -> Readings {
        let (node, config) = (&self.node, &self.node.config);
        let mut memory = host_facts::memory_usage().available_bytes.cast_signed();
        if config.reserved_memory_bytes > 0
            && let Some(pods) = node.runtime.cgroup_stats(&format!("/{}", config.cgroup_root))
        {
            memory = memory.min(
                node.memory_capacity
                    - config.reserved_memory_bytes
                    - pods.memory.working_set_bytes.cast_signed(),
            );
        }
        let mut readings = Readings::from([
            (Signal::Memory, (memory, node.memory_capacity)),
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

    async fn watch_machine(&self) {
        let mut history = History::default();
        loop {
            let due = history.observe(&self.node.config.eviction, &self.readings(), Instant::now());
            let now: Vec<_> = history.conditions.keys().copied().collect();
            self.node.pressures.send_if_modified(|before| std::mem::replace(before, now.clone()) != now);
            let is_stuck = match due {
                Some(threshold) => !self.relieve(threshold).await,
                None => false,
            };
            tokio::time::sleep(if is_stuck { SELDOM } else { EVERY }).await;
        }
    }

    fn candidates(&self) -> Vec<Arc<Handle>> {
        let may_go = |pod: &Arc<Handle>| {
            let published = pod.published.borrow();
            !pod.is_static && !published.over && !is_critical(&published.pod)
        };
        self.node.registry.all().into_iter().filter(may_go).collect()
    }

    async fn stats(&self, pod: &Handle) -> Option<PodSandboxStats> {
        self.node.runtime.pod_sandbox_stats(&pod.published().sandbox_id?).await.ok()
    }

    /// Whether anything could be done.
    async fn relieve(&self, threshold: Threshold) -> bool {
        let (signal, resource, node) = (threshold.signal, threshold.signal.resource(), &self.node);
        node.recorder.record(
            Subject::node(&node.config.node_name),
            Severity::Warning,
            "EvictionThresholdMet",
            format!("Attempting to reclaim {resource}"),
        );
        if signal.condition() == "DiskPressure" {
            self.images.remove_unused().await;
        }
        let Some((left, all)) =
            self.readings().remove(&signal).filter(|&(left, all)| left < threshold.of(all))
        else {
            return true;
        };
        let mut ranked = Vec::new();
        for handle in self.candidates() {
            let (pod, Some(stats)) = (handle.published().pod, self.stats(&handle).await) else { continue };
            let (used, requested) = match signal {
                Signal::Memory => (stats.memory.working_set_bytes, qos::requests_of(spec_of(&pod)).memory),
                Signal::Pids => (stats.pids, 0),
                Signal::NodeFs | Signal::ImageFs => (
                    Storage::measure(node, &pod, &stats).await.total().0,
                    qos::request_of(spec_of(&pod), resource),
                ),
                Signal::NodeFsInodes | Signal::ImageFsInodes => {
                    (Storage::measure(node, &pod, &stats).await.total().1, 0)
                }
            };
            ranked.push((spec_of(&pod).priority.unwrap_or(0), used.cast_signed(), requested, handle));
        }
        let Some((_, used, requested, pod)) = ranked
            .into_iter()
            .min_by_key(|&(priority, used, requested, _)| rank(signal, priority, used, requested))
        else {
            return false;
        };
        let [least, left, used, requested] =
            [threshold.of(all), left, used, requested].map(|amount| from_bytes(amount).0);
        let message = format!(
            "The node was low on resource: {resource}. Threshold quantity: {least}, available: {left}. The pod was using {used}, request is {requested}. "
        );
        let grace = threshold.grace.map_or(0, |_| node.config.eviction.max_pod_grace_period);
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

    async fn watch_limits(&self) {
        loop {
            tokio::time::sleep(SELDOM).await;
            for handle in self.candidates() {
                let pod = handle.published().pod;
                if storage::has_limits(&pod)
                    && let Some(stats) = self.stats(&handle).await
                    && let Some((signal, message)) =
                        Storage::measure(&self.node, &pod, &stats).await.excess(&pod)
                {
                    // Its own fault, which a Job is to count.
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
        let (node, before) = (&self.node, pod.published());
        let (namespace, name) =
            (before.pod.metadata.namespace.as_deref(), before.pod.metadata.name.as_deref());
        tracing::warn!(namespace, name, why = %failure.message, "evicting a pod");
        *node.evictions.lock().entry(signal).or_default() += 1;
        let until = Instant::now() + CLEANUP + Duration::from_secs(failure.grace.unwrap_or(0).unsigned_abs());
        pod.fail(failure);
        while !pod.published.borrow().over || node.config.pod_dir(&pod.uid).exists() {
            if Instant::now() > until {
                return;
            }
            tokio::time::sleep(EVERY / 10).await;
        }
        // What its containers wrote would stay as long as its object.
        if let Some(sandbox) = before.sandbox_id
            && let Err(error) = node.runtime.remove_pod_sandbox(&sandbox).await
        {
            tracing::warn!(namespace, name, %error, "the containers of an evicted pod stayed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_go_in_upstreams_order() {
        // Priority, use and request.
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
