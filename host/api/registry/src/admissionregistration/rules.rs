//! Validates the rules that select the requests for a webhook.

use crate::json::{items, text};
use orlop_apimachinery::field::{Path, invalid, not_supported, required};
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::collections::BTreeSet;

const OPERATIONS: [&str; 5] = ["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
const SCOPES: [&str; 3] = ["*", "Cluster", "Namespaced"];

/// The strings of a list.
fn strings<'v>(rule: &'v Value, key: &str) -> Vec<&'v str> {
    items(rule, &[key]).iter().map(|v| v.as_str().unwrap_or_default()).collect()
}

pub(super) fn errors(rule: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let mut list = |key: &str, others: &str| {
        let (found, path) = (strings(rule, key), path.child(key));
        if found.is_empty() {
            errors.push(required(&path, ""));
        }
        if found.len() > 1 && found.contains(&"*") {
            let reason = format!("if '*' is present, must not specify other {others}");
            errors.push(invalid(&path, found.clone(), &reason));
        }
        (found, path)
    };
    let (operations, at_operations) = list("operations", "operations");
    list("apiGroups", "API groups");
    let (versions, at_versions) = list("apiVersions", "API versions");
    for (i, operation) in operations.into_iter().enumerate().filter(|(_, o)| !OPERATIONS.contains(o)) {
        errors.push(not_supported(&at_operations.index(i), operation, &OPERATIONS));
    }
    for (i, _) in versions.iter().enumerate().filter(|(_, version)| version.is_empty()) {
        errors.push(required(&at_versions.index(i), ""));
    }
    resources(&strings(rule, "resources"), &path.child("resources"), errors);
    let scope = text(rule, &["scope"]);
    if !SCOPES.contains(&scope) {
        errors.push(not_supported(&path.child("scope"), scope, &SCOPES));
    }
}

/// Rejects resources that a wildcard in the same list already covers.
fn resources(resources: &[&str], path: &Path, errors: &mut Vec<Cause>) {
    if resources.is_empty() {
        errors.push(required(path, ""));
    }
    // The resources of `resource/*` entries, and the subresources of `*/subresource` entries.
    let (mut whole, mut everywhere) = (BTreeSet::new(), BTreeSet::new());
    for (i, resource) in resources.iter().enumerate() {
        if resource.is_empty() {
            errors.push(required(&path.index(i), ""));
        }
        let Some((name, sub)) = resource.split_once('/') else { continue };
        for (covered, by) in
            [(whole.contains(name), format!("{name}/*")), (everywhere.contains(sub), format!("*/{sub}"))]
        {
            if covered {
                let reason = format!("if '{by}' is present, must not specify {resource}");
                errors.push(invalid(&path.index(i), *resource, &reason));
            }
        }
        if sub == "*" {
            whole.insert(name);
        }
        if name == "*" {
            everywhere.insert(sub);
        }
    }
    if resources.len() > 1 && resources.contains(&"*/*") {
        let reason = "if '*/*' is present, must not specify other resources";
        errors.push(invalid(path, resources.to_vec(), reason));
    }
    // Kubernetes looks only at the last one.
    if resources.contains(&"*") && resources.iter().rfind(|r| !r.contains('/')).is_some_and(|r| *r != "*") {
        let reason = "if '*' is present, must not specify other resources without subresources";
        errors.push(invalid(path, resources.to_vec(), reason));
    }
}
