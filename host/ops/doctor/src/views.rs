//! The fields that the doctor reads of the kinds of which a cluster has many objects.

use orlop_apimachinery::node_network::BEHIND_NAT;
use orlop_types::apps::v1::DeploymentCondition;
use orlop_types::core::v1::{
    ContainerState, EventSeries, NodeAddress, NodeCondition, NodeDaemonEndpoints, ObjectReference,
    PodCondition,
};
use orlop_types::meta::v1::{MicroTime, ObjectMeta, Time};
use orlop_types::pods::PodPhase;
use orlop_types::prelude::*;
use orlop_types::resources::{DEPLOYMENTS, EVENTS, NODES, PODS};
use orlop_types::{kind, nullable};
use serde::Deserialize;

/// A Node without its images, volumes and resources.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct NodeHealth {
    metadata: ObjectMeta,
    pub(crate) spec: NodeSpec,
    pub(crate) status: NodeStatus,
}

kind!(NodeHealth, NODES, metadata);

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct NodeSpec {
    #[serde(rename = "podCIDR")]
    pub(crate) pod_cidr: String,
    pub(crate) unschedulable: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct NodeStatus {
    #[serde(deserialize_with = "nullable")]
    pub(crate) conditions: Vec<NodeCondition>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) addresses: Vec<NodeAddress>,
    pub(crate) daemon_endpoints: NodeDaemonEndpoints,
    pub(crate) node_info: NodeInfo,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct NodeInfo {
    pub(crate) kubelet_version: String,
}

impl NodeHealth {
    pub(crate) fn is_ready(&self) -> bool {
        self.status.conditions.is_condition_true("Ready")
    }

    pub(crate) fn is_behind_nat(&self) -> bool {
        self.label(BEHIND_NAT).is_some()
    }

    /// Returns the addresses of one type, such as `InternalIP`.
    pub(crate) fn addresses(&self, type_: &str) -> impl Iterator<Item = &str> {
        self.status.addresses.iter().filter(move |it| it.type_ == type_).map(|it| it.address.as_str())
    }
}

/// What shows whether a pod is scheduled and its containers run.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct PodHealth {
    metadata: ObjectMeta,
    pub(crate) spec: PodSpec,
    pub(crate) status: PodStatus,
}

kind!(PodHealth, PODS, metadata);

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodSpec {
    pub(crate) node_name: Option<String>,
    pub(crate) scheduler_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodStatus {
    pub(crate) phase: Option<PodPhase>,
    pub(crate) reason: String,
    pub(crate) message: String,
    pub(crate) start_time: Option<Time>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) conditions: Vec<PodCondition>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) init_container_statuses: Vec<ContainerStatus>,
    #[serde(deserialize_with = "nullable")]
    pub(crate) container_statuses: Vec<ContainerStatus>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ContainerStatus {
    #[serde(deserialize_with = "nullable")]
    pub(crate) state: ContainerState,
    #[serde(deserialize_with = "nullable")]
    pub(crate) last_state: ContainerState,
}

/// What an Event says, about which object, and when it last occurred.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct WarningEvent {
    pub(crate) involved_object: ObjectReference,
    pub(crate) reason: String,
    pub(crate) message: String,
    series: Option<EventSeries>,
    last_timestamp: Option<Time>,
    event_time: Option<MicroTime>,
}

kind!(WarningEvent, EVENTS);

impl WarningEvent {
    /// Seconds since it last occurred.
    pub(crate) fn age(&self, now: jiff::Timestamp) -> Option<i64> {
        let in_series = self.series.as_ref().and_then(|series| Some(series.last_observed_time.as_ref()?.0));
        let last = self.last_timestamp.as_ref().map(|time| time.0);
        let only = self.event_time.as_ref().map(|time| time.0);
        Some(crate::objects::age(in_series.or(last).or(only)?, now))
    }
}

/// The conditions of a Deployment.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct DeploymentHealth {
    metadata: ObjectMeta,
    pub(crate) status: DeploymentStatus,
}

kind!(DeploymentHealth, DEPLOYMENTS, metadata);

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct DeploymentStatus {
    #[serde(deserialize_with = "nullable")]
    pub(crate) conditions: Vec<DeploymentCondition>,
}
