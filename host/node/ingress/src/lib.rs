//! The ingress controller, which serves Ingresses and HTTPRoutes on the ports of each node.
//!
//! Every node builds the same routing table from the API objects (`routes`) and proxies requests (`server`, `forward`,
//! `pool`). The leading master writes the status of each object (`report`). Objects are cached as text (`watches`), and
//! each is decoded on its own for each table (`views`, `gateway_api`), so an unreadable one does not affect the others.
//!
//! An endpoint change updates only its Service. Any other change rebuilds the table, without affecting requests in
//! progress. A port is opened only when a route needs it.
//!
//! The rest of the cluster sees each node's controller as it sees a pod. It has an identity for NetworkPolicies
//! (`network_policy`), and reports its readiness and its host ports (`own_node`), from which the endpoints of its
//! Service follow (`front`).
#![forbid(unsafe_code)]

mod access;
mod backends;
mod balance;
mod certificates;
mod controller;
mod cors;
mod filters;
mod forward;
mod front;
mod gateway_api;
mod host_ports;
mod hosts;
mod http1;
mod metrics;
mod network_policy;
mod nginx_config;
mod own_node;
mod pattern;
mod policy;
mod pool;
mod port_claims;
mod proxy_protocol;
mod report;
mod request_line;
mod routes;
mod secrets;
mod server;
mod settings;
mod survey;
mod table;
mod template;
#[cfg(test)]
mod tests;
mod tls;
mod views;
mod watches;
mod workers;

pub use controller::{Ingress, IsLeader};
pub use hosts::sharing::{HostSharing, host_sharing};
pub use hosts::uses::RoutingObjects;
pub use network_policy::{Access, NetworkPolicies};
pub use settings::LOAD_BALANCER_SERVICE;
pub use survey::{RefusedRoute, RouteBackend, Survey};

/// Namespace and name.
type Key = (String, String);

/// Returns whether an annotation's value has only the characters of an object name. It is used in a field selector.
fn is_name(text: &str) -> bool {
    (1..=253).contains(&text.len())
        && text.bytes().all(|c| matches!(c, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
}
