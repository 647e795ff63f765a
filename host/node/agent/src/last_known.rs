//! Selects the objects that the agent saves, so that it can start while no API server is reachable.
//!
//! The agent saves its pods, its Node, and the ConfigMaps of their environments. The node's shared informers save the
//! Services. The agent's caches never hold saved objects: a saved list may lack a pod, and only a master's list may cause
//! containers to be removed.

use orlop_apimachinery::Object;
use orlop_client::{ListOptions, Persistence};
use orlop_types::resources::PODS;
use std::sync::Arc;

/// Selects the pods of a node.
#[must_use]
pub fn pods_of(node: &str) -> ListOptions {
    ListOptions::fields(format!("spec.nodeName={node}"))
}

/// Selects one object. `namespace` is empty for a Node.
#[must_use]
pub fn named(namespace: &str, name: &str) -> ListOptions {
    ListOptions::fields(format!("metadata.name={name}")).within(namespace)
}

/// Returns the pods that a node has last seen. Blocks.
#[must_use]
pub fn pods(persistence: &Persistence, node: &str) -> Vec<Arc<Object>> {
    persistence.last_known(&PODS, &pods_of(node)).unwrap_or_default()
}
