//! Defaulting and validation shared by validating and mutating webhooks.

use super::{client_config, conditions, rules};
use crate::at;
use crate::core::pod_spec::placement::label_selector;
use crate::json::{items, object, objects, set_default, text};
use orlop_apimachinery::field::{Path, duplicate, invalid, not_supported, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// The AdmissionReview versions that this server can send.
const REVIEW_VERSIONS: [&str; 2] = ["v1", "v1beta1"];
const SIDE_EFFECTS: [&str; 2] = ["None", "NoneOnDryRun"];
const FAILURE_POLICIES: [&str; 2] = ["Fail", "Ignore"];
const MATCH_POLICIES: [&str; 2] = ["Equivalent", "Exact"];

pub(super) fn default(hook: &mut Map<String, Value>) {
    set_default(hook, "failurePolicy", "Fail");
    set_default(hook, "matchPolicy", "Equivalent");
    set_default(hook, "timeoutSeconds", 10);
    for selector in ["namespaceSelector", "objectSelector"] {
        set_default(hook, selector, Map::new());
    }
    for rule in objects(hook, "rules") {
        set_default(rule, "scope", "*");
    }
    let config = object(hook, "clientConfig").and_then(|config| config.get_mut("service"));
    if let Some(service) = config.and_then(Value::as_object_mut) {
        set_default(service, "port", 443);
    }
}

/// Validates all webhooks of a configuration. `further` adds the checks that are specific to its kind.
pub(super) fn all(configuration: &Value, further: impl Fn(&Value, &Path, &mut Vec<Cause>)) -> Vec<Cause> {
    let mut errors = Vec::new();
    let mut known = BTreeSet::new();
    for (i, hook) in items(configuration, &["webhooks"]).iter().enumerate() {
        let path = Path::new("webhooks").index(i);
        one(hook, &path, &mut errors);
        further(hook, &path, &mut errors);
        review_versions(hook, &path.child("admissionReviewVersions"), &mut errors);
        let name = text(hook, &["name"]);
        if !name.is_empty() && !known.insert(name) {
            errors.push(duplicate(&path.child("name"), name));
        }
    }
    errors
}

fn one(hook: &Value, path: &Path, errors: &mut Vec<Cause>) {
    fully_qualified(text(hook, &["name"]), &path.child("name"), errors);
    for (i, rule) in items(hook, &["rules"]).iter().enumerate() {
        rules::errors(rule, &path.child("rules").index(i), errors);
    }
    for (key, supported) in [("failurePolicy", FAILURE_POLICIES), ("matchPolicy", MATCH_POLICIES)] {
        let policy = text(hook, &[key]);
        if !supported.contains(&policy) {
            errors.push(not_supported(&path.child(key), policy, &supported));
        }
    }
    let effects = path.child("sideEffects");
    match text(hook, &["sideEffects"]) {
        "" => {
            errors.push(required(&effects, &format!("must specify one of {}", SIDE_EFFECTS.join(", "))));
        }
        said if !SIDE_EFFECTS.contains(&said) => errors.push(not_supported(&effects, said, &SIDE_EFFECTS)),
        _ => {}
    }
    if let Some(timeout) = at(hook, &["timeoutSeconds"]).and_then(Value::as_i64)
        && !(1..=30).contains(&timeout)
    {
        let reason = "the timeout value must be between 1 and 30 seconds";
        errors.push(invalid(&path.child("timeoutSeconds"), timeout, reason));
    }
    for key in ["namespaceSelector", "objectSelector"] {
        if let Some(selector) = hook.get(key) {
            label_selector(selector, &path.child(key), errors);
        }
    }
    conditions::of_webhook(hook, path, errors);
    client_config::errors(
        hook.get("clientConfig").unwrap_or(&Value::Null),
        &path.child("clientConfig"),
        errors,
    );
}

fn fully_qualified(name: &str, path: &Path, errors: &mut Vec<Cause>) {
    let wrong = names::dns1123_subdomain(name);
    if name.is_empty() {
        errors.push(required(path, ""));
    } else if !wrong.is_empty() {
        errors.push(invalid(path, name, &wrong.join(",")));
    } else if name.split('.').count() < 3 {
        let reason = "should be a domain with at least three segments separated by dots";
        errors.push(invalid(path, name, reason));
    }
}

fn review_versions(hook: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let versions = items(hook, &["admissionReviewVersions"]);
    let one_of = REVIEW_VERSIONS.join(", ");
    if versions.is_empty() {
        errors.push(required(path, &format!("must specify one of {one_of}")));
        return;
    }
    let mut seen = BTreeSet::new();
    for (i, version) in versions.iter().map(|v| v.as_str().unwrap_or_default()).enumerate() {
        if !seen.insert(version) {
            errors.push(invalid(&path.index(i), version, "duplicate version"));
            continue;
        }
        errors.extend(
            names::dns1035_label(version).iter().map(|reason| invalid(&path.index(i), version, reason)),
        );
    }
    if !REVIEW_VERSIONS.iter().any(|known| seen.contains(known)) {
        errors.push(invalid(path, versions.to_vec(), &format!("must include at least one of {one_of}")));
    }
}

#[cfg(test)]
mod tests;
