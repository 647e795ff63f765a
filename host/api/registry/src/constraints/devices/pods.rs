//! Checks that the claims and devices in a pod's status refer to its spec.

use crate::constraints::each;
use crate::json::{items, text};
use orlop_apimachinery::field::{Path, duplicate, invalid};
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

fn by_name<'a>(spec: &'a Value, lists: &[&str]) -> BTreeMap<&'a str, &'a Value> {
    lists.iter().flat_map(|list| items(spec, &[list])).map(|item| (text(item, &["name"]), item)).collect()
}

pub(super) fn status(pod: &Value, _: &Path, errors: &mut Vec<Cause>) {
    let (spec, status, path) = (&pod["spec"], &pod["status"], Path::new("status"));
    let claims = LazyCell::new(|| by_name(spec, &["resourceClaims"]));
    let containers = LazyCell::new(|| by_name(spec, &["initContainers", "containers"]));
    for (entry, path) in each(status, "resourceClaimStatuses", &path) {
        let name = text(entry, &["name"]);
        if !claims.contains_key(name) {
            errors.push(invalid(
                &path.child("name"),
                name,
                "must match the name of an entry in `spec.resourceClaims`",
            ));
        }
    }
    if let Some(extended) = status.get("extendedResourceClaimStatus") {
        request_mappings(extended, &containers, &path.child("extendedResourceClaimStatus"), errors);
    }
    for list in ["initContainerStatuses", "containerStatuses"] {
        for (i, entry) in items(status, &[list]).iter().enumerate() {
            if entry.get("allocatedResourcesStatus").is_some()
                && let Some(container) = containers.get(text(entry, &["name"]))
            {
                allocated_resources(entry, &container["resources"], &path.child(list).index(i), errors);
            }
        }
    }
}

fn request_mappings(
    status: &Value,
    containers: &BTreeMap<&str, &Value>,
    path: &Path,
    errors: &mut Vec<Cause>,
) {
    const CONTAINER: &str =
        "must match the name of an entry in spec.initContainers.name or spec.containers.name";
    const RESOURCE: &str = "must match the extended resource name of an entry in \
        spec.initContainers.resources.requests or spec.containers.resources.requests";
    let mut seen = BTreeSet::new();
    for (mapping, path) in each(status, "requestMappings", path) {
        let key @ [container, resource, request] =
            ["containerName", "resourceName", "requestName"].map(|field| text(mapping, &[field]));
        match containers.get(container) {
            None => errors.push(invalid(&path.child("containerName"), container, CONTAINER)),
            Some(container) if container["resources"]["requests"][resource].is_null() => {
                errors.push(invalid(&path.child("resourceName"), resource, RESOURCE));
            }
            Some(_) if !seen.insert(key) => errors.push(duplicate(&path.child("requestName"), request)),
            Some(_) => {}
        }
    }
}

fn allocated_resources(status: &Value, resources: &Value, path: &Path, errors: &mut Vec<Cause>) {
    const CLAIM: &str = "must match one of the container's resource claims in a format \
        'claim:<claimName>/<request>' or 'claim:<claimName>' if request is empty";
    let claims: BTreeSet<_> = items(resources, &["claims"])
        .iter()
        .map(|claim| (text(claim, &["name"]), text(claim, &["request"])))
        .collect();
    for (entry, path) in each(status, "allocatedResourcesStatus", path) {
        let name = text(entry, &["name"]);
        let rule = match name.strip_prefix("claim:") {
            Some(claim) if !claims.contains(&claim.split_once('/').unwrap_or((claim, ""))) => CLAIM,
            None if resources["requests"][name].is_null() => {
                "must match one of the container's resource requests"
            }
            _ => continue,
        };
        errors.push(invalid(&path.child("name"), name, rule));
    }
}
