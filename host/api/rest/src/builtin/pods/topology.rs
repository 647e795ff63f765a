//! Copies a node's zone and region labels to its pods, which can read them through the downward API.
//!
//! This is upstream's PodTopologyLabels admission plugin. It runs natively because thousands of pods are bound per
//! second.

use orlop_admission::metadata;
use orlop_apimachinery::Status;
use orlop_cacher::cache::{Labels, WatchCache};
use orlop_registry::{Resource, at, find};
use serde_json::{Map, Value};

/// Sorted by key.
const LABELS: [&str; 2] = ["topology.kubernetes.io/region", "topology.kubernetes.io/zone"];

/// Returns the topology labels of a node. An unknown node has none.
pub(crate) fn topology(cache: &WatchCache, node: &str) -> Labels {
    let nodes = find("", "v1", "nodes").and_then(|row| cache.cacher(row));
    let Some(node) = nodes.and_then(|nodes| nodes.get(node)) else { return Labels::new() };
    let label = |key: &&str| Some(((*key).into(), node.object().label(key)?.into()));
    LABELS.iter().filter_map(label).collect()
}

/// Labels a new pod that already has a node name.
pub(crate) fn label_with_topology(
    cache: &WatchCache,
    row: &Resource,
    object: &mut Value,
) -> Result<(), Status> {
    if row.gvr.resource != "pods" || !row.gvr.group.is_empty() {
        return Ok(());
    }
    let node = at(object, &["spec", "nodeName"]).and_then(Value::as_str).unwrap_or_default();
    let found = if node.is_empty() { Labels::new() } else { topology(cache, node) };
    if !found.is_empty() {
        let labels = metadata::of(object)?.entry("labels").or_insert_with(|| Map::new().into());
        let labels = labels.as_object_mut().into_iter();
        labels.for_each(|all| all.extend(found.iter().map(|(k, v)| (k.to_string(), Value::from(&**v)))));
    }
    Ok(())
}
