//! Simulates whether a pod fits an existing or future node: resources, labels, taints, host ports, anti-affinity and
//! volumes.

use crate::cluster_autoscaler::pod::{HOSTNAME, Pod};
use orlop_sdk::apimachinery::json::{items, text};
use orlop_sdk::apimachinery::resources::{Amount, ResourceList, list};
use orlop_sdk::apimachinery::{NodeSelector, Quantity, Selector};
use orlop_sdk::controller::{Item, Meta, parse_time};
use orlop_taints::{Grant, Taint, grant};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A node with its pods.
#[derive(Clone, Default)]
pub(crate) struct Node<'p> {
    pub(crate) meta: Meta,
    pub(crate) taints: Vec<Taint>,
    pub(crate) allocatable: ResourceList,
    pub(crate) is_ready: bool,
    /// The time of the last transition of its `Ready` condition.
    pub(crate) since: i64,
    pub(crate) pods: Vec<&'p Pod>,
    pub(crate) requested: ResourceList,
}

impl<'p> Node<'p> {
    fn of(node: &Value) -> Self {
        let mut taints: Vec<Value> = items(&node["spec"]["taints"]).cloned().collect();
        let ready =
            items(&node["status"]["conditions"]).find(|c| c["type"] == "Ready").unwrap_or(&Value::Null);
        // The node accepts no pods until this taint is removed.
        let is_ready =
            ready["status"] == "True" && !taints.iter().any(|it| it["key"] == "node.kubernetes.io/not-ready");
        if node["spec"]["unschedulable"] == true {
            taints.push(json!({ "key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule" }));
        }
        Self {
            meta: Meta::deserialize(&node["metadata"]).unwrap_or_default(),
            taints: Vec::deserialize(Value::from(taints)).unwrap_or_default(),
            allocatable: list(node.pointer("/status/allocatable")),
            is_ready,
            since: parse_time(text(&ready["lastTransitionTime"])).unwrap_or_default(),
            ..Self::default()
        }
    }

    pub(crate) fn take(&mut self, pod: &'p Pod) {
        self.requested.accumulate(&pod.requests);
        self.pods.push(pod);
    }

    /// Returns the pods that would have to be rescheduled.
    pub(crate) fn workload_pods(&self) -> impl Iterator<Item = &'p Pod> {
        self.pods.iter().copied().filter(|pod| !pod.is_daemon && !pod.meta.is_being_deleted())
    }

    /// Returns the higher of the CPU and memory shares that those pods request, in percent.
    pub(crate) fn utilization(&self) -> i128 {
        let share = |resource: &str| {
            let asked: i128 =
                self.workload_pods().filter_map(|pod| pod.requests.get(resource)).map(|it| it.nanos()).sum();
            asked.saturating_mul(100) / self.allocatable.get(resource).map_or(1, |it| it.nanos().max(1))
        };
        share("cpu").max(share("memory"))
    }
}

/// A PodDisruptionBudget.
pub(crate) struct Budget {
    namespace: String,
    selector: Selector,
    allowed: usize,
}

/// A snapshot of the cluster.
pub(crate) struct Cluster<'p> {
    pub(crate) nodes: BTreeMap<String, Node<'p>>,
    /// The node affinity of each PVC's volume, by namespace and name.
    volumes: BTreeMap<(String, String), NodeSelector>,
    /// The nodes that hold local volumes of PVCs.
    pub(crate) local_volume_nodes: BTreeSet<String>,
    budgets: Vec<Budget>,
}

impl<'p> Cluster<'p> {
    pub(crate) fn read(item: &Item<'_>, pods: &'p [Pod]) -> Result<Self, String> {
        let nodes = item.input::<Value>("nodes")?;
        let mut nodes: BTreeMap<_, _> =
            nodes.iter().map(Node::of).map(|it| (it.meta.name.clone(), it)).collect();
        for pod in pods.iter().filter(|pod| !pod.has_ended) {
            if let Some(node) = nodes.get_mut(&pod.node) {
                node.take(pod);
            }
        }
        let place = |volume: &Value| {
            let (claim, required) =
                (&volume["spec"]["claimRef"], volume["spec"]["nodeAffinity"].get("required")?);
            let key = (text(&claim["namespace"]).to_owned(), text(&claim["name"]).to_owned());
            (volume["status"]["phase"] == "Bound").then_some((key, NodeSelector::from_value(required).ok()?))
        };
        let budget = |budget: &Value| {
            Some(Budget {
                namespace: text(&budget["metadata"]["namespace"]).to_owned(),
                selector: Selector::from_label_selector(budget["spec"].get("selector")?).ok()?,
                allowed: usize::deserialize(&budget["status"]["disruptionsAllowed"]).unwrap_or_default(),
            })
        };
        let volumes: Vec<Value> = item.input("volumes")?;
        let local_volume_nodes = volumes
            .iter()
            .filter(|volume| volume["status"]["phase"] == "Bound")
            .flat_map(|volume| items(&volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"]))
            .flat_map(|term| items(&term["matchExpressions"]))
            .filter(|it| it["key"] == HOSTNAME && it["operator"] == "In")
            .flat_map(|it| items(&it["values"]));
        Ok(Self {
            nodes,
            local_volume_nodes: local_volume_nodes.map(|name| text(name).to_owned()).collect(),
            volumes: volumes.iter().filter_map(place).collect(),
            budgets: item.input("budgets")?.iter().filter_map(budget).collect(),
        })
    }

    pub(crate) fn fits(&self, pod: &Pod, node: &Node<'_>) -> bool {
        let label = |key: &str| node.meta.labels.get(key).map(String::as_str);
        let amount =
            |all: &ResourceList, resource: &str| all.get(resource).copied().unwrap_or(Quantity::ZERO);
        let has_capacity = |(resource, asked): (&String, &Quantity)| {
            asked.is_zero()
                || amount(&node.requested, resource).add(*asked) <= amount(&node.allocatable, resource)
        };
        let clashes = |other: &&Pod| {
            pod.avoids(other)
                || other.avoids(pod)
                || pod.host_ports.iter().any(|it| other.host_ports.contains(it))
        };
        let hard =
            || node.taints.iter().filter(|taint| taint.effect != "PreferNoSchedule").collect::<Vec<_>>();
        let volumes = pod
            .claims
            .iter()
            .filter_map(|claim| self.volumes.get(&(pod.meta.namespace.clone(), claim.clone())));
        pod.requests.iter().all(has_capacity)
            && pod.selector.matches_with(label)
            && pod.affinity.iter().chain(volumes).all(|required| required.matches(&node.meta.name, label))
            && !matches!(grant(&pod.tolerations, &hard()), Grant::Nothing)
            && !node.pods.iter().any(clashes)
    }

    /// Whether the PodDisruptionBudgets allow evicting all of these pods at once.
    pub(crate) fn may_evict(&self, pods: &[&Pod]) -> bool {
        self.budgets.iter().all(|budget| {
            let is_covered =
                |pod: &&&Pod| pod.meta.namespace == budget.namespace && pod.has_labels(&budget.selector);
            pods.iter().filter(is_covered).count() <= budget.allowed
        })
    }
}
