//! Finds the fields that other clients have set on a child, which the host removes from an exclusive one. Pure.
//!
//! The source is `managedFields`. The API server's defaults and the changes of mutating admission have no other client as
//! their manager, so they never count. Neither do the metadata, in which many tools keep their state, and subresources.

use crate::header::Header;
use orlop_apimachinery::Gvr;
use orlop_apimachinery::managed_fields::{Entry, FieldSet, Managed};
use orlop_types::resources::{
    CLUSTER_ROLE_BINDINGS, CLUSTER_ROLES, LIMIT_RANGES, NETWORK_POLICIES, RESOURCE_QUOTAS, ROLE_BINDINGS,
    ROLES,
};
use serde::Serialize;
use serde_json::{Map, Value};
use std::collections::BTreeSet;
use std::fmt;

pub use crate::desired::ownership::plugins_of;

/// The annotation of a Plugin that lists the resources whose children are not exclusive, separated by commas. It is not on
/// the child, because whoever can change the child could set it there.
pub const SHARED_CHILDREN: &str = "orlop.dev/shared-children";

/// The resources that grant or restrict something, so that an added field changes the meaning of the others.
pub static EXCLUSIVE_BY_DEFAULT: [&Gvr; 7] = [
    &LIMIT_RANGES,
    &RESOURCE_QUOTAS,
    &NETWORK_POLICIES,
    &CLUSTER_ROLE_BINDINGS,
    &CLUSTER_ROLES,
    &ROLE_BINDINGS,
    &ROLES,
];

/// The path of a field, as the keys of `fieldsV1`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ForeignField(Vec<String>);

/// Returns the fields of a child that only other clients manage. `user` and `controller` name the plugin.
#[must_use]
pub fn find(child: &Value, user: &str, controller: &str) -> Vec<ForeignField> {
    let entries = Managed::decode(child).unwrap_or_default().entries;
    let manager = crate::desired::ownership::child_manager(user);
    let of_steps = format!("{controller:.50}/");

    // After its first apply, the host makes no other write under this name. Under the controller's plain name, it only
    // writes metadata and removes fields, so the content with that manager is a default or another client's.
    let has_applied = entries.iter().any(|entry| entry.manager == manager && entry.applies);
    let is_own = |entry: &Entry| {
        entry.manager == manager && entry.applies == has_applied || entry.manager.starts_with(&of_steps)
    };
    let (own, others): (Vec<_>, Vec<_>) =
        entries.into_iter().filter(|entry| entry.subresource.is_empty()).partition(is_own);
    let own = union(own);

    let mut found = Vec::new();
    collect(&union(others), &own, &[], &mut found);

    let is_aggregated =
        Header::of(child).kind.text() == "ClusterRole" && own["f:aggregationRule"].is_object();
    found.retain(|ForeignField(path)| match path.first().map(String::as_str) {
        Some("f:metadata" | "f:status") => false,
        Some("f:rules") => !is_aggregated,
        _ => true,
    });
    found
}

fn union(entries: Vec<Entry>) -> Value {
    entries.into_iter().fold(FieldSet::default(), |all, entry| all.join(entry.fields)).to_value()
}

/// Finds the outermost members of `others` below which `own` has nothing.
fn collect(others: &Value, own: &Value, parent: &[String], found: &mut Vec<ForeignField>) {
    for (key, below) in others.as_object().into_iter().flatten().filter(|(key, _)| *key != ".") {
        let path = [parent, std::slice::from_ref(key)].concat();
        let is_member = below.as_object().is_some_and(|below| below.is_empty() || below.contains_key("."));
        if is_member && own[key].is_null() {
            found.push(ForeignField(path));
        } else {
            collect(below, &own[key], &path, found);
        }
    }
}

