//! Sums up the free resources of the cluster, for users who cannot list nodes. The result names no node or pod.

use super::list;
use crate::views::{NodeOffer, PodDemand};
use crate::{internal, status};
use orlop_apimachinery::{Object, Status, resources};
use orlop_client::ApiClient;
use orlop_device_report::{Report, Snapshot};
use orlop_responses::devices::{Device, DeviceState};
use orlop_responses::queues::ClusterCapacity;
use orlop_types::decode_or_warn;
use orlop_types::resource::v1::DeviceClass;
use orlop_types::resources::{BATCH_QUEUES, DEVICE_CLASSES, NODES, PODS};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) const PLACED_PODS: &str = "spec.nodeName!=,status.phase!=Succeeded,status.phase!=Failed";

/// One resource of one node, in thousandths.
#[derive(Default)]
pub(super) struct Amount {
    pub(super) total: i64,
    pub(super) free: i64,
}

/// By node and resource name. The empty node name has the devices that several nodes can use.
pub(super) struct Nodes(BTreeMap<String, BTreeMap<String, Amount>>);

pub(crate) async fn read(client: Arc<dyn ApiClient>) -> Result<ClusterCapacity, Status> {
    // A cluster that does not use the batch queue does not reveal its size.
    if list(&*client, &BATCH_QUEUES, "", "").await?.is_empty() {
        return Ok(ClusterCapacity::default());
    }

    let mut nodes = list(&*client, &NODES, "", "").await?;
    nodes.retain(|node| is_available(node));
    let pods = list(&*client, &PODS, "", PLACED_PODS).await?;
    let classes = list(&*client, &DEVICE_CLASSES, "", "").await?;
    let snapshot = match classes.is_empty() {
        true => Snapshot::default(),
        false => Snapshot::with_pods(&*client, None).await.map_err(status)?,
    };

    let count = move || {
        let mut nodes = Nodes::new(&nodes);
        nodes.subtract_requests(&pods);
        nodes.add_devices(&Report::of_cluster(&snapshot).devices, &classes);
        nodes.sum()
    };
    tokio::task::spawn_blocking(count).await.map_err(internal)
}

fn is_available(node: &Object) -> bool {
    decode_or_warn::<NodeOffer>(node).is_some_and(|node| node.is_available())
}

/// Returns the resource as which queues count the devices of a DeviceClass.
fn resource_name(class: &Object) -> String {
    let extended = decode_or_warn::<DeviceClass>(class).and_then(|class| class.spec.extended_resource_name);
    extended.unwrap_or_else(|| format!("deviceclass.resource.kubernetes.io/{}", class.name()))
}

impl Nodes {
    pub(super) fn new(nodes: &[Arc<Object>]) -> Self {
        let mut all = BTreeMap::from([(String::new(), BTreeMap::new())]);
        for node in nodes {
            let Some(offer) = decode_or_warn::<NodeOffer>(node) else { continue };

            let amounts = all.entry(node.name().to_owned()).or_default();
            for (name, quantity) in offer.allocatable() {
                let total = quantity.milli_value();
                if total > 0 && name != resources::PODS {
                    amounts.insert(name, Amount { total, free: total });
                }
            }
        }
        Self(all)
    }

    pub(super) fn subtract_requests(&mut self, pods: &[Arc<Object>]) {
        for PodDemand { spec } in pods.iter().filter_map(|pod| decode_or_warn(pod)) {
            let Some(node) = self.0.get_mut(&spec.node_name) else { continue };

            for (name, request) in spec.requests() {
                if let Some(amount) = node.get_mut(&name) {
                    amount.free = amount.free.saturating_sub(request.milli_value()).max(0);
                }
            }
        }
    }

    pub(super) fn add_devices(&mut self, devices: &[Device], classes: &[Arc<Object>]) {
        let names: BTreeMap<&str, String> =
            classes.iter().map(|class| (class.name(), resource_name(class))).collect();
        for device in devices {
            let Some(node) = self.0.get_mut(device.node.as_deref().unwrap_or_default()) else { continue };

            let counted_as: BTreeSet<_> =
                device.classes.iter().filter_map(|class| names.get(&**class)).collect();
            for name in counted_as {
                let amount = node.entry(name.clone()).or_default();
                amount.total = amount.total.saturating_add(1000);
                if device.state == DeviceState::Free {
                    amount.free = amount.free.saturating_add(1000);
                }
            }
        }
    }

    pub(super) fn of(&self, node: &str) -> impl Iterator<Item = (&String, &Amount)> {
        self.0.get(node).into_iter().flatten()
    }

    fn sum(self) -> ClusterCapacity {
        let mut capacity = ClusterCapacity::default();
        for (name, amount) in self.0.into_values().flatten() {
            let free = amount.free as f64 / 1000.0;
            let sum = capacity.resources.entry(name).or_default();
            sum.total += amount.total as f64 / 1000.0;
            sum.free += free;
            sum.free_on_one_node = sum.free_on_one_node.max(free);
        }
        capacity
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn object(name: &str, spec: Value, status: Value) -> Arc<Object> {
        Arc::new(
            Object::from_value(&json!({"metadata": {"name": name}, "spec": spec, "status": status})).unwrap(),
        )
    }

    #[test]
    fn only_available_nodes_have_free_resources_and_devices() {
        let nodes = ["idle", "busy", "overcommitted", "cordoned", "lost"].map(|name| {
            let ready = json!({"type": "Ready", "status": if name == "lost" { "Unknown" } else { "True" }});
            let status = json!({"allocatable": {"cpu": "4", "hugepages-2Mi": "0"}, "conditions": [ready]});
            object(name, json!({"unschedulable": name == "cordoned"}), status)
        });
        let pods = [("busy", "1500m"), ("overcommitted", "9"), ("lost", "1")].map(|(node, cpu)| {
            let container = json!({"resources": {"requests": {"cpu": cpu, "example.com/gpu": "1"}}});
            object("p", json!({"nodeName": node, "containers": [container]}), json!({}))
        });
        let class = object("gpu", json!({"extendedResourceName": "example.com/gpu"}), json!({}));
        let devices =
            [("busy", DeviceState::Allocated), ("busy", DeviceState::Free), ("lost", DeviceState::Free)].map(
                |(node, state)| Device {
                    node: Some(node.into()),
                    classes: vec!["gpu".into()],
                    state,
                    ..Device::default()
                },
            );

        let mut nodes = Nodes::new(&Vec::from_iter(nodes.into_iter().filter(|node| is_available(node))));
        nodes.subtract_requests(&pods);
        nodes.add_devices(&devices, &[class]);

        let expected = json!({
            "cpu": {"total": 12.0, "free": 6.5, "freeOnOneNode": 4.0},
            "example.com/gpu": {"total": 2.0, "free": 1.0, "freeOnOneNode": 1.0},
        });
        assert_eq!(json!(nodes.sum().resources), expected);
    }
}
