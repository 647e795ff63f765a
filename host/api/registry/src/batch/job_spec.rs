//! Validates the spec of a Job, including one in a CronJob.
//!
//! Source of the rules and messages: `pkg/apis/batch/validation`.

use super::policies::{pod_failure_policy, success_policy};
use crate::core::podtemplates::{not_negative, terminating_template_errors};
use crate::json::{number, text};
use orlop_apimachinery::field::{Path, invalid, not_supported, required, too_long};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;

pub(super) const INDEXED: &str = "Indexed";
/// Maximum parallelism and maximum failed indexes of an indexed Job.
const MAX_INDEXED: i64 = 100_000;
/// Above this number of completions, stricter limits apply to the other fields.
const LARGE_JOB_COMPLETIONS: i64 = 100_000;
const MAX_FOR_LARGE_JOBS: i64 = 10_000;
const MANAGED_BY_MAX: usize = 63;

/// Returns a field if it is set.
pub(super) fn given<'a>(value: &'a Value, key: &str) -> Option<&'a Value> {
    value.get(key).filter(|v| !v.is_null())
}

/// Validates a Job's spec, except for its selector.
pub(super) fn job_spec(spec: &Value, path: &Path) -> Vec<Cause> {
    let mut errors = Vec::new();
    let counts = [
        "parallelism",
        "completions",
        "activeDeadlineSeconds",
        "backoffLimit",
        "ttlSecondsAfterFinished",
        "backoffLimitPerIndex",
        "maxFailedIndexes",
    ];
    not_negative(spec, &counts, path, &mut errors);
    if given(spec, "maxFailedIndexes").is_some() && given(spec, "backoffLimitPerIndex").is_none() {
        errors.push(required(&path.child("backoffLimitPerIndex"), "when maxFailedIndexes is specified"));
    }
    if let Some(manager) = given(spec, "managedBy").and_then(Value::as_str) {
        managed_by(manager, &path.child("managedBy"), &mut errors);
    }
    let mode = given(spec, "completionMode").and_then(Value::as_str);
    match mode {
        Some(INDEXED) => indexed(spec, path, &mut errors),
        None | Some("NonIndexed") => {
            for key in ["backoffLimitPerIndex", "maxFailedIndexes"] {
                if let Some(value) = given(spec, key) {
                    let detail = "requires indexed completion mode";
                    errors.push(invalid(&path.child(key), value.clone(), detail));
                }
            }
        }
        Some(other) => {
            let modes = ["NonIndexed", INDEXED];
            errors.push(not_supported(&path.child("completionMode"), other, &modes));
        }
    }
    let policy = given(spec, "podFailurePolicy");
    if let Some(policy) = policy {
        pod_failure_policy(policy, spec, &path.child("podFailurePolicy"), &mut errors);
    }
    if let Some(success) = given(spec, "successPolicy") {
        let at = path.child("successPolicy");
        if mode == Some(INDEXED) {
            success_policy(success, number(spec, &["completions"]), &at, &mut errors);
        } else {
            errors.push(invalid(&at, success.clone(), "requires indexed completion mode"));
        }
    }
    if let Some(replacement) = given(spec, "podReplacementPolicy").and_then(Value::as_str) {
        let supported: &[&str] =
            if policy.is_some() { &["Failed"] } else { &["Failed", "TerminatingOrFailed"] };
        if !supported.contains(&replacement) {
            errors.push(not_supported(&path.child("podReplacementPolicy"), replacement, supported));
        }
    }
    template(spec, policy.is_some(), &path.child("template"), &mut errors);
    errors
}

fn indexed(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let count = |key: &str| given(spec, key).and_then(Value::as_i64);
    let completions = count("completions");
    if completions.is_none() {
        errors.push(required(&path.child("completions"), "when completion mode is Indexed"));
    }
    let mut at_most = |key: &str, maximum: i64, detail: &str| {
        if let Some(count) = count(key).filter(|count| *count > maximum) {
            errors.push(invalid(&path.child(key), count, detail));
        }
    };
    at_most(
        "parallelism",
        MAX_INDEXED,
        "must be less than or equal to 100000 when completion mode is Indexed",
    );
    if let Some(completions) = completions {
        at_most("maxFailedIndexes", completions, "must be less than or equal to completions");
    }
    at_most("maxFailedIndexes", MAX_INDEXED, "must be less than or equal to 100000");
    if completions.is_some_and(|c| c > LARGE_JOB_COMPLETIONS) && count("backoffLimitPerIndex").is_some() {
        let detail = "must be less than or equal to 10000 when completions are above 100000 and used with backoff limit per index";
        at_most("parallelism", MAX_FOR_LARGE_JOBS, detail);
        at_most("maxFailedIndexes", MAX_FOR_LARGE_JOBS, detail);
        if count("maxFailedIndexes").is_none() {
            let detail = "must be specified when completions is above 100000";
            errors.push(required(&path.child("maxFailedIndexes"), detail));
        }
    }
}

/// Validates `managedBy`, such as `acme.io/foo`.
fn managed_by(manager: &str, path: &Path, errors: &mut Vec<Cause>) {
    let is_http = |c: u8| c.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&c);
    match manager.split_once('/') {
        _ if manager.is_empty() => errors.push(required(path, "")),
        Some((host, rest)) if !host.is_empty() && !rest.is_empty() => {
            errors.extend(names::dns1123_subdomain(host).iter().map(|reason| invalid(path, host, reason)));
            if !rest.bytes().all(is_http) {
                let detail = r"Invalid path (regex used for validation is '[A-Za-z0-9/\-._~%!$&'()*+,;=:]+')";
                errors.push(invalid(path, rest, detail));
            }
        }
        _ => {
            let detail = "must be a domain-prefixed path (such as \"acme.io/foo\")";
            errors.push(invalid(path, manager, detail));
        }
    }
    if manager.len() > MANAGED_BY_MAX {
        errors.push(too_long(path, MANAGED_BY_MAX));
    }
}

fn template(spec: &Value, with_failure_policy: bool, path: &Path, errors: &mut Vec<Cause>) {
    let template = spec.get("template").unwrap_or(&Value::Null);
    errors.extend(terminating_template_errors(template, path));
    let at = path.child("spec").child("restartPolicy");
    match text(template, &["spec", "restartPolicy"]) {
        // A pod's default restart policy is not valid for a Job.
        "" | "Always" => errors.push(required(&at, "valid values: \"OnFailure\", \"Never\"")),
        "Never" => {}
        "OnFailure" => {
            if with_failure_policy {
                let detail = "only \"Never\" is supported when podFailurePolicy is specified";
                errors.push(invalid(&at, "OnFailure", detail));
            }
        }
        other => errors.push(not_supported(&at, other, &["OnFailure", "Never"])),
    }
}
