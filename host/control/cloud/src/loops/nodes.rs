//! Nodes and the instances that they are: provider IDs, labels, instances that are off or gone, and the routes to their pods.

use super::watches::INDEX;
use super::{Again, Key, Loops, RESYNC};
use crate::api::{NODES, items, part, text};
use crate::provider::{Machine, State, Stop};
use orlop_apimachinery::Object;
use orlop_plugin::manifest::cloud::Feature;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::time::Duration;

/// Label of a Node: the plugin whose instance it is. Two accounts of one provider do not know each other's instances.
pub(super) const OF_CLOUD: &str = "orlop.dev/cloud";
/// Taint of a Node that is drained.
pub(super) const LEAVING: &str = "ToBeDeletedByClusterAutoscaler";
const SHUTDOWN: &str = "node.cloudprovider.kubernetes.io/shutdown";
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// Annotation of a Node without which no volume is attached to it. A driver on the node would set it.
const ATTACHES: &str = "volumes.kubernetes.io/controller-managed-attach-detach";
/// How often the provider is asked while a node of it is not ready.
pub(super) const WORRIED: Duration = Duration::from_secs(30);

/// What matters of a Node.
pub(super) struct Node {
    pub(super) cloud: String,
    /// `spec.providerID`
    pub(super) id: String,
    pub(super) is_ready: bool,
    /// Whether load balancers may send to it.
    pub(super) is_target: bool,
    /// `spec.podCIDR`
    pub(super) pods: String,
    pub(super) address: String,
    pub(super) taints: Vec<Value>,
}

impl Node {
    pub(super) fn of(node: &Object) -> Self {
        #[derive(Default, serde::Deserialize)]
        #[serde(default)]
        struct Status {
            conditions: Value,
            addresses: Value,
        }
        let status: Status =
            node.part("status").and_then(|it| serde_json::from_slice(&it).ok()).unwrap_or_default();
        let spec = part(node, "spec");
        let internal = items(&status.addresses).iter().find(|one| one["type"] == "InternalIP");
        let taints = items(&spec["taints"]).to_vec();
        Self {
            cloud: node.label(OF_CLOUD).unwrap_or_default().to_owned(),
            id: text(&spec["providerID"]).to_owned(),
            is_ready: items(&status.conditions).iter().any(|c| c["type"] == "Ready" && c["status"] == "True"),
            is_target: node.label(EXCLUDED).is_none() && !taints.iter().any(|taint| taint["key"] == LEAVING),
            pods: text(&spec["podCIDR"]).to_owned(),
            address: internal.map(|one| text(&one["address"]).to_owned()).unwrap_or_default(),
            taints,
        }
    }
}

impl Loops {
    /// The nodes that are instances of this cloud, in the order of their names.
    pub(super) fn own_nodes(&self) -> impl Iterator<Item = Node> {
        let all = self.caches.nodes.by_index(INDEX, self.name());
        all.into_iter().map(|node| Node::of(&node)).filter(|node| !node.id.is_empty())
    }

    pub(super) async fn nodes(&self) -> Again {
        let machines: Vec<Machine> = self.provider.ask("listInstances", json!({})).await?;
        let by_id: HashMap<&str, &Machine> = machines.iter().map(|it| (it.id.as_str(), it)).collect();
        let by_name: HashMap<&str, &Machine> = machines.iter().map(|it| (it.name.as_str(), it)).collect();
        let (mut again, mut stop) = (RESYNC, None);
        for object in self.caches.nodes.list() {
            let node = Node::of(&object);
            let is_own = node.cloud == self.name();
            let found =
                if node.id.is_empty() { by_name.get(object.name()) } else { by_id.get(node.id.as_str()) };
            let done = match found {
                Some(machine) if is_own || node.cloud.is_empty() => {
                    self.describe(&object, &node, machine).await
                }
                None if is_own && !node.is_ready && !node.id.is_empty() => self.bury(&object, &node).await,
                _ => continue,
            };
            // One node does not keep the others waiting.
            match done {
                Err(Stop::Stale) => again = Duration::from_secs(2),
                done => stop = stop.or(done.err()),
            }
            if !node.is_ready {
                again = again.min(WORRIED);
            }
        }
        stop.map_or(Ok(Some(again)), Err)
    }

    /// The patch that readies a Node for this cloud's volumes; null where it takes none.
    pub(super) fn readying(&self, node: &Object) -> Value {
        let has_volumes = self.provider.cloud.features.contains(&Feature::Volumes);
        if has_volumes && part(node, "metadata")["annotations"][ATTACHES].is_null() {
            return json!({ "metadata": { "annotations": { ATTACHES: "true" } } });
        }
        Value::Null
    }

    /// Says in a Node which instance it is, and whether that is off.
    async fn describe(&self, object: &Object, node: &Node, machine: &Machine) -> Result<(), Stop> {
        let mut patch = self.readying(object);
        for (key, value) in machine.labels().chain([(OF_CLOUD, self.name())]) {
            if object.label(key).is_none() {
                patch["metadata"]["labels"][key] = value.into();
            }
        }
        if node.id.is_empty() {
            patch["spec"]["providerID"] = machine.id.as_str().into();
        }
        let is_off = !node.is_ready && machine.state == State::Stopped;
        let (marks, mut taints): (Vec<_>, Vec<_>) =
            node.taints.iter().cloned().partition(|t| t["key"] == SHUTDOWN);
        if marks.is_empty() == is_off && (node.is_ready || machine.state != State::Unknown) {
            taints.extend(is_off.then(|| json!({ "key": SHUTDOWN, "effect": "NoSchedule" })));
            patch["spec"]["taints"] = taints.into();
        }
        if !patch.is_null() {
            self.api.patch(&NODES, object, patch).await?;
        }
        Ok(())
    }

    /// Deletes a Node whose instance is gone. That a list lacks it is not enough: lists come in pages, which shift.
    async fn bury(&self, object: &Object, node: &Node) -> Result<(), Stop> {
        let found: Option<Machine> = self.provider.ask("getInstance", json!({ "id": node.id })).await?;
        if found.is_none() {
            self.api.delete(&NODES, object).await?;
            let message = format!("Deleted, because the instance {} does not exist any more", node.id);
            self.record((&NODES, "Node"), object, "Normal", "DeletingNode", message);
            let instances = self.caches.instances.by_index(INDEX, object.name());
            instances.iter().for_each(|instance| self.queue.add(Key::Instance(instance.name().to_owned())));
        }
        Ok(())
    }

    pub(super) async fn routes(&self) -> Again {
        let can = self.provider.cloud.features.contains(&Feature::Routes);
        let Some(all) = self.options.routed.as_ref().filter(|_| can) else { return Ok(None) };
        let routes: Vec<Value> = self
            .own_nodes()
            .filter(|node| !node.pods.is_empty() && !node.address.is_empty())
            .map(|node| json!({ "destination": node.pods, "gateway": node.address, "instance": node.id }))
            .collect();
        // Before any node is known as an instance, the routes that are there may be all that carries the cluster.
        if !routes.is_empty() {
            self.provider.ask::<()>("ensureRoutes", json!({ "clusterCIDR": all, "routes": routes })).await?;
        }
        Ok(Some(RESYNC))
    }
}
