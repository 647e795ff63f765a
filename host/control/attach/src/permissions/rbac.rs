//! Converts rules to RBAC objects.

use super::Rule;
use crate::diagnostics;
use crate::rbac::RbacObject;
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
        let role = RbacObject::role(namespace, name, json!(rules));
        objects.extend([json!(role), json!(role.binding(namespace, subject))]);
    }
    objects
}

/// Returns the Roles that an administrator binds to the users of decisions, logs and recordings.
#[must_use]
pub fn diagnostics_roles(namespace: &str) -> [Value; 3] {
    diagnostics::SECRETS.map(|name| {
        let rules = json!([
            Rule::new("", "secrets", &["get"]).named(&[name]).to_rbac(),
            Rule::new("coordination.k8s.io", "leases", &["list"]).to_rbac(),
            Rule::new("", "pods/proxy", &["get"]).to_rbac(),
        ]);
        json!(RbacObject::role(namespace, name, rules))
    })
}
