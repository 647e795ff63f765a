//! Applies the labels, taints and resources from the flags or a scenario to a Node, and keeps those of its users.

use crate::SIMULATED_LABEL;
use crate::conditions::set_field;
use orlop_apimachinery::Object;
use orlop_apimachinery::json::{items, list, text};
use serde_json::Value;

/// The template that was last applied.
const ANNOTATION: &str = "orlop.dev/simulated-template";

/// Returns whether a Node comes from the flags or a scenario. A user's copy of one has the template of another name.
pub(crate) fn is_managed(node: &Object) -> bool {
    let template = node.annotation(ANNOTATION).and_then(|json| serde_json::from_str::<Value>(&json).ok());
    template.is_some_and(|template| text(&template["metadata"]["name"]) == node.name())
}

/// Applies what has changed since the previous template.
pub(crate) fn apply(node: &mut Value, template: &Value) {
    // Without a readable record, nothing is known to be ours, so nothing is removed.
    let previous =
        serde_json::from_str(text(&node["metadata"]["annotations"][ANNOTATION])).unwrap_or(Value::Null);
    node["metadata"]["annotations"][ANNOTATION] = template.to_string().into();

    let labels = &mut node["metadata"]["labels"];
    merge(labels, &previous["metadata"]["labels"], &template["metadata"]["labels"]);
    labels[SIMULATED_LABEL] = "true".into();

    for field in ["capacity", "allocatable"] {
        merge(
            &mut node["status"][field],
            &previous["status"]["allocatable"],
            &template["status"]["allocatable"],
        );
    }

    let old = list(&previous["spec"]["taints"]);
    let new = list(&template["spec"]["taints"]);
    if old != new {
        let is_ours = |taint: &Value| {
            old.iter().chain(new).any(|it| it["key"] == taint["key"] && it["effect"] == taint["effect"])
        };
        let others = items(&node["spec"]["taints"]).filter(|taint| !is_ours(taint));
        node["spec"]["taints"] = others.chain(new).cloned().collect();
    }
}

fn merge(current: &mut Value, old: &Value, new: &Value) {
    let keys = [old, new].into_iter().filter_map(Value::as_object).flat_map(|map| map.keys());
    for key in keys.filter(|key| old[key] != new[key]) {
        set_field(current, key, new[key].clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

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
