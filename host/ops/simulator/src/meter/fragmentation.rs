//! Fragmentation: the share of a resource's capacity that is free, but that the workload's pods cannot use.
//!
//! For one size of pod, that is everything free on the nodes where it does not fit, and on the others the remainders of
//! GPUs that are too small for it. The result is the mean over the sizes that request the resource, weighted by their
//! number of pods. Only amounts are considered, and no selectors or taints, so it does not depend on the policy's rules.

use super::{Demand, GPU, NodeState, WHOLE_GPU, ratio};
use crate::workload::Job;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The number of sizes that are considered for each resource.
const MAX_SHAPES: usize = 32;

/// A size of pod.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Shape {
    amounts: Vec<i64>,
    whole_gpus: i64,
    fraction: i64,
}

/// The most frequent sizes.
pub(super) struct Shapes {
    /// By resource, each size with its number of pods.
    by_resource: Vec<Vec<(Shape, u64)>>,
    /// The position of GPUs among the resources.
    gpu: Option<usize>,
}

impl Shapes {
    pub(super) fn of(jobs: &[Job], demands: &[Demand], resources: &[String]) -> Self {
        let mut pods = vec![0; demands.len()];
        jobs.iter().for_each(|job| {
            pods.get_mut(job.template).into_iter().for_each(|count| *count += u64::from(job.pods))
        });
        let mut counts: BTreeMap<Shape, u64> = BTreeMap::new();
        for (Demand { amounts, whole_gpus, fraction, .. }, pods) in demands.iter().zip(pods) {
            *counts
                .entry(Shape { amounts: amounts.clone(), whole_gpus: *whole_gpus, fraction: *fraction })
                .or_default() += pods;
        }
        let mut all: Vec<(Shape, u64)> = counts.into_iter().collect();
        all.sort_by_key(|(_, count)| Reverse(*count));
        let requesting = |resource: usize| {
            let requests_it =
                |(shape, _): &&(Shape, u64)| shape.amounts.get(resource).is_some_and(|amount| *amount > 0);
            all.iter().filter(requests_it).take(MAX_SHAPES).cloned().collect()
        };
        Self {
            by_resource: (0..resources.len()).map(requesting).collect(),
            gpu: resources.iter().position(|name| name == GPU),
        }
    }

    /// Returns the fragmentation of each resource.
    pub(super) fn fragmentation(&self, nodes: &[NodeState]) -> Vec<f64> {
        let mut sums = vec![(0.0, 0.0); self.by_resource.len()];
        let mut free = Vec::new();
        for node in nodes.iter().filter(|node| node.is_up) {
            free.clear();
            free.extend(
                node.allocatable
                    .iter()
                    .zip(&node.requested)
                    .map(|(all, requested)| all.saturating_sub(*requested).max(0)),
            );
            for (resource, (shapes, (unusable, capacity))) in
                self.by_resource.iter().zip(&mut sums).enumerate()
            {
                let (Some(left), Some(allocatable)) = (free.get(resource), node.allocatable.get(resource))
                else {
                    continue;
                };
                for (shape, pods) in shapes {
                    let usable = match self.usable_gpu(node, &free, shape) {
                        None => 0,
                        Some(gpu) if self.gpu == Some(resource) => gpu.min(*left),
                        Some(_) => *left,
                    };
                    *unusable += *pods as f64 * (left - usable) as f64;
                    *capacity += *pods as f64 * *allocatable as f64;
                }
            }
        }
        sums.into_iter().map(|(unusable, capacity)| ratio(unusable, capacity)).collect()
    }

    /// Returns the thousandths of GPUs that such pods can use on a node, or `None` if one does not fit.
    fn usable_gpu(&self, node: &NodeState, free: &[i64], shape: &Shape) -> Option<i64> {
        if shape.amounts.iter().zip(free).any(|(amount, free)| amount > free) {
            return None;
        }
        let devices = self.gpu.and_then(|at| node.allocatable.get(at)).map_or(0, |amount| amount / WHOLE_GPU);
        let idle = devices.saturating_sub(node.whole_gpus).saturating_sub(node.shared.len() as i64).max(0);
        if shape.fraction == 0 {
            return (shape.whole_gpus <= idle).then_some(idle * WHOLE_GPU);
        }
        let shared = node
            .shared
            .values()
            .map(|requested| WHOLE_GPU - requested)
            .filter(|free| *free >= shape.fraction);
        Some(shared.fold(idle * WHOLE_GPU, i64::saturating_add)).filter(|usable| *usable > 0)
    }
}
