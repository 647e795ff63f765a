//! Rules: about which requests a webhook is asked.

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
            let why = format!("if '*' is present, must not specify other {others}");
            errors.push(invalid(&path, found.clone(), &why));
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

/// A wildcard leaves no place beside it for what it covers.
fn resources(resources: &[&str], path: &Path, errors: &mut Vec<Cause>) {
    if resources.is_empty() {
        errors.push(required(path, ""));
    }
    // Resources of which all subresources are there, and subresources that are there of all resources.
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
                let why = format!("if '{by}' is present, must not specify {resource}");
                errors.push(invalid(&path.index(i), *resource, &why));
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
        let why = "if '*/*' is present, must not specify other resources";
        errors.push(invalid(path, resources.to_vec(), why));
    }
    // Kubernetes looks only at the last one.
    if resources.contains(&"*") && resources.iter().rfind(|r| !r.contains('/')).is_some_and(|r| *r != "*") {
        let why = "if '*' is present, must not specify other resources without subresources";
        errors.push(invalid(path, resources.to_vec(), why));
    }
}
