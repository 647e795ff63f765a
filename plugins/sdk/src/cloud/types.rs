//! What operations are given, and what they answer.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// Whether a machine is on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// It is on.
    Running,
    /// It is off.
    Stopped,
    /// It is between the two, or does not say.
    #[default]
    Unknown,
}

/// A machine of the provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Instance {
    /// `SCHEME://ANYTHING`; becomes the `providerID` of its Node.
    pub id: String,
    /// Of its Node.
    pub name: String,
    /// Whether it is on.
    pub state: State,
    /// For the label `node.kubernetes.io/instance-type`.
    #[serde(rename = "type", skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// For the label `topology.kubernetes.io/region`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub region: String,
    /// For the label `topology.kubernetes.io/zone`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub zone: String,
}

/// A machine that shall run.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NewInstance {
    /// Of the Instance object.
    pub name: String,
    /// What was answered before; empty at first.
    pub id: String,
    /// The ids of other Instances, while `id` is empty.
    pub taken: Vec<String>,
    /// `spec.parameters`
    pub parameters: Value,
    /// For the machine's first start. Send it as it is: the host puts in the token.
    pub user_data: String,
}

/// A port of a load balancer.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Port {
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
    /// Where it listens.
    pub port: u16,
    /// Where it sends to.
    pub node_port: u16,
}

/// What a Service asks for.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LoadBalancer {
    /// Unique, also among clusters.
    pub name: String,
    /// All that it has.
    pub ports: Vec<Port>,
    /// The ids of its targets.
    pub instances: Vec<String>,
    /// Where nodes say by HTTP, at `/healthz`, whether they have a pod; 0 where all nodes may be sent to.
    pub health_check_node_port: u16,
    /// Who may connect; everybody where it is empty.
    pub source_ranges: Vec<String>,
    /// `None` or `ClientIP`.
    pub session_affinity: String,
    /// The address that it asks for, if any.
    #[serde(rename = "loadBalancerIP")]
    pub load_balancer_ip: String,
    /// Of the Service.
    pub annotations: BTreeMap<String, String>,
}

/// Where a load balancer is reached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Ingress {
    /// Its address,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ip: String,
    /// or its name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// With `ip`: `Proxy` where it makes connections of its own to the nodes, else `VIP`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ip_mode: String,
}

/// The way to the pods of one node.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Route {
    /// Their range.
    pub destination: String,
    /// The node's address.
    pub gateway: String,
    /// Its id.
    pub instance: String,
}

/// The ways to all pods.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Routes {
    /// Routes to other places are not the cluster's.
    #[serde(rename = "clusterCIDR")]
    pub cluster_cidr: String,
    /// One for each node.
    pub routes: Vec<Route>,
}

/// What a claim asks for.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct NewVolume {
    /// Unique, also among clusters.
    pub name: String,
    /// At least so many.
    pub bytes: u64,
    /// The id of the instance that needs it first; may be empty.
    pub instance: String,
    /// Of the StorageClass.
    pub parameters: BTreeMap<String, String>,
}

/// A volume of the provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Volume {
    /// What the provider calls it.
    pub id: String,
    /// Its size.
    pub bytes: u64,
    /// Labels of the nodes that can have it.
    pub topology: BTreeMap<String, String>,
}
