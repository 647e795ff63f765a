//! Asks the scheduler's allocator whether any node has the devices for a pod, regardless of the pod's other needs.
//!
//! A hidden claim or pod can only take more devices. A failure is therefore certain for every user, but a success is not.

use crate::cluster::{Cluster, Node};
use crate::extended::{self, Amounts};
use crate::problem::{Diagnosis, Kind};
use crate::snapshot::Snapshot;
use orlop_devices::api::DeviceClass;
use orlop_devices::extended::ExtendedClaim;
use orlop_devices::{Classes, Demand};
use orlop_types::core::v1::{Container, Pod};
use orlop_types::prelude::*;
use serde_json::{Value, json};
use std::collections::HashMap;

/// The number of different requests that one report searches for. The others rely on the scheduler's message.
const MAX_SEARCHES: usize = 64;
/// What one search may cost, in CEL's units, as in the scheduler. No search starts after all have cost twice as much.
const BUDGET: u64 = 2_000_000;

pub(crate) struct Search {
    pub(crate) classes: Classes,
    /// By the specs of the claims and the extended resources. Pods from one template share an entry.
    results: HashMap<(Vec<String>, Amounts), Option<Diagnosis>>,
    spent: u64,
}

impl Search {
    pub(crate) fn new(snapshot: &Snapshot) -> Self {
        let mut classes = Classes::default();
        for class in &snapshot.classes.items {
            let parsed =
                class.parse().unwrap_or_else(|error| DeviceClass::unreadable(&class.to_value(), &error));
            classes.set(class.name(), Some(parsed));
        }
        Self { classes, results: HashMap::new(), spent: 0 }
    }

    /// Returns why no node can satisfy a pod's extended resources and the `specs` of its unallocated claims.
    pub(crate) fn diagnose(
        &mut self,
        cluster: &Cluster<'_>,
        pod: &Pod,
        specs: Vec<String>,
    ) -> Option<Diagnosis> {
        let key = (specs, extended::requests(pod));
        if let Some(known) = self.results.get(&key) {
            return known.clone();
        }
        if !cluster.snapshot.classes.is_complete()
            || self.results.len() >= MAX_SEARCHES
            || self.spent >= 2 * BUDGET
        {
            return None;
        }
        let mut budget = BUDGET;
        let result = self.run(cluster, pod, &key, &mut budget).err();
        self.spent += BUDGET - budget;
        self.results.insert(key, result.clone());
        result
    }

    fn resolve(&mut self, spec: &str) -> Result<Demand, Diagnosis> {
        self.classes.resolve(spec).map_err(|error| ((&error).into(), error.to_string()))
    }

    fn run(
        &mut self,
        cluster: &Cluster<'_>,
        pod: &Pod,
        (specs, requests): &(Vec<String>, Amounts),
        budget: &mut u64,
    ) -> Result<(), Diagnosis> {
        let demands = specs.iter().map(|spec| self.resolve(spec)).collect::<Result<Vec<_>, _>>()?;
        if !cluster.snapshot.slices.is_complete() {
            return Ok(());
        }
        let backed = ExtendedClaim::of(&container_requests(pod), &self.classes).unwrap_or_default();
        let mut on_node = |name: &str, node: &Node<'_>| {
            // A device plugin takes precedence over a DeviceClass.
            let uses_dra = |resource: &str| {
                backed.resources.contains_key(resource) && !node.allocatable.contains_key(resource)
            };
            for (resource, count) in requests.iter().filter(|(resource, _)| !uses_dra(resource)) {
                check_resource(node, resource, *count)?;
            }
            let extra = backed.spec(uses_dra).map(|spec| self.resolve(&spec.to_string())).transpose()?;
            let demands: Vec<&Demand> = demands.iter().chain(&extra).collect();
            let result = cluster.allocator(name).allocate(&demands, budget);
            result.map(drop).map_err(|reason| (Kind::from(&reason), reason.to_string()))
        };
        let mut best: Option<(Diagnosis, &str)> = None;
        for (name, node) in &cluster.nodes {
            let Err(diagnosis) = on_node(name, node) else { return Ok(()) };
            if best.as_ref().is_none_or(|((kind, _), _)| *kind < diagnosis.0) {
                best = Some((diagnosis, name));
            }
        }
        best.map_or(Ok(()), |((kind, reason), node)| match kind {
            Kind::Selector => Err((kind, reason)),
            Kind::NoDriver | Kind::NoMatch => Err((kind, format!("no node has such devices ({reason})"))),
            _ => Err((kind, format!("no node fits; the closest is {node} ({reason})"))),
        })
    }
}

/// Returns the part of a pod from which the allocator derives a claim for its extended resources.
fn container_requests(pod: &Pod) -> Value {
    let describe = |container: &Container| {
        let requests = container.resources.as_ref().map(|resources| &resources.requests);
        json!({"name": container.name, "restartPolicy": container.restart_policy, "resources": {"requests": requests}})
    };

    let init: Value = pod.spec().init_containers.iter().flatten().map(describe).collect();
    let regular: Value = pod.spec().containers.iter().map(describe).collect();
    json!({"spec": {"initContainers": init, "containers": regular}})
}

/// Checks a resource of a device plugin.
fn check_resource(node: &Node<'_>, resource: &str, count: i64) -> Result<(), Diagnosis> {
    let [capacity, healthy] =
        [&node.capacity, &node.allocatable].map(|it| it.get(resource).copied().unwrap_or(0));
    let (kind, state) = match capacity.max(healthy) {
        0 => (Kind::NoDriver, "no device plugin or DeviceClass provides it".to_owned()),
        all if all < count => (Kind::TooFew, format!("it has {all}, and the pod needs {count}")),
        _ if healthy == 0 => (Kind::DriverDown, "no device is healthy".to_owned()),
        all if healthy < count => (Kind::Unhealthy, format!("{healthy} of {all} are healthy")),
        _ if healthy - node.requested(resource) < count => (Kind::InUse, "its devices are in use".to_owned()),
        _ => return Ok(()),
    };
    Err((kind, format!("{resource}: {state}")))
}
