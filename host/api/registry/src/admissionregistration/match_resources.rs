//! Validates `MatchResources`, which selects the requests that a policy or binding applies to.
//!
//! Source: `validateMatchResources`.

use super::rules;
use crate::core::pod_spec::placement::label_selector;
use crate::json::{items, objects, set_default, text};
use orlop_apimachinery::field::{Path, duplicate, invalid, not_supported, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

const MATCH_POLICIES: [&str; 2] = ["Equivalent", "Exact"];
const RULES: [&str; 2] = ["excludeResourceRules", "resourceRules"];

pub(super) fn default(matched: &mut Map<String, Value>) {
    set_default(matched, "matchPolicy", "Equivalent");
    for selector in ["namespaceSelector", "objectSelector"] {
        set_default(matched, selector, Map::new());
    }
    for rule in RULES {
        objects(matched, rule).for_each(|rule| set_default(rule, "scope", "*"));
    }
}

pub(super) fn errors(matched: &Value, path: &Path, errors: &mut Vec<Cause>) {
    for key in ["namespaceSelector", "objectSelector"] {
        match matched.get(key).filter(|selector| !selector.is_null()) {
            Some(selector) => label_selector(selector, &path.child(key), errors),
            None => errors.push(required(&path.child(key), "")),
        }
    }
    let policy = text(matched, &["matchPolicy"]);
    if !MATCH_POLICIES.contains(&policy) {
        errors.push(not_supported(&path.child("matchPolicy"), policy, &MATCH_POLICIES));
    }
    for key in RULES {
        for (i, rule) in items(matched, &[key]).iter().enumerate() {
            let path = path.child(key).index(i);
            rules::errors(rule, &path, errors);
            let mut known = BTreeSet::new();
            for (j, name) in items(rule, &["resourceNames"]).iter().filter_map(Value::as_str).enumerate() {
                let path = path.child("resourceNames").index(j);
                errors.extend(names::path_segment(name).iter().map(|reason| invalid(&path, name, reason)));
                if !known.insert(name) {
                    errors.push(duplicate(&path, name));
                }
            }
        }
    }
}
