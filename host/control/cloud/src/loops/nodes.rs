//! Maps Nodes to instances: provider IDs, labels, and stopped or deleted instances.

use super::watches::INDEX;
use super::{Key, Loops, RESYNC, Requeue, reference};
use crate::provider::{Incomplete, Machine, State};
use orlop_client::{DeleteOptions, Patch};
use orlop_plugin::manifest::cloud::Feature;
use orlop_types::core::v1::{NodeAddress, NodeCondition, NodeSpec, Taint};
use orlop_types::meta::v1::ObjectMeta;
use orlop_types::prelude::*;
use orlop_types::resources::NODES;
use orlop_types::{decode_or_warn, kind, nullable};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};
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

/// A view of a Node without its images and resources. It is decoded for every watch event.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Node {
    metadata: ObjectMeta,
    pub(super) spec: NodeSpec,
    status: NodeStatus,
}

kind!(Node, NODES, metadata);

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeStatus {
    #[serde(deserialize_with = "nullable")]
    conditions: Vec<NodeCondition>,
    #[serde(deserialize_with = "nullable")]
    addresses: Vec<NodeAddress>,
}

impl Node {
    /// Returns the name of its cloud, or an empty string.
    pub(super) fn cloud(&self) -> &str {
        self.label(CLOUD_LABEL).unwrap_or_default()
    }

    /// Returns the ID of its instance, or an empty string.
    pub(super) fn provider_id(&self) -> &str {
        self.spec.provider_id.as_deref().unwrap_or_default()
    }

    pub(super) fn internal_ip(&self) -> Option<&str> {
        Some(&self.status.addresses.iter().find(|it| it.type_ == "InternalIP")?.address)
    }

    pub(super) fn is_ready(&self) -> bool {
        self.status.conditions.is_condition_true("Ready")
    }

    /// Whether load balancers may send traffic to it.
    pub(super) fn is_target(&self) -> bool {
        self.label(EXCLUDED).is_none() && !self.has_taint(DRAIN_TAINT)
    }

    pub(super) fn taints(&self) -> &[Taint] {
        self.spec.taints.as_deref().unwrap_or_default()
    }

    pub(super) fn has_taint(&self, key: &str) -> bool {
        self.taints().iter().any(|taint| taint.key == key)
    }
}

pub(super) fn no_schedule(key: &str, value: Option<String>) -> Taint {
    Taint { key: key.to_owned(), value, effect: "NoSchedule".to_owned(), time_added: None }
}

/// What a Node lacks of what its instance implies.
#[derive(Default, PartialEq)]
pub(super) struct NodeChange<'a> {
    /// Added to its labels.
    pub(super) labels: BTreeMap<&'a str, &'a str>,
    pub(super) spec: SpecChange<'a>,
}

#[derive(Default, PartialEq, Serialize)]
pub(super) struct SpecChange<'a> {
    #[serde(rename = "providerID", skip_serializing_if = "Option::is_none")]
    pub(super) provider_id: Option<&'a str>,
    /// Replaces its taints.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) taints: Option<Vec<Taint>>,
}

impl Loops {
    /// The nodes that are instances of this cloud, in the order of their names.
    pub(super) fn own_nodes(&self) -> impl Iterator<Item = Node> {
        let all = self.caches.nodes.by_index(INDEX, self.name());
        all.into_iter()
            .filter_map(|node| decode_or_warn::<Node>(&node))
            .filter(|node| !node.provider_id().is_empty())
    }

    pub(super) async fn nodes(&self) -> Requeue {
        let machines: Vec<Machine> = self.provider.call("listInstances", json!({})).await?;
        let by_id: HashMap<&str, &Machine> = machines.iter().map(|it| (it.id.as_str(), it)).collect();
        let by_name: HashMap<&str, &Machine> = machines.iter().map(|it| (it.name.as_str(), it)).collect();

        let mut again = RESYNC;
        let mut stop = None;
        for node in self.caches.nodes.list().iter().filter_map(|node| decode_or_warn::<Node>(node)) {
            let id = node.provider_id();
            let is_own = node.cloud() == self.name();
            let found = if id.is_empty() { by_name.get(node.name()) } else { by_id.get(id) };
            let done = match found {
                Some(machine) if is_own || node.cloud().is_empty() => self.describe(&node, machine).await,
                None if is_own && !node.is_ready() && !id.is_empty() => self.delete_stale_node(&node).await,
                _ => continue,
            };

            // A failure on one node does not block the others.
            match done {
                Err(Incomplete::Stale) => again = Duration::from_secs(2),
                done => stop = stop.or(done.err()),
            }
            if !node.is_ready() {
                again = again.min(NOT_READY_POLL_INTERVAL);
            }
        }
        stop.map_or(Ok(Some(again)), Err)
    }

    /// Records a Node's instance on it, and whether the instance is stopped.
    async fn describe(&self, node: &Node, machine: &Machine) -> Result<(), Incomplete> {
        let mut change = NodeChange::default();
        let labels = machine.labels().chain([(CLOUD_LABEL, self.name())]);
        change.labels.extend(labels.filter(|(key, _)| node.label(key).is_none()));
        change.spec.provider_id = node.provider_id().is_empty().then_some(&machine.id);

        let is_off = !node.is_ready() && machine.state == State::Stopped;
        let is_known = node.is_ready() || machine.state != State::Unknown;
        if is_known && node.has_taint(SHUTDOWN) != is_off {
            let others = node.taints().iter().filter(|taint| taint.key != SHUTDOWN).cloned();
            change.spec.taints = Some(others.chain(is_off.then(|| no_schedule(SHUTDOWN, None))).collect());
        }

        if change == NodeChange::default() && !self.lacks_attach_annotation(node) {
            return Ok(());
        }
        self.change_node(node, change).await
    }

    fn lacks_attach_annotation(&self, node: &Node) -> bool {
        self.provider.cloud.features.contains(&Feature::Volumes)
            && node.annotation(ATTACH_ANNOTATION).is_none()
    }

    /// Also prepares the Node for this cloud's volumes.
    pub(super) async fn change_node(&self, node: &Node, change: NodeChange<'_>) -> Result<(), Incomplete> {
        let annotations =
            BTreeMap::from_iter(self.lacks_attach_annotation(node).then_some((ATTACH_ANNOTATION, "true")));
        let metadata = json!({ "labels": change.labels, "annotations": annotations });
        self.patch_node(node, json!({ "metadata": metadata, "spec": change.spec })).await
    }

    /// Applies a merge patch, unless the Node has changed since it was read.
    pub(super) async fn patch_node(&self, node: &Node, patch: Value) -> Result<(), Incomplete> {
        let patch = Patch::merge(patch).if_unchanged(node.resource_version());
        self.api::<Node>().patch(node.name(), patch).await?;
        Ok(())
    }

    /// Deletes a Node whose instance is gone. Absence from a list is not enough, because pages can shift while listing.
    async fn delete_stale_node(&self, node: &Node) -> Result<(), Incomplete> {
        let id = node.provider_id();
        if self.provider.call::<Option<Machine>>("getInstance", json!({ "id": id })).await?.is_some() {
            return Ok(());
        }

        self.api::<Node>().delete_with(node.name(), &DeleteOptions::if_uid(node.uid())).await?;
        let message = format!("Deleted because the instance {id} no longer exists");
        self.record(reference("Node", node), "Normal", "DeletingNode", &message);

        for instance in self.caches.instances.by_index(INDEX, node.name()) {
            self.queue.add(Key::Instance(instance.name().to_owned()));
        }
        Ok(())
    }
}
