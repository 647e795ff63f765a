//! Maps Nodes to instances: provider IDs, labels, stopped or deleted instances, and pod routes.

use super::watches::INDEX;
use super::{Key, Loops, RESYNC, Requeue};
use crate::api::{CLUSTER_CIDRS, NODES};
use crate::provider::{Incomplete, Machine, State};
use ipnet::Ipv4Net;
use orlop_apimachinery::json::{list, text};
use orlop_apimachinery::{Object, cluster_cidr};
use orlop_client::ListOptions;
use orlop_plugin::manifest::cloud::Feature;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::time::Duration;

/// The Node label that names the plugin that owns the instance. Two accounts at one provider cannot see each other's
/// instances.
pub(super) const CLOUD_LABEL: &str = "orlop.dev/cloud";
/// The taint of a Node that is being drained.
pub(super) const DRAIN_TAINT: &str = "ToBeDeletedByClusterAutoscaler";
const SHUTDOWN: &str = "node.cloudprovider.kubernetes.io/shutdown";
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// The Node annotation that volume attachment requires. A CSI driver on the node would normally set it.
const ATTACH_ANNOTATION: &str = "volumes.kubernetes.io/controller-managed-attach-detach";
/// How often the provider is polled while one of its nodes is not ready.
pub(super) const NOT_READY_POLL_INTERVAL: Duration = Duration::from_secs(30);

/// The relevant fields of a Node.
pub(super) struct Node {
    pub(super) cloud: String,
    /// `spec.providerID`
    pub(super) id: String,
    pub(super) is_ready: bool,
    /// Whether load balancers may send traffic to it.
    pub(super) is_target: bool,
    /// `spec.podCIDR`
    pub(super) pods: String,
    pub(super) address: String,
    pub(super) taints: Vec<Value>,
}

impl Node {
    pub(super) fn of(node: &Object) -> Self {
        let conditions = node.value_at("status.conditions");
        let addresses = node.value_at("status.addresses");
        let spec = node.value_at("spec");
        let internal = list(&addresses).iter().find(|one| one["type"] == "InternalIP");
        let taints = list(&spec["taints"]).to_vec();
        Self {
            cloud: node.label(CLOUD_LABEL).unwrap_or_default().to_owned(),
            id: text(&spec["providerID"]).to_owned(),
            is_ready: list(&conditions).iter().any(|c| c["type"] == "Ready" && c["status"] == "True"),
            is_target: node.label(EXCLUDED).is_none()
                && !taints.iter().any(|taint| taint["key"] == DRAIN_TAINT),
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

    pub(super) async fn nodes(&self) -> Requeue {
        let machines: Vec<Machine> = self.provider.call("listInstances", json!({})).await?;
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
                None if is_own && !node.is_ready && !node.id.is_empty() => {
                    self.delete_stale_node(&object, &node).await
                }
                _ => continue,
            };
            // A failure on one node does not block the others.
            match done {
                Err(Incomplete::Stale) => again = Duration::from_secs(2),
                done => stop = stop.or(done.err()),
            }
            if !node.is_ready {
                again = again.min(NOT_READY_POLL_INTERVAL);
            }
        }
        stop.map_or(Ok(Some(again)), Err)
    }

    /// Returns the patch that prepares a Node for this cloud's volumes, or null if none is needed.
    pub(super) fn volume_patch(&self, node: &Object) -> Value {
        let has_volumes = self.provider.cloud.features.contains(&Feature::Volumes);
        if has_volumes && node.value_at("metadata")["annotations"][ATTACH_ANNOTATION].is_null() {
            return json!({ "metadata": { "annotations": { ATTACH_ANNOTATION: "true" } } });
        }
        Value::Null
    }

    /// Records a Node's instance on it, and whether the instance is stopped.
    async fn describe(&self, object: &Object, node: &Node, machine: &Machine) -> Result<(), Incomplete> {
        let mut patch = self.volume_patch(object);
        for (key, value) in machine.labels().chain([(CLOUD_LABEL, self.name())]) {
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

    /// Deletes a Node whose instance is gone. Absence from a list is not enough, because pages can shift while listing.
    async fn delete_stale_node(&self, object: &Object, node: &Node) -> Result<(), Incomplete> {
        let found: Option<Machine> = self.provider.call("getInstance", json!({ "id": node.id })).await?;
        if found.is_none() {
            self.api.delete(&NODES, object).await?;
            let message = format!("Deleted because the instance {} no longer exists", node.id);
            self.record((&NODES, "Node"), object, "Normal", "DeletingNode", message);
            let instances = self.caches.instances.by_index(INDEX, object.name());
            instances.iter().for_each(|instance| self.queue.add(Key::Instance(instance.name().to_owned())));
        }
        Ok(())
    }

    pub(super) async fn routes(&self) -> Requeue {
        let can = self.provider.cloud.features.contains(&Feature::Routes);
        let Some(all) = self.options.routed.as_ref().filter(|_| can) else { return Ok(None) };
        let mut routes: Vec<Value> = self
            .own_nodes()
            .filter(|node| !node.pods.is_empty() && !node.address.is_empty())
            .map(|node| json!({ "destination": node.pods, "gateway": node.address, "instance": node.id }))
            .collect();
        // Until a node is matched to an instance, leave the existing routes alone: the cluster may depend on them.
        if routes.is_empty() {
            return Ok(Some(RESYNC));
        }
        for added in self.api.0.list(&CLUSTER_CIDRS, &ListOptions::default()).await?.items {
            let Some(Ok(cidr)) = cluster_cidr::active(&added.to_value()).map(str::parse::<Ipv4Net>) else {
                continue;
            };
            let is_within = |route: &mut Value| {
                text(&route["destination"]).parse().is_ok_and(|to: Ipv4Net| cidr.contains(&to))
            };
            let within: Vec<Value> = routes.extract_if(.., is_within).collect();
            let request = json!({ "clusterCIDR": cidr.to_string(), "routes": within });
            self.provider.call::<()>("ensureRoutes", request).await?;
        }
        self.provider.call::<()>("ensureRoutes", json!({ "clusterCIDR": all, "routes": routes })).await?;
        Ok(Some(RESYNC))
    }
}
