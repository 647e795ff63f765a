//! Validates a Job's pod failure policy and success policy.

use super::indexes;
use super::job_spec::given;
use crate::core::podtemplates::not_negative;
use crate::json::{items, number, text};
use orlop_apimachinery::field::{Path, duplicate, invalid, not_supported, required, too_long, too_many};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::collections::BTreeSet;

const RULES_MAX: usize = 20;
const EXIT_CODES_MAX: usize = 255;
const PATTERNS_MAX: usize = 20;
const INDEXES_MAX: usize = 64 * 1024;
const ACTIONS: [&str; 4] = ["Count", "FailIndex", "FailJob", "Ignore"];
const OPERATORS: [&str; 2] = ["In", "NotIn"];
const STATUSES: [&str; 3] = ["False", "True", "Unknown"];

/// Returns an error that does not quote a value: `Invalid value: detail`.
pub(super) fn wrong(path: &Path, detail: &str) -> Cause {
    Cause { message: format!("Invalid value: {detail}"), ..invalid(path, Value::Null, "") }
}

/// Validates a required enum field. The valid values are formatted as Go prints a slice.
fn choice(value: &str, supported: &[&str], path: &Path, errors: &mut Vec<Cause>) {
    if value.is_empty() {
        let listed: Vec<String> = supported.iter().map(|s| format!("{s:?}")).collect();
        errors.push(required(path, &format!("valid values: [{}]", listed.join(" "))));
    } else if !supported.contains(&value) {
        errors.push(not_supported(path, value, supported));
    }
}

/// Validates `spec.podFailurePolicy`.
pub(super) fn pod_failure_policy(policy: &Value, spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let path = path.child("rules");
    let rules = items(policy, &["rules"]);
    if rules.len() > RULES_MAX {
        errors.push(too_many(&path, rules.len(), RULES_MAX));
    }
    for (i, rule) in rules.iter().enumerate() {
        let at = path.index(i);
        let action = text(rule, &["action"]);
        if action == "FailIndex" && given(spec, "backoffLimitPerIndex").is_none() {
            let detail = "requires the backoffLimitPerIndex to be set";
            errors.push(invalid(&at.child("action"), action, detail));
        } else {
            choice(action, &ACTIONS, &at.child("action"), errors);
        }
        let codes = given(rule, "onExitCodes");
        if let Some(codes) = codes {
            on_exit_codes(codes, spec, &at.child("onExitCodes"), errors);
        }
        let patterns = items(rule, &["onPodConditions"]);
        on_pod_conditions(patterns, &at.child("onPodConditions"), errors);
        match (codes.is_some(), !patterns.is_empty()) {
            (true, true) => {
                errors.push(wrong(&at, "specifying both OnExitCodes and OnPodConditions is not supported"));
            }
            (false, false) => {
                errors.push(wrong(&at, "specifying one of OnExitCodes and OnPodConditions is required"));
            }
            _ => {}
        }
    }
}

fn on_exit_codes(rule: &Value, spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let operator = text(rule, &["operator"]);
    choice(operator, &OPERATORS, &path.child("operator"), errors);
    if let Some(container) = given(rule, "containerName").and_then(Value::as_str) {
        let containers = |list: &str| items(spec, &["template", "spec", list]).iter();
        let mut all = containers("containers").chain(containers("initContainers"));
        if !all.any(|c| text(c, &["name"]) == container) {
            let detail = "must be one of the container or initContainer names in the pod template";
            errors.push(invalid(&path.child("containerName"), container, detail));
        }
    }
    let at = path.child("values");
    let values: Vec<i64> = items(rule, &["values"]).iter().filter_map(Value::as_i64).collect();
    if values.is_empty() {
        errors.push(invalid(&at, rule["values"].clone(), "at least one value is required"));
    } else if values.len() > EXIT_CODES_MAX {
        errors.push(too_many(&at, values.len(), EXIT_CODES_MAX));
    }
    let mut seen = BTreeSet::new();
    for (i, value) in values.iter().enumerate() {
        if operator == "In" && *value == 0 {
            errors.push(invalid(&at.index(i), *value, "must not be 0 for the In operator"));
        }
        if !seen.insert(value) {
            errors.push(duplicate(&at.index(i), *value));
        }
    }
    if !values.is_sorted() {
        errors.push(invalid(&at, rule["values"].clone(), "must be ordered"));
    }
}

fn on_pod_conditions(patterns: &[Value], path: &Path, errors: &mut Vec<Cause>) {
    if patterns.len() > PATTERNS_MAX {
        errors.push(too_many(path, patterns.len(), PATTERNS_MAX));
    }
    for (i, pattern) in patterns.iter().enumerate() {
        let (at, kind) = (path.index(i), text(pattern, &["type"]));
        errors.extend(
            names::qualified_name(kind).iter().map(|reason| invalid(&at.child("type"), kind, reason)),
        );
        choice(text(pattern, &["status"]), &STATUSES, &at.child("status"), errors);
    }
}

/// Validates `spec.successPolicy` of an indexed Job.
pub(super) fn success_policy(policy: &Value, completions: i64, path: &Path, errors: &mut Vec<Cause>) {
    let path = path.child("rules");
    let rules = items(policy, &["rules"]);
    if rules.is_empty() {
        let detail = "at least one rules must be specified when the successPolicy is specified";
        errors.push(required(&path, detail));
    }
    if rules.len() > RULES_MAX {
        errors.push(too_many(&path, rules.len(), RULES_MAX));
    }
    for (i, rule) in rules.iter().enumerate() {
        success_rule(rule, completions, &path.index(i), errors);
    }
}

fn success_rule(rule: &Value, completions: i64, path: &Path, errors: &mut Vec<Cause>) {
    let wanted = given(rule, "succeededIndexes").and_then(Value::as_str);
    let count = given(rule, "succeededCount").map(|_| number(rule, &["succeededCount"]));
    if wanted.is_none() && count.is_none() {
        let detail = "at least one of succeededCount or succeededIndexes must be specified";
        errors.push(required(path, detail));
    }
    let mut total = 0;
    if let Some(wanted) = wanted {
        let at = path.child("succeededIndexes");
        if wanted.len() > INDEXES_MAX {
            errors.push(too_long(&at, INDEXES_MAX));
        }
        match indexes::count(wanted, completions) {
            Ok(count) => total = count,
            Err(reason) => {
                errors.push(invalid(&at, wanted, &format!("error parsing succeededIndexes: {reason}")));
            }
        }
    }
    let Some(count) = count else { return };
    let at = path.child("succeededCount");
    not_negative(rule, &["succeededCount"], path, errors);
    if count > completions {
        let detail =
            format!("must be less than or equal to {completions} (the number of specified completions)");
        errors.push(invalid(&at, count, &detail));
    }
    if wanted.is_some() && count > total {
        let detail = format!(
            "must be less than or equal to {total} (the number of indexes in the specified succeededIndexes field)"
        );
        errors.push(invalid(&at, count, &detail));
    }
}
