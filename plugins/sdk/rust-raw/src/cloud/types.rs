//! The arguments and results of cloud operations.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The power state of an instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// Powered on.
    Running,
    /// Powered off.
    Stopped,
    /// In transition, or not reported.
    #[default]
    Unknown,
}

/// A virtual or physical machine at the provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Instance {
    /// `SCHEME://ANYTHING`; becomes the `providerID` of its Node.
    pub id: String,
    /// The name of its Node.
    pub name: String,
    /// The power state.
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

/// The desired state of an instance.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NewInstance {
    /// The name of the Instance object.
    pub name: String,
    /// The ID that the plugin returned earlier; empty on the first call.
    pub id: String,
    /// The IDs of other Instances. Set only while `id` is empty.
    pub taken: Vec<String>,
    /// `spec.parameters`
    pub parameters: Value,
    /// User data for the first boot. Send it unchanged: the host inserts the join token.
    pub user_data: String,
}

/// A port of a load balancer.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Port {
    /// `TCP`, `UDP` or `SCTP`.
    pub protocol: String,
    /// The port to listen on.
    pub port: u16,
    /// The node port to forward to.
    pub node_port: u16,
}

/// The desired state of a Service's load balancer.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LoadBalancer {
    /// A name that is unique across clusters.
    pub name: String,
    /// The complete list of ports.
    pub ports: Vec<Port>,
    /// The IDs of the target instances.
    pub instances: Vec<String>,
    /// The port on which nodes report, by HTTP at `/healthz`, whether they have a local endpoint; 0 if traffic may go
    /// to any node.
    pub health_check_node_port: u16,
    /// The source CIDRs that may connect. An empty list allows all.
    pub source_ranges: Vec<String>,
    /// `None` or `ClientIP`.
    pub session_affinity: String,
    /// The requested IP address, if any.
    #[serde(rename = "loadBalancerIP")]
    pub load_balancer_ip: String,
    /// The annotations of the Service.
    pub annotations: BTreeMap<String, String>,
}

/// An address of a load balancer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Ingress {
    /// The IP address, if it has one.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ip: String,
    /// The hostname, as an alternative to `ip`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// Only with `ip`: `Proxy` if the load balancer opens its own connections to the nodes, otherwise `VIP`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub ip_mode: String,
}

/// The route to the pods of one node.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Route {
    /// The node's pod CIDR.
    pub destination: String,
    /// The node's address.
    pub gateway: String,
    /// The node's instance ID.
    pub instance: String,
}

/// The routes to all pods.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Routes {
    /// The cluster CIDR. Routes to other destinations do not belong to the cluster.
    #[serde(rename = "clusterCIDR")]
    pub cluster_cidr: String,
    /// One route for each node.
    pub routes: Vec<Route>,
}

/// The volume that a PersistentVolumeClaim requests.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct NewVolume {
    /// A name that is unique across clusters.
    pub name: String,
    /// The minimum size.
    pub bytes: u64,
    /// The ID of the first instance that needs the volume; may be empty.
    pub instance: String,
    /// The parameters of the StorageClass.
    pub parameters: BTreeMap<String, String>,
}

/// A volume at the provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Volume {
    /// The provider's ID for the volume.
    pub id: String,
    /// The actual size.
    pub bytes: u64,
    /// The labels of the nodes that the volume can be attached to.
    pub topology: BTreeMap<String, String>,
}
