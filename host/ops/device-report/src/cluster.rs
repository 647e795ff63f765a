//! A snapshot, parsed and indexed.

use crate::extended::{self, Amounts};
use crate::pod;
use crate::snapshot::Snapshot;
use orlop_apimachinery::json::pointer::{items, text};
use orlop_apimachinery::{Object, resources};
use orlop_devices::api::{DeviceRequestAllocationResult, ResourceClaim, ResourceSliceSpec};
use orlop_devices::{Allocator, Inventory, NodeRef};
use orlop_responses::devices::Requester;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// Parses the field at a dotted path.
pub(crate) fn field<T: DeserializeOwned>(object: &Object, path: &str) -> Option<T> {
    serde_json::from_slice(&object.written(path)?).ok()
}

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

pub(crate) struct Node<'s> {
    pub(crate) object: &'s Object,
    pub(crate) is_ready: bool,
    /// These three have only extended resources.
    pub(crate) capacity: Amounts,
    pub(crate) allocatable: Amounts,
    pub(crate) requesters: BTreeMap<String, Vec<Requester>>,
}

impl<'s> Node<'s> {
    fn new(object: &'s Object) -> Self {
        let amounts = |path| extended::amounts(resources::list(field::<Value>(object, path).as_ref()));
        let conditions: Value = field(object, "status.conditions").unwrap_or_default();
        Self {
            object,
            is_ready: items(&conditions, "").any(|it| it["type"] == "Ready" && it["status"] == "True"),
            capacity: amounts("status.capacity"),
            allocatable: amounts("status.allocatable"),
            requesters: BTreeMap::new(),
        }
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
    pub(crate) pods: Vec<Value>,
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
            nodes: snapshot.nodes.items.iter().map(|node| (node.name(), Node::new(node))).collect(),
            pods: snapshot.pods.items.iter().filter_map(|object| pod::parse(object)).collect(),
            missing: HashSet::new(),
        };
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
        for pod in &this.pods {
            let Some(node) = this.nodes.get_mut(text(pod, "/spec/nodeName")) else { continue };
            for (resource, count) in extended::requests(pod) {
                let [namespace, pod] =
                    ["/metadata/namespace", "/metadata/name"].map(|at| text(pod, at).to_owned());
                node.requesters.entry(resource).or_default().push(Requester { namespace, pod, count });
            }
        }
        this
    }

    /// Returns a claim of a pod's namespace.
    pub(crate) fn claim(&self, pod: &Value, name: &str) -> Option<&Claim<'s>> {
        self.claims.get(&format!("{}/{name}", text(pod, "/metadata/namespace")))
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
