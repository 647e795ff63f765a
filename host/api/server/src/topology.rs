//! A pod has the zone and the region of its node as labels, so that it can read them by the downward API.
//!
//! What upstream's admission plugin PodTopologyLabels does. Thousands of pods a second get a node, so no plugin is asked.

use crate::core::Core;
use crate::metadata;
use orlop_apimachinery::Status;
use orlop_registry::{Resource, at, find};
use serde_json::{Map, Value};

/// In the order of labels.
const LABELS: [&str; 2] = ["topology.kubernetes.io/region", "topology.kubernetes.io/zone"];

/// Labels as `ObjectMeta` has them.
pub(crate) type Labels = Vec<(Box<str>, Box<str>)>;

/// Adds labels to those that are there, or takes their place.
pub(crate) fn merge(labels: &mut Labels, more: &Labels) {
    for (key, value) in more {
        match labels.binary_search_by(|(known, _)| known.cmp(key)) {
            Ok(place) => {
                if let Some(label) = labels.get_mut(place) {
                    label.1.clone_from(value);
                }
            }
            Err(place) => labels.insert(place, (key.clone(), value.clone())),
        }
    }
}

impl Core {
    /// Where a node is; nothing for one that is not known.
    pub(crate) fn topology(&self, node: &str) -> Labels {
        let nodes = find("", "v1", "nodes").and_then(|row| self.cache.cacher(row));
        let Some(node) = nodes.and_then(|nodes| nodes.get(node)) else { return Labels::new() };
        let label = |key: &&str| Some(((*key).into(), node.object().label(key)?.into()));
        LABELS.iter().filter_map(label).collect()
    }

    /// Labels a new pod that has its node already.
    pub(crate) fn label_with_topology(&self, row: &Resource, object: &mut Value) -> Result<(), Status> {
        if row.gvr.resource != "pods" || !row.gvr.group.is_empty() {
            return Ok(());
        }
        let node = at(object, &["spec", "nodeName"]).and_then(Value::as_str).unwrap_or_default();
        let found = if node.is_empty() { Labels::new() } else { self.topology(node) };
        if !found.is_empty() {
            let labels = metadata::of(object)?.entry("labels").or_insert_with(|| Map::new().into());
            let labels = labels.as_object_mut().into_iter();
            labels.for_each(|all| all.extend(found.iter().map(|(k, v)| (k.to_string(), Value::from(&**v)))));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_stay_sorted() {
        let labels = |texts: &[(&str, &str)]| {
            texts.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect::<Labels>()
        };
        let mut all = labels(&[("a", "1"), ("c", "3")]);
        merge(&mut all, &labels(&[("b", "2"), ("c", "4")]));
        assert_eq!(all, labels(&[("a", "1"), ("b", "2"), ("c", "4")]));
    }
}
