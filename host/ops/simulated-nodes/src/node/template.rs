//! Applies the labels, taints and resources from the flags or a scenario to a Node, and keeps those of its users.

use super::draft::NodeDraft;
use crate::SIMULATED_LABEL;
use orlop_apimachinery::Object;
use orlop_types::core::v1::Taint;
use orlop_types::{Decode, Kind};
use serde_json::Value;
use std::collections::BTreeMap;

/// The template that was last applied.
const ANNOTATION: &str = "orlop.dev/simulated-template";

/// Parses the annotation. Without a readable record, nothing is known to be ours, so nothing is removed.
fn recorded(annotation: Option<&String>) -> Option<NodeDraft> {
    NodeDraft::from_json(annotation?.as_bytes()).ok()
}

/// Returns whether a Node comes from the flags or a scenario. A user's copy of one has the template of another name.
pub(crate) fn is_managed(node: &Object) -> bool {
    recorded(node.annotation(ANNOTATION).as_ref())
        .is_some_and(|template| template.metadata.name == node.name())
}

/// A node of the flags or a scenario.
pub(crate) struct Template {
    wanted: NodeDraft,
    /// The value of the annotation.
    json: String,
}

impl Template {
    pub(crate) fn new(node: &Value) -> Result<Self, serde_json::Error> {
        Ok(Self { wanted: NodeDraft::from_manifest(node)?, json: node.to_string() })
    }

    pub(crate) fn name(&self) -> &str {
        &self.wanted.metadata.name
    }

    /// Applies what has changed since the previous template.
    pub(crate) fn apply(&self, node: &mut NodeDraft) {
        let wanted = &self.wanted;
        let previous = node.metadata.annotations.insert(ANNOTATION.to_owned(), self.json.clone());
        let previous = recorded(previous.as_ref()).unwrap_or_default();

        merge(&mut node.metadata.labels, &previous.metadata.labels, &wanted.metadata.labels);
        node.metadata.labels.insert(SIMULATED_LABEL.to_owned(), "true".to_owned());

        for resources in [&mut node.status.capacity, &mut node.status.allocatable] {
            merge(resources, &previous.status.allocatable, &wanted.status.allocatable);
        }

        let old = &previous.spec.taints;
        let new = &wanted.spec.taints;
        if old != new {
            let is_ours = |taint: &Taint| {
                old.iter().chain(new).any(|it| it.key == taint.key && it.effect == taint.effect)
            };
            node.spec.taints.retain(|taint| !is_ours(taint));
            node.spec.taints.extend(new.iter().cloned());
        }
    }
}

fn merge<V: Clone + PartialEq>(
    current: &mut BTreeMap<String, V>,
    old: &BTreeMap<String, V>,
    new: &BTreeMap<String, V>,
) {
    current.retain(|key, _| new.contains_key(key) || !old.contains_key(key));

    let changed = new.iter().filter(|(key, value)| old.get(*key) != Some(value));
    current.extend(changed.map(|(key, value)| (key.clone(), value.clone())));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn apply(node: &mut Value, template: &Value) {
        let mut draft = NodeDraft::from_manifest(node).unwrap();
        Template::new(template).unwrap().apply(&mut draft);
        *node = json!(draft);
    }

    #[test]
    fn a_copy_of_a_node_belongs_to_its_user() {
        for (name, expected) in [("node-0", true), ("copy", false)] {
            let mut node = json!({"metadata": {"name": name}});
            apply(&mut node, &json!({"metadata": {"name": "node-0"}}));
            assert_eq!(is_managed(&Object::from_value(&node).unwrap()), expected);
        }
    }

    #[test]
    fn a_new_template_replaces_only_the_previous_one() {
        let taint = |key: &str| json!({"key": key, "effect": "NoSchedule"});
        let template = |key: &str| {
            json!({
                "metadata": {"labels": {key: "1", "zone": "a"}},
                "spec": {"taints": [taint(key)]},
                "status": {"allocatable": {key: "1"}},
            })
        };
        let mut node = json!({"spec": {"unschedulable": true, "taints": [taint("user")]}});

        apply(&mut node, &template("old"));
        node["metadata"]["labels"]["zone"] = "user".into();
        apply(&mut node, &template("new"));

        assert_eq!(node["metadata"]["labels"], json!({"new": "1", "zone": "user", SIMULATED_LABEL: "true"}));
        assert_eq!(node["spec"], json!({"unschedulable": true, "taints": [taint("user"), taint("new")]}));
        assert_eq!(node["status"]["capacity"], json!({"new": "1"}));
    }
}
