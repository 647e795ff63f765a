//! The arithmetic of a search: how many pods of each shape the nodes can take at most, and which node to try first.
//!
//! Shapes and nodes are positions in the lists that [`Packing::new`] receives.

use super::shapes::Shape;
use crate::table::{Footprint, NodeTable, Slot};
use std::collections::BTreeSet;

/// The free amount of a resource that the table does not know, such as the devices of a DRA driver.
const UNKNOWN: i64 = i64::MAX;
/// The number of shapes whose size is compared with that of all others.
const MAX_COMPARED: usize = 8;

/// A shape that has pods without a node.
pub(super) struct Pending {
    pub(super) shape: usize,
    pub(super) pods: i64,
    /// For each node, an upper bound for the pods that it can take, now or later.
    pub(super) capacity: Vec<i64>,
    pub(super) total: i64,
}

/// See the module.
pub(super) struct Packing {
    /// By shape and resource.
    requests: Vec<Vec<i64>>,
    /// By node and resource.
    free: Vec<Vec<i64>>,
}

fn request(pod: &Footprint, resource: &str) -> i64 {
    match resource {
        "cpu" => pod.cpu,
        "memory" => pod.memory,
        "ephemeral-storage" => pod.ephemeral_storage,
        "pods" => 1,
        _ => pod.units_of(resource),
    }
}

fn copies(requests: &[i64], free: impl Iterator<Item = i64>) -> i64 {
    let each = requests.iter().zip(free).filter(|(request, _)| **request > 0);
    each.map(|(request, free)| free.max(0) / request).fold(i32::MAX.into(), i64::min)
}

impl Packing {
    pub(super) fn new(table: &NodeTable, resources: &[String], shapes: &[Shape], nodes: &[Slot]) -> Self {
        let is_requested = |name: &&String| shapes.iter().any(|shape| request(&shape.footprint, name) > 0);
        let resources: Vec<&String> = resources.iter().filter(is_requested).collect();
        let requests = |shape: &Shape| resources.iter().map(|name| request(&shape.footprint, name)).collect();

        let free = |slot: Slot, name: &str| {
            let (allocatable, requested) = table.resource(name)?;
            let allocatable = allocatable.get(slot as usize).filter(|all| **all > 0)?;
            Some(allocatable.saturating_sub(*requested.get(slot as usize)?))
        };
        let row = |slot: &Slot| resources.iter().map(|name| free(*slot, name).unwrap_or(UNKNOWN)).collect();
        Self { requests: shapes.iter().map(requests).collect(), free: nodes.iter().map(row).collect() }
    }

    /// Adds a pod to a node if `sign` is 1, and removes it if `sign` is -1.
    pub(super) fn shift(&mut self, shape: usize, node: usize, sign: i64) {
        for (free, request) in self.free[node].iter_mut().zip(&self.requests[shape]) {
            *free = free.wrapping_sub(sign * request);
        }
    }

    pub(super) fn free(&self, node: usize) -> &[i64] {
        &self.free[node]
    }

    /// Returns for how many pods of a shape a node has resources.
    pub(super) fn capacity(&self, shape: usize, node: usize) -> i64 {
        copies(&self.requests[shape], self.free[node].iter().copied())
    }

    /// Returns `false` if these pods certainly do not fit.
    pub(super) fn may_fit(&self, pending: &[Pending]) -> bool {
        let resources = self.requests.first().map_or(0, Vec::len);
        pending.iter().all(|it| it.pods <= it.total)
            && (0..resources).all(|resource| self.has_enough(pending, resource))
            && pending.iter().take(MAX_COMPARED).all(|it| self.has_places(pending, it.shape))
    }

    /// Whether the usable amount of a resource covers the requests.
    fn has_enough(&self, pending: &[Pending], resource: usize) -> bool {
        let amount =
            |it: &Pending, pods: i64| i128::from(self.requests[it.shape][resource]) * i128::from(pods);
        let usable = self.free.iter().enumerate().map(|(node, free)| {
            let wanted: i128 = pending.iter().map(|it| amount(it, it.capacity[node].min(it.pods))).sum();
            wanted.min(free[resource].max(0).into())
        });
        usable.sum::<i128>() >= pending.iter().map(|it| amount(it, it.pods)).sum()
    }

    /// Whether there are as many places of a shape's size as there are pods of at least that size.
    fn has_places(&self, pending: &[Pending], shape: usize) -> bool {
        let is_as_large =
            |it: &&Pending| self.requests[it.shape].iter().zip(&self.requests[shape]).all(|(a, b)| a >= b);
        let large: Vec<&Pending> = pending.iter().filter(is_as_large).collect();

        let places = |node| self.capacity(shape, node).min(large.iter().map(|it| it.capacity[node]).sum());
        (0..self.free.len()).map(places).sum::<i64>() >= large.iter().map(|it| it.pods).sum()
    }

    /// Returns how much a pod on a node would take from the other shapes, weighted by how short of nodes they are.
    pub(super) fn harm(&self, pending: &[Pending], shape: usize, node: usize) -> i64 {
        let harm = |other: &Pending| {
            let left =
                self.free[node].iter().zip(&self.requests[shape]).map(|(free, it)| free.saturating_sub(*it));
            let lost = (other.capacity[node] - copies(&self.requests[other.shape], left)).max(0);
            // Pods can also conflict through ports, devices and anti-affinity.
            (1000 * lost + 100) * other.pods * 100 / other.total
        };
        pending.iter().filter(|it| it.shape != shape && it.capacity[node] > 0).map(harm).sum()
    }
}

/// Returns an upper bound for the pods on these nodes if each domain of a topology key takes only one.
pub(super) fn one_per_domain(table: &NodeTable, key: &str, nodes: &[Slot], capacity: &[i64]) -> i64 {
    let mut seen = BTreeSet::new();
    let usable = nodes.iter().zip(capacity).filter(|(_, capacity)| **capacity > 0);
    usable
        .map(|(slot, capacity)| table.label(*slot, key).map_or(*capacity, |it| seen.insert(it).into()))
        .sum()
}