/// Returns the position of the item that a key such as `k:{"name":"web"}` or `v:"web"` stands for.
fn position(items: &[Value], key: &str) -> Option<usize> {
    match key.split_once(':')? {
        ("k", fields) => {
            let fields: Map<String, Value> = serde_json::from_str(fields).ok()?;
            items.iter().position(|item| fields.iter().all(|(name, value)| item[name] == *value))
        }
        ("v", value) => {
            let value: Value = serde_json::from_str(value).ok()?;
            items.iter().position(|item| *item == value)
        }
        _ => None,
    }
}

impl ForeignField {
    /// Returns its value in an object.
    pub(crate) fn get<'v>(&self, object: &'v Value) -> Option<&'v Value> {
        self.0.iter().try_fold(object, |value, key| match value {
            Value::Array(items) => items.get(position(items, key)?),
            _ => value.get(key.strip_prefix("f:")?),
        })
    }

    /// Removes it from an object, and returns its value.
    pub(crate) fn remove(&self, object: &mut Value) -> Option<Value> {
        let (last, parents) = self.0.split_last()?;
        let parent = parents.iter().try_fold(object, |value, key| match value {
            Value::Array(items) => position(items, key).and_then(|found| items.get_mut(found)),
            _ => value.get_mut(key.strip_prefix("f:")?),
        })?;

        match parent {
            Value::Array(items) => position(items, last).map(|found| items.remove(found)),
            _ => parent.as_object_mut()?.remove(last.strip_prefix("f:")?),
        }
    }
}

/// Ends at the first list, because the key of an item is a value, which may be secret.
impl fmt::Display for ForeignField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = self.0.iter().map_while(|key| key.strip_prefix("f:")).collect();
        f.write_str(&names.join("."))
    }
}

/// Returns the distinct names of some fields, separated by commas.
#[must_use]
pub fn describe(fields: &[ForeignField]) -> String {
    let names: BTreeSet<String> = fields.iter().map(ToString::to_string).collect();
    Vec::from_iter(names).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn entry(manager: &str, operation: &str, fields: &Value) -> Value {
        json!({"manager": manager, "operation": operation, "fieldsV1": fields})
    }

    fn foreign(kind: &str, entries: &[Value]) -> String {
        let child = json!({"kind": kind, "metadata": {"managedFields": entries}});
        describe(&find(&child, "system:plugin:a", "a"))
    }

    #[test]
    fn only_content_that_another_client_has_set_is_foreign() {
        let own = entry("system:plugin:a/children", "Apply", &json!({"f:spec": {"f:podSelector": {}}}));
        let added = json!({"f:spec": {".": {}, "f:podSelector": {}, "f:ingress": {}}});
        let mut scale = entry("autoscaler", "Update", &added);
        scale["subresource"] = "scale".into();
        let ignored = json!({"f:metadata": {"f:labels": {"f:team": {}}}, "f:status": {"f:used": {}}});

        for (other, expected) in [
            (entry("kubectl", "Update", &added), "spec.ingress"),
            (entry("system:plugin:a/children", "Update", &added), "spec.ingress"),
            (entry("a", "Update", &added), "spec.ingress"),
            (entry("a", "Apply", &added), "spec.ingress"),
            (entry("a/default/web/0123", "Update", &added), ""),
            (entry("kubectl", "Update", &ignored), ""),
            (scale, ""),
        ] {
            assert_eq!(foreign("NetworkPolicy", &[own.clone(), other.clone()]), expected, "{other}");
        }
    }

    #[test]
    fn the_rules_of_a_cluster_role_are_foreign_unless_the_handler_aggregates_it() {
        let aggregation = json!({"f:aggregationRule": {".": {}, "f:clusterRoleSelectors": {}}});
        let rules = entry("clusterrole-aggregation-controller", "Apply", &json!({"f:rules": {}}));

        let by = |manager| foreign("ClusterRole", &[entry(manager, "Apply", &aggregation), rules.clone()]);
        assert_eq!(by("system:plugin:a/children"), "");
        assert_eq!(by("kubectl"), "aggregationRule, rules");
    }
}
