//! Ingresses and HTTPRoutes, served on the ports of a node.
//!
//! Each node makes the same table of routes of the objects (`routes`), and passes requests on by it (`server`, `forward`);
//! hyper speaks HTTP. One master writes down what came of each object (`report`).
//!
//! A change of endpoints costs its Service. Any other change makes the table anew, which requests under way do not notice.
//! No port is opened before a route needs it.
#![forbid(unsafe_code)]

mod access;
mod backends;
mod balance;
mod certificates;
mod controller;
mod cors;
mod filters;
mod forward;
mod metrics;
mod pattern;
mod policy;
mod pool;
mod proxy_protocol;
mod report;
mod request_line;
mod routes;
mod secrets;
mod server;
mod settings;
mod table;
mod template;
#[cfg(test)]
mod tests;
mod tls;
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

/// Whether an annotation's value has only the characters of an object's name. It goes into a field selector.
fn is_name(text: &str) -> bool {
    (1..=253).contains(&text.len())
        && text.bytes().all(|c| matches!(c, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
}
