//! Converts rules to RBAC objects.

use super::Rule;
use super::steps::RBAC;
use crate::diagnostics;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Returns the roles and bindings, all named `name`, that give `rules` to `subject`.
#[must_use]
pub fn rbac_objects(name: &str, rules: &[Rule], subject: &Value) -> Vec<Value> {
    let mut by_namespace: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for rule in rules {
        by_namespace.entry(&rule.namespace).or_default().push(rule.to_rbac());
    }

    let mut objects = Vec::new();
    for (namespace, rules) in by_namespace {
        let kind = if namespace.is_empty() { "ClusterRole" } else { "Role" };
        let mut role = object(kind, namespace, name);
        role["rules"] = json!(rules);

        let mut binding = object(&format!("{kind}Binding"), namespace, name);
        binding["roleRef"] = json!({ "apiGroup": RBAC, "kind": kind, "name": name });
        binding["subjects"] = json!([subject]);
        objects.extend([role, binding]);
    }
    objects
}

/// Returns the Roles that an administrator binds to the users of decisions, logs and recordings.
#[must_use]
pub fn diagnostics_roles(namespace: &str) -> [Value; 3] {
    diagnostics::SECRETS.map(|name| {
        let mut role = object("Role", namespace, name);
        role["rules"] = json!([
            Rule::new("", "secrets", &["get"]).named(&[name]).to_rbac(),
            Rule::new("coordination.k8s.io", "leases", &["list"]).to_rbac(),
            Rule::new("", "pods/proxy", &["get"]).to_rbac(),
        ]);
        role
    })
}

fn object(kind: &str, namespace: &str, name: &str) -> Value {
    let mut object =
        json!({ "apiVersion": format!("{RBAC}/v1"), "kind": kind, "metadata": { "name": name } });
    if !namespace.is_empty() {
        object["metadata"]["namespace"] = json!(namespace);
    }
    object
}
