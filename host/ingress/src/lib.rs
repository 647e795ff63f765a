//! Ingresses and HTTPRoutes, served on the ports of a node.
//!
//! Each node makes the same table of routes of the objects (`routes`), and passes requests on by it (`server`, `forward`);
//! hyper speaks HTTP. One master writes down what came of each object (`report`).
//!
//! A change of endpoints costs its Service. Any other change makes the table anew, which requests under way do not notice.
//! No port is opened before a route needs it.
#![forbid(unsafe_code)]

mod backends;
mod certificates;
mod controller;
mod filters;
mod forward;
mod metrics;
mod pool;
mod proxy_protocol;
mod report;
mod routes;
mod server;
mod settings;
mod table;
mod watches;

pub use controller::{Ingress, Leads};

use serde_json::Value;

/// Namespace and name.
type Key = (String, String);

fn items(list: &Value) -> impl Iterator<Item = &Value> + Clone {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn port(value: &Value) -> Option<u16> {
    value.as_u64()?.try_into().ok()
}
