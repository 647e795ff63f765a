//! Extended resources, as which device plugins advertise their devices. The API has only their number on each node.

use crate::cluster::Cluster;
use crate::problem::{Kind, Problem};
use orlop_apimachinery::resources::{self, ResourceList};
use orlop_devices::extended::IMPLICIT_PREFIX;
use orlop_responses::devices::ExtendedResource;
use orlop_types::core::v1::Pod;
use orlop_types::prelude::*;
use std::collections::BTreeMap;

/// Positive numbers of devices, by resource.
pub(crate) type Amounts = BTreeMap<String, i64>;

pub(crate) fn problem(resource: &ExtendedResource) -> Option<Problem> {
    let ExtendedResource { name, node, capacity, allocatable, .. } = resource;
    let kind = if *allocatable == 0 { Kind::DriverDown } else { Kind::Unhealthy };
    let cause = format!("{allocatable} of its {capacity} {name} are healthy");
    (allocatable < capacity).then(|| Problem::new(format!("node {node}"), (kind, cause)))
}

pub(crate) fn is_device(resource: &str) -> bool {
    resources::is_extended(resource) || resource.starts_with(IMPLICIT_PREFIX)
}

pub(crate) fn amounts(list: ResourceList) -> Amounts {
    let all = list.into_iter().map(|(name, amount)| (name, amount.value()));
    all.filter(|(name, count)| *count > 0 && is_device(name)).collect()
}

pub(crate) fn requests(pod: &Pod) -> Amounts {
    amounts(orlop_types::pods::requests(pod.spec()))
}

pub(crate) fn list(cluster: &Cluster<'_>) -> Vec<ExtendedResource> {
    let mut all = Vec::new();
    for (node_name, node) in &cluster.nodes {
        let sees_all = cluster.snapshot.pods.is_complete() && cluster.snapshot.covers(node_name);
        all.extend(node.capacity.iter().map(|(name, capacity)| {
            let allocatable = node.allocatable.get(name).copied().unwrap_or(0);
            ExtendedResource {
                name: name.clone(),
                node: (*node_name).to_owned(),
                capacity: *capacity,
                allocatable,
                free: sees_all.then(|| (allocatable - node.requested(name)).max(0)),
                holders: node.requesters.get(name).cloned().unwrap_or_default(),
            }
        }));
    }
    all
}
