//! Nodes.
//!
//! Source: `pkg/registry/core/node/strategy.go`, `printNode`.

use crate::json::{items, or_none, sync_with_list, text};
use crate::{AGE_COLUMN, Column, Context, NAME_COLUMN, SelectableField, Strategy, age_cell, at, name_cell};
use orlop_apimachinery::field::{Path, duplicate, forbidden, invalid, not_supported};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// The strategy of nodes.
#[derive(Debug)]
pub(crate) struct Nodes;

const COLUMNS: &[Column] = &[
    NAME_COLUMN,
    Column::new("Status", "The status of the node"),
    Column::new("Roles", "The roles of the node"),
    AGE_COLUMN,
    Column::new("Version", "Kubelet Version reported by the node."),
    Column::new("Internal-IP", "The internal IP address of the node.").wide(),
    Column::new("External-IP", "The external IP address of the node.").wide(),
    Column::new("OS-Image", "OS Image reported by the node.").wide(),
    Column::new("Kernel-Version", "Kernel Version reported by the node.").wide(),
    Column::new("Container-Runtime", "ContainerRuntime Version reported by the node.").wide(),
];

const FIELDS: &[SelectableField] =
    &[SelectableField::new("spec.unschedulable", &[&["spec", "unschedulable"]]).or("false")];

const ROLE_PREFIX: &str = "node-role.kubernetes.io/";
const NOT_READY: &str = "node.kubernetes.io/not-ready";

impl Strategy for Nodes {
    fn is_vital(&self) -> bool {
        true
    }

    fn default(&self, node: &mut Value) {
        if let Some(spec) = node.get_mut("spec") {
            sync_with_list(spec, "podCIDR", "podCIDRs", None);
        }
        // SetDefaults_NodeStatus: `allocatable` defaults to `capacity`.
        let Some(status) = node.get_mut("status").and_then(Value::as_object_mut) else { return };
        if status.get("allocatable").and_then(Value::as_object).is_none_or(Map::is_empty)
            && let Some(capacity) = status.get("capacity").cloned()
        {
            status.insert("allocatable".into(), capacity);
        }
    }

    /// Implements the admission plugin `TaintNodesByCondition`: no pod is scheduled to a new node until the node
    /// lifecycle controller has seen that it is ready.
    fn prepare_for_create(&self, _cx: &Context<'_>, node: &mut Value) {
        let taints = items(node, &["spec", "taints"]);
        let is = |t: &Value| text(t, &["key"]) == NOT_READY && text(t, &["effect"]) == "NoSchedule";
        if !taints.iter().any(is) {
            let mut taints = taints.to_vec();
            taints.push(json!({"key": NOT_READY, "effect": "NoSchedule"}));
            if !node["spec"].is_object() {
                node["spec"] = json!({});
            }
            node["spec"]["taints"] = taints.into();
        }
    }

    fn validate(&self, _cx: &Context<'_>, node: &Value) -> Vec<Cause> {
        let mut errors = Vec::new();
        let path = Path::new("spec").child("taints");
        let mut known = BTreeSet::new();
        for (i, taint) in items(node, &["spec", "taints"]).iter().enumerate() {
            let at = path.index(i);
            let (key, effect) = (text(taint, &["key"]), text(taint, &["effect"]));
            errors.extend(
                names::qualified_name(key).iter().map(|reason| invalid(&at.child("key"), key, reason)),
            );
            let value = text(taint, &["value"]);
            errors.extend(
                names::label_value(value).iter().map(|reason| invalid(&at.child("value"), value, reason)),
            );
            let effects = ["NoExecute", "NoSchedule", "PreferNoSchedule"];
            if !effects.contains(&effect) {
                errors.push(not_supported(&at.child("effect"), effect, &effects));
            }
            if !known.insert((key, effect)) {
                errors.push(duplicate(&at, taint.clone()));
            }
        }
        for (i, range) in items(node, &["spec", "podCIDRs"]).iter().enumerate() {
            let range = range.as_str().unwrap_or_default();
            let at = Path::new("spec").child("podCIDRs").index(i);
            errors.extend(names::cidr(range).iter().map(|reason| invalid(&at, range, reason)));
        }
        errors
    }

    fn validate_update(&self, cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = self.validate(cx, new);
        for key in ["podCIDR", "providerID"] {
            let (now, before) = (text(new, &["spec", key]), text(old, &["spec", key]));
            if !before.is_empty() && now != before {
                let detail = &format!("node updates may not change {key} except from \"\" to valid");
                errors.push(forbidden(&Path::new("spec").child(key), detail));
            }
        }
        errors
    }

    fn selectable_fields(&self) -> &'static [SelectableField] {
        FIELDS
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    fn cells(&self, cx: &Context<'_>, node: &Value) -> Vec<Value> {
        let conditions = items(node, &["status", "conditions"]);
        let ready = conditions.iter().find(|c| text(c, &["type"]) == "Ready").map(|c| text(c, &["status"]));
        let mut status = match ready {
            Some("True") => "Ready",
            Some(_) => "NotReady",
            None => "Unknown",
        }
        .to_owned();
        if at(node, &["spec", "unschedulable"]).and_then(Value::as_bool) == Some(true) {
            status.push_str(",SchedulingDisabled");
        }
        let address = |kind: &str| -> Value {
            let all = items(node, &["status", "addresses"]);
            let one = all.iter().find(|a| text(a, &["type"]) == kind).map_or("", |a| text(a, &["address"]));
            or_none(one.to_owned()).into()
        };
        let info = |key: &str| -> Value {
            match text(node, &["status", "nodeInfo", key]) {
                "" => "<unknown>".into(),
                said => said.into(),
            }
        };
        vec![
            name_cell(node),
            status.into(),
            or_none(roles(node).join(",")).into(),
            age_cell(cx, node),
            text(node, &["status", "nodeInfo", "kubeletVersion"]).into(),
            address("InternalIP"),
            address("ExternalIP"),
            info("osImage"),
            info("kernelVersion"),
            info("containerRuntimeVersion"),
        ]
    }
}

fn roles(node: &Value) -> Vec<String> {
    let labels = at(node, &["metadata", "labels"]).and_then(Value::as_object);
    let roles: BTreeSet<String> = labels
        .into_iter()
        .flatten()
        .filter_map(|(key, value)| match key.strip_prefix(ROLE_PREFIX) {
            Some(role) => Some(role.to_owned()).filter(|r| !r.is_empty()),
            None => (key == "kubernetes.io/role").then(|| value.as_str().unwrap_or_default().to_owned()),
        })
        .filter(|role| !role.is_empty())
        .collect();
    roles.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_node_has_the_taint_once() {
        let cx = Context {
            now: jiff::Timestamp::UNIX_EPOCH,
            user: &orlop_apimachinery::UserInfo::default(),
            random: 0,
        };
        let taint = json!({"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"});
        let other = json!({"key": "node.kubernetes.io/not-ready", "effect": "NoExecute"});
        for (spec, wanted) in [
            (Value::Null, json!([taint])),
            (json!({"taints": null}), json!([taint])),
            (json!({"taints": [other]}), json!([other, taint])),
            (json!({"taints": [taint, other]}), json!([taint, other])),
        ] {
            let mut node = json!({"metadata": {"name": "n"}, "spec": spec});
            Nodes.prepare_for_create(&cx, &mut node);
            assert_eq!(node["spec"]["taints"], wanted);
        }
    }
}
