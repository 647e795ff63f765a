//! The results of one simulation, as they appear in JSON. Shares are from 0 to 1.

use super::sizes::Size;
use crate::span::{Millis, to_seconds};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Outcome {
    pub(crate) seed: u64,
    /// The time of the last change.
    pub(crate) duration_seconds: f64,
    /// The time from the start over which utilisation, fragmentation and the states of nodes are averaged.
    pub(crate) averaged_seconds: f64,
    pub(crate) jobs: Jobs,
    /// From arrival to the first start, of the jobs that started.
    pub(crate) wait_seconds: Option<Waits>,
    /// The mean over the jobs that completed or were stopped at their time limit.
    pub(crate) bounded_slowdown: Option<f64>,
    pub(crate) resources: Vec<ResourceOutcome>,
    pub(crate) preemptions: u64,
    /// The pods that a rebalancer evicted.
    pub(crate) moves: u64,
    /// The pods that were lost with their nodes.
    pub(crate) lost_pods: u64,
    /// The run time that jobs had to repeat.
    pub(crate) lost_pod_hours: f64,
    /// The mean number of nodes with a pod.
    pub(crate) nodes_in_use: f64,
    /// The share of node time with more than 90 % of the CPU in use, if the workload specifies usage.
    pub(crate) overloaded: Option<f64>,
    pub(crate) namespaces: Vec<NamespaceOutcome>,
    pub(crate) sizes: Vec<SizeOutcome>,
    /// The scheduler's most frequent messages, each with its number of jobs.
    pub(crate) never_started_reasons: Vec<(String, u64)>,
    /// The percentiles 0 to 100 of the wait, in seconds.
    #[serde(skip)]
    pub(crate) wait_percentiles: Vec<f64>,
    #[serde(skip)]
    pub(crate) series: Vec<Point>,
    #[serde(skip)]
    pub(crate) placements: Vec<Placement>,
    /// The real time of each planning pass. It differs between runs, so it is not part of the report.
    #[serde(skip)]
    pub(crate) pass_durations: Vec<Duration>,
    #[serde(skip)]
    pub(crate) notes: BTreeSet<String>,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Jobs {
    pub(crate) arrived: u64,
    pub(crate) started: u64,
    pub(crate) never_started: u64,
    /// The jobs that have lost a node, and were still waiting for another when they or the simulation ended.
    pub(crate) left_without_node: u64,
    /// The pods with a PVC that were bound elsewhere, because their recorded node was gone.
    pub(crate) moved_with_volume: u64,
    pub(crate) completed: u64,
    /// The jobs that were stopped at their time limit.
    pub(crate) killed: u64,
    /// In a replay, the jobs that started both in the cluster and here.
    pub(crate) recorded: u64,
    /// Those of them that started on the same node.
    pub(crate) on_recorded_node: u64,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Waits {
    pub(crate) mean: f64,
    pub(crate) p50: f64,
    pub(crate) p90: f64,
    pub(crate) p99: f64,
    pub(crate) max: f64,
}

impl Waits {
    pub(super) fn of(mut waits: Vec<Millis>) -> Option<Self> {
        waits.sort_unstable();
        let at = |percent| percentile(&waits, percent);
        let mean = waits.iter().copied().map(to_seconds).sum::<f64>() / waits.len() as f64;
        Some(Self { mean, p50: at(50)?, p90: at(90)?, p99: at(99)?, max: at(100)? })
    }
}

/// Returns a percentile of ascending times by the nearest rank, in seconds.
pub(super) fn percentile(sorted: &[Millis], percent: usize) -> Option<f64> {
    sorted.get((sorted.len() * percent).div_ceil(100).saturating_sub(1)).copied().map(to_seconds)
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ResourceOutcome {
    pub(crate) name: String,
    /// The requested share of the capacity, over time.
    pub(crate) utilisation: f64,
    pub(crate) allocated_at_end: f64,
    /// The share of the capacity that is free but unusable, over time.
    pub(crate) fragmentation: f64,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NamespaceOutcome {
    pub(crate) name: String,
    pub(crate) jobs: u64,
    pub(crate) wait_seconds: Option<Waits>,
    /// Its share of what all namespaces consumed, by resource.
    pub(crate) shares: BTreeMap<String, f64>,
}

/// The jobs in one range of sizes.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SizeOutcome {
    #[serde(skip)]
    pub(crate) size: Size,
    pub(crate) name: String,
    pub(crate) jobs: u64,
    pub(crate) never_started: u64,
    pub(crate) wait_seconds: Option<Waits>,
}

/// The means over one interval.
#[derive(Debug)]
pub(crate) struct Point {
    /// The end of the interval.
    pub(crate) seconds: f64,
    pub(crate) waiting: f64,
    /// By resource.
    pub(crate) utilisation: Vec<f64>,
    pub(crate) fragmentation: Vec<f64>,
}

/// A binding.
#[derive(Debug)]
pub(crate) struct Placement {
    pub(crate) namespace: String,
    pub(crate) pod: String,
    pub(crate) arrival_seconds: f64,
    pub(crate) bound_seconds: f64,
    pub(crate) node: String,
    pub(crate) gpu_device: Option<u16>,
    pub(crate) recorded_node: Option<String>,
}
