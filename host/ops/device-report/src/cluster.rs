//! A snapshot, parsed and indexed.

use crate::extended::{self, Amounts};
use crate::snapshot::Snapshot;
use crate::users::object_uses_devices;
use orlop_apimachinery::resources::ResourceList;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_devices::api::{DeviceRequestAllocationResult, ResourceClaim, ResourceSliceSpec};
use orlop_devices::{Allocator, Inventory, NodeRef};
use orlop_responses::devices::Requester;
use orlop_types::core::v1::{NodeCondition, Pod};
use orlop_types::prelude::*;
use orlop_types::resources::NODES;
use orlop_types::{DecodeError, kind, nullable};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// Returns `driver/pool/device`.
pub(crate) fn device_id(result: &DeviceRequestAllocationResult) -> String {
    format!("{}/{}/{}", result.driver, result.pool, result.device)
}

pub(crate) struct Claim<'s> {
    pub(crate) object: &'s Object,
    pub(crate) parsed: ResourceClaim,
}

impl Claim<'_> {
    pub(crate) fn results(&self) -> impl Iterator<Item = &DeviceRequestAllocationResult> {
        self.parsed.status.allocation.iter().flat_map(|allocation| &allocation.devices.results)
    }
}

/// The resources of a Node, and whether it is ready.
#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeResources {
    status: NodeStatus,
}

kind!(NodeResources, NODES);

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeStatus {
    #[serde(deserialize_with = "nullable")]
    capacity: ResourceList,
    #[serde(deserialize_with = "nullable")]
    allocatable: ResourceList,
    #[serde(deserialize_with = "nullable")]
    conditions: Vec<NodeCondition>,
}

pub(crate) struct Node<'s> {
    pub(crate) object: &'s Object,
    pub(crate) is_ready: bool,
    /// These three have only extended resources.
    pub(crate) capacity: Amounts,
    pub(crate) allocatable: Amounts,
    pub(crate) requesters: BTreeMap<String, Vec<Requester>>,
}

impl<'s> Node<'s> {
    fn decode(object: &'s Object) -> Result<Self, DecodeError> {
        let status = NodeResources::decode(object)?.status;
        Ok(Self {
            object,
            is_ready: status.conditions.is_condition_true("Ready"),
            capacity: extended::amounts(status.capacity),
            allocatable: extended::amounts(status.allocatable),
            requesters: BTreeMap::new(),
        })
    }

    /// Returns what the visible pods request of an extended resource.
    pub(crate) fn requested(&self, resource: &str) -> i64 {
        self.requesters.get(resource).into_iter().flatten().fold(0, |sum, it| sum.saturating_add(it.count))
    }
}

pub(crate) struct Cluster<'s> {
    pub(crate) snapshot: &'s Snapshot,
    pub(crate) inventory: Inventory,
    /// By `namespace/name`.
    pub(crate) claims: BTreeMap<String, Claim<'s>>,
    pub(crate) templates: BTreeSet<(&'s str, &'s str)>,
    pub(crate) nodes: BTreeMap<&'s str, Node<'s>>,
    /// The unfinished pods that use devices.
    pub(crate) pods: Vec<Pod>,
    /// The nodes and pods that are left out, each with its error.
    pub(crate) unreadable: Vec<(String, String)>,
    /// The IDs of the devices that are allocated, and known not to be published.
    pub(crate) missing: HashSet<String>,
}

impl<'s> Cluster<'s> {
    pub(crate) fn new(snapshot: &'s Snapshot) -> Self {
        let mut this = Self {
            snapshot,
            inventory: Inventory::default(),
            claims: BTreeMap::new(),
            templates: snapshot.templates.items.iter().map(|it| (it.namespace(), it.name())).collect(),
            nodes: BTreeMap::new(),
            pods: Vec::new(),
            unreadable: Vec::new(),
            missing: HashSet::new(),
        };
        this.add_nodes();
        this.add_pods();

        for slice in &snapshot.slices.items {
            let spec = slice.written("spec").map(|json| {
                serde_json::from_slice(&json)
                    .unwrap_or_else(|error| ResourceSliceSpec::unreadable(&slice.to_value()["spec"], &error))
            });
            this.inventory.set_slice(slice.name(), spec);
        }

        for object in &snapshot.claims.items {
            let key = format!("{}/{}", object.namespace(), object.name());
            let parsed =
                object.parse().unwrap_or_else(|error| ResourceClaim::unreadable(&object.to_value(), &error));
            if let Some(allocation) = &parsed.status.allocation {
                this.inventory.hold(&key.as_str().into(), allocation, false);
            }
            this.claims.insert(key, Claim { object, parsed });
        }

        let devices = this.inventory.pools().flat_map(|(_, pool)| pool.devices());
        let published: HashSet<String> = devices.map(|located| located.id()).collect();
        // The device of an incomplete pool may be in a slice that is yet to come.
        for (id, pool) in this.inventory.pools().filter(|(_, pool)| pool.problem().is_none()) {
            let held = pool.holds().keys().map(|name| format!("{id}/{name}"));
            this.missing.extend(held.filter(|id| snapshot.slices.is_complete() && !published.contains(id)));
        }
        this
    }

    fn add_nodes(&mut self) {
        for object in &self.snapshot.nodes.items {
            match Node::decode(object) {
                Ok(node) => drop(self.nodes.insert(object.name(), node)),
                Err(error) => {
                    self.unreadable.push((format!("node {}", object.name()), ErrorChain(&error).to_string()))
                }
            }
        }
    }

    fn add_pods(&mut self) {
        for object in &self.snapshot.pods.items {
            if let Err(error) = self.add_pod(object) {
                let subject = format!("pod {}/{}", object.namespace(), object.name());
                self.unreadable.push((subject, ErrorChain(&error).to_string()));
            }
        }
    }

    fn add_pod(&mut self, object: &Object) -> Result<(), DecodeError> {
        if !object_uses_devices(object)? {
            return Ok(());
        }

        let pod = Pod::decode(object)?;
        if let Some(node) = pod.node_name().and_then(|name| self.nodes.get_mut(name)) {
            for (resource, count) in extended::requests(&pod) {
                let requester =
                    Requester { namespace: pod.namespace().to_owned(), pod: pod.name().to_owned(), count };
                node.requesters.entry(resource).or_default().push(requester);
            }
        }
        self.pods.push(pod);
        Ok(())
    }

    /// Returns a claim of a pod's namespace.
    pub(crate) fn claim(&self, pod: &Pod, name: &str) -> Option<&Claim<'s>> {
        self.claims.get(&format!("{}/{name}", pod.namespace()))
    }

    /// Passes a node to `action`. One that is hidden has no labels.
    pub(crate) fn on_node<T>(&self, name: &str, action: impl FnOnce(NodeRef<'_>) -> T) -> T {
        let node = self.nodes.get(name);
        action(NodeRef { name, label: &|key| node?.object.label(key) })
    }

    pub(crate) fn allocator(&self, node: &str) -> Allocator<'_> {
        self.on_node(node, |node| Allocator::new(&self.inventory, node, false))
    }
}
