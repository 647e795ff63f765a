//! The pod fields that determine where a pod fits and whether it may be evicted.

use orlop_sdk::apimachinery::json::{items, text};
use orlop_sdk::apimachinery::resources::{ResourceList, pod_requests};
use orlop_sdk::apimachinery::{NodeSelector, Quantity, Selector};
use orlop_sdk::controller::Meta;
use orlop_taints::Toleration;
use serde::Deserialize;
use serde_json::Value;

pub(crate) const HOSTNAME: &str = "kubernetes.io/hostname";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";

#[derive(Deserialize)]
#[serde(from = "Value")]
pub(crate) struct Pod {
    pub(crate) meta: Meta,
    /// The node name; empty while the pod is unscheduled.
    pub(crate) node: String,
    pub(crate) has_ended: bool,
    /// The scheduler found no node for the pod, even with preemption.
    pub(crate) is_unschedulable: bool,
    /// The pod is tied to its node: a DaemonSet or mirror pod.
    pub(crate) is_daemon: bool,
    /// Evicting the pod loses no data, and the simulation understands its constraints.
    pub(crate) is_movable: bool,
    pub(crate) requests: ResourceList,
    pub(crate) tolerations: Vec<Toleration>,
    pub(crate) selector: Selector,
    pub(crate) affinity: Option<NodeSelector>,
    /// Protocol and number.
    pub(crate) host_ports: Vec<(String, u64)>,
    /// The selectors of its required anti-affinity terms.
    avoids: Vec<Selector>,
    pub(crate) claims: Vec<String>,
}

impl Pod {
    pub(crate) fn has_labels(&self, selector: &Selector) -> bool {
        selector.matches_with(|key| self.meta.labels.get(key).map(String::as_str))
    }

    pub(crate) fn avoids(&self, other: &Self) -> bool {
        self.meta.namespace == other.meta.namespace && self.avoids.iter().any(|it| other.has_labels(it))
    }
}

impl From<Value> for Pod {
    fn from(pod: Value) -> Self {
        let (spec, status) = (&pod["spec"], &pod["status"]);
        let mut meta = Meta::deserialize(&pod["metadata"]).unwrap_or_default();
        let mut requests = pod_requests(spec);
        requests.insert("pods".into(), Quantity::from_milli(1000, Quantity::ZERO.format()));

        let apart = &spec["affinity"]["podAntiAffinity"][REQUIRED];
        let is_plain = |term: &Value| {
            term["topologyKey"] == HOSTNAME
                && term["namespaces"].is_null()
                && term["namespaceSelector"].is_null()
        };
        // Only the scheduler can evaluate rules that involve pods on other nodes.
        let has_claims = items(&spec["resourceClaims"]).next().is_some();
        let is_understood = !has_claims
            && items(apart).all(is_plain)
            && items(&spec["affinity"]["podAffinity"][REQUIRED]).next().is_none()
            && !items(&spec["topologySpreadConstraints"])
                .any(|it| it["whenUnsatisfiable"] == "DoNotSchedule");
        let has_files = items(&spec["volumes"]).any(|volume| {
            !volume["hostPath"].is_null()
                || !volume["emptyDir"].is_null() && volume["emptyDir"]["medium"] != "Memory"
        });
        let is_movable = match meta.annotation(SAFE_TO_EVICT) {
            Some(said) => said == "true",
            None => meta.controller().is_some() && !has_files && is_understood,
        };
        let is_daemon =
            meta.controller().is_some_and(|owner| ["DaemonSet", "Node"].contains(&owner.kind.as_str()))
                || meta.annotation("kubernetes.io/config.mirror").is_some();
        meta.annotations.clear();

        let claim = |volume: &Value| match volume["persistentVolumeClaim"]["claimName"].as_str() {
            Some(name) => Some(name.to_owned()),
            None => volume.get("ephemeral").map(|_| format!("{}-{}", meta.name, text(&volume["name"]))),
        };
        let ports = items(&spec["containers"]).flat_map(|container| items(&container["ports"]));
        let host_port = |port: &Value| Some((text(&port["protocol"]).to_owned(), port["hostPort"].as_u64()?));
        let is_refused = |c: &Value| c["type"] == "PodScheduled" && c["reason"] == "Unschedulable";
        let node = text(&spec["nodeName"]).to_owned();
        Self {
            has_ended: ["Succeeded", "Failed"].contains(&text(&status["phase"])),
            is_unschedulable: node.is_empty()
                && !meta.is_being_deleted()
                && text(&status["nominatedNodeName"]).is_empty()
                && items(&status["conditions"]).any(is_refused),
            tolerations: Vec::deserialize(&spec["tolerations"]).unwrap_or_default(),
            selector: spec.get("nodeSelector").map_or_else(Selector::everything, Selector::from_map),
            affinity: spec["affinity"]["nodeAffinity"]
                .get(REQUIRED)
                .and_then(|it| NodeSelector::from_value(it).ok()),
            host_ports: ports.filter_map(host_port).filter(|(_, port)| *port != 0).collect(),
            avoids: items(apart)
                .filter_map(|term| Selector::from_label_selector(&term["labelSelector"]).ok())
                .collect(),
            claims: items(&spec["volumes"]).filter_map(claim).collect(),
            meta,
            node,
            is_daemon,
            is_movable,
            requests,
        }
    }
}
