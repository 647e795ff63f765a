//! The fields of pods and nodes from which the pages sum up resources.

use orlop_apimachinery::resources::{Amount, ResourceList, aggregate, is_pod_level};
use orlop_types::core::v1::{NodeCondition, Taint};
use orlop_types::prelude::*;
use orlop_types::resources::{NODES, PODS};
use orlop_types::{kind, nullable};
use serde::Deserialize;

/// What a node offers to pods.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct NodeOffer {
    spec: NodeSpec,
    status: NodeStatus,
}

kind!(NodeOffer, NODES);

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeSpec {
    unschedulable: bool,
    #[serde(deserialize_with = "nullable")]
    taints: Vec<Taint>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeStatus {
    #[serde(deserialize_with = "nullable")]
    allocatable: ResourceList,
    #[serde(deserialize_with = "nullable")]
    conditions: Vec<NodeCondition>,
}

impl NodeOffer {
    pub(crate) fn allocatable(self) -> ResourceList {
        self.status.allocatable
    }

    /// Whether it is ready and not cordoned.
    pub(crate) fn is_available(&self) -> bool {
        !self.spec.unschedulable && self.status.conditions.is_condition_true("Ready")
    }

    /// Whether a pod needs a toleration to be scheduled to it.
    pub(crate) fn is_tainted(&self) -> bool {
        self.spec.taints.iter().any(|taint| taint.effect != "PreferNoSchedule")
    }
}

/// What a pod takes from its node.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct PodDemand {
    pub(crate) spec: PodResources,
}

kind!(PodDemand, PODS);

/// The `spec` of a [`PodDemand`].
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodResources {
    pub(crate) node_name: String,
    #[serde(deserialize_with = "nullable")]
    containers: Vec<Container>,
    #[serde(deserialize_with = "nullable")]
    init_containers: Vec<Container>,
    #[serde(deserialize_with = "nullable")]
    resources: Requirements,
    #[serde(deserialize_with = "nullable")]
    overhead: ResourceList,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Container {
    #[serde(deserialize_with = "nullable")]
    resources: Requirements,
    restart_policy: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Requirements {
    #[serde(deserialize_with = "nullable")]
    requests: ResourceList,
    #[serde(deserialize_with = "nullable")]
    limits: ResourceList,
}

impl PodResources {
    /// Returns the effective requests, including the overhead.
    pub(crate) fn requests(&self) -> ResourceList {
        let mut total = self.total(|it| &it.requests);
        total.accumulate(&self.overhead);
        total
    }

    /// Returns the effective limits. The overhead is added only to those that are not zero.
    pub(crate) fn limits(&self) -> ResourceList {
        let mut total = self.total(|it| &it.limits);
        let mut overhead = self.overhead.clone();
        overhead.retain(|name, _| total.get(name).is_some_and(|limit| !limit.is_zero()));
        total.accumulate(&overhead);
        total
    }

    /// Pod-level resources take precedence over the sum of the containers.
    fn total(&self, field: fn(&Requirements) -> &ResourceList) -> ResourceList {
        let declared = |container: &Container| field(&container.resources).clone();
        let init = self
            .init_containers
            .iter()
            .map(|it| (declared(it), it.restart_policy.as_deref() == Some("Always")));

        let mut total = aggregate(self.containers.iter().map(declared), init);
        total.extend(field(&self.resources).clone().into_iter().filter(|(name, _)| is_pod_level(name)));
        total
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::resources::{pod_limits, pod_requests};
    use serde_json::json;

    #[test]
    fn a_pod_takes_what_the_api_server_computes() {
        let cpu = |amount| json!({"requests": {"cpu": amount}, "limits": {"cpu": amount}});
        let spec = json!({
            "initContainers": [{"resources": cpu("1"), "restartPolicy": "Always"}, {"resources": cpu("3")}],
            "containers": [{"resources": cpu("2")}, {}],
            "resources": {"requests": {"memory": "1Gi"}},
            "overhead": {"cpu": "100m", "memory": "1Mi"},
        });

        let view = PodDemand::from_manifest(&json!({"spec": spec})).unwrap().spec;
        assert_eq!(view.requests(), pod_requests(&spec));
        assert_eq!(view.limits(), pod_limits(&spec));
    }
}
