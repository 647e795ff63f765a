//! The kinds of `orlop.dev/v1` that describe machines and addresses.
//!
//! The built-in plugins write most of their statuses. Their schemas are in `orlop-registry`.

mod address_pool;
mod cluster_cidr;
mod instance;
mod node_group;

pub use address_pool::{AddressPool, AddressPoolSpec, AddressPoolStatus};
pub use cluster_cidr::{ClusterCidr, ClusterCidrPhase, ClusterCidrSpec, ClusterCidrStatus};
pub use instance::{Instance, InstancePhase, InstanceSpec, InstanceStatus};
pub use node_group::{NodeGroup, NodeGroupSpec, NodeGroupStatus};
