//! Validates namespace labels, and checks existing pods when the enforced level becomes stricter.
//!
//! Source: `admission/admission.go`.

use crate::pod_security::config::Config;
use crate::pod_security::policy::{Policy, has_label};
use orlop_pod_security::{Level, Standard, checks};
use orlop_sdk::admission::{Operation, Request, Response};
use orlop_sdk::apimachinery::Status;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of pods passed with a request. This equals `most` in the manifest.
const MAX_PODS: usize = 3000;

/// The maximum number of warnings in one response.
const MAX_WARNINGS: usize = 16;

fn labels(namespace: &Value) -> &Value {
    namespace.pointer("/metadata/labels").unwrap_or(&Value::Null)
}

/// Rejects invalid labels, and warns about existing pods that a stricter level would reject.
pub(crate) fn validate(config: &Config, request: &Request) -> Response {
    let (new, faults) = Policy::of(labels(&request.object), config.defaults);
    let invalid = |faults| Response::deny(Status::invalid("", "Namespace", &request.name, faults));
    let mut response = Response::allow();
    if request.operation != Operation::Update {
        response.warnings.extend(ignored(config, request, new));
        return if faults.is_empty() { response } else { invalid(faults) };
    }
    let (old, before) = Policy::of(labels(&request.old_object), config.defaults);
    if !faults.is_empty() && faults != before {
        return invalid(faults);
    }
    let is_stricter = new.enforce != old.enforce
        && new.enforce.level != Level::Privileged
        && (new.enforce.version != old.enforce.version || new.enforce.level > old.enforce.level);
    if is_stricter && config.exempts_namespace(&request.name) {
        response.warnings.extend(ignored(config, request, new));
    } else if is_stricter {
        let pods = request.context(1).as_array().map_or(&[][..], Vec::as_slice);
        response.warnings = violations(config, &request.name, new.enforce, pods);
    }
    response
}

/// The warning that the labels of an exempt namespace have no effect.
fn ignored(config: &Config, request: &Request, policy: Policy) -> Option<String> {
    if !config.exempts_namespace(&request.name) || policy.is_privileged() || policy == config.defaults {
        return None;
    }
    let labels = labels(&request.object);
    let is_set = |mode: &str| has_label(labels, mode) || has_label(labels, &format!("{mode}-version"));
    let modes = policy.modes().into_iter().filter(|(mode, it)| it.level != Level::Privileged && is_set(mode));
    let modes: Vec<String> = modes.map(|(mode, standard)| format!("{mode}={standard}")).collect();
    let (name, modes) = (&request.name, modes.join(", "));
    Some(format!("namespace {name:?} is exempt from Pod Security, and the policy ({modes}) will be ignored"))
}

/// Lists the pods that violate a level, grouping pods with the same violations.
fn violations(config: &Config, namespace: &str, enforce: Standard, pods: &[Value]) -> Vec<String> {
    let mut by_reason: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for pod in pods.iter().filter(|pod| !config.exempts_runtime(pod.get("spec").unwrap_or(&Value::Null))) {
        let found = checks::evaluate(enforce, pod);
        if !found.is_empty() {
            let name = pod.pointer("/metadata/name").and_then(Value::as_str).unwrap_or_default();
            by_reason.entry(checks::reasons(&found)).or_default().insert(name);
        }
    }
    let mut warnings = Vec::new();
    if pods.len() >= MAX_PODS {
        warnings.push(format!(
            "new PodSecurity enforce level only checked against the first {MAX_PODS} existing pods"
        ));
    }
    if !by_reason.is_empty() {
        warnings.push(format!(
            "existing pods in namespace {namespace:?} violate the new PodSecurity enforce level \"{enforce}\""
        ));
    }
    let mut found: Vec<String> = by_reason
        .into_iter()
        .map(|(reason, names)| {
            let first = names.first().copied().unwrap_or_default();
            match names.len() {
                1 => format!("{first}: {reason}"),
                2 => format!("{first} (and 1 other pod): {reason}"),
                count => format!("{first} (and {} other pods): {reason}", count - 1),
            }
        })
        .collect();
    found.sort();
    warnings.extend(found);
    warnings.truncate(MAX_WARNINGS);
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::apimachinery::Gvr;
    use serde_json::json;

    fn request(old: Option<&str>, new: &str, pods: Value) -> Request {
        let namespace = |level: &str| json!({"metadata": {"name": "shop", "labels": {"pod-security.kubernetes.io/enforce": level}}});
        let operation = if old.is_some() { Operation::Update } else { Operation::Create };
        let mut request =
            Request::new(operation, &Gvr::new("", "v1", "namespaces"), "Namespace", "", namespace(new));
        request.old_object = old.map(namespace).unwrap_or_default();
        request.context = vec![Value::Null, pods];
        request
    }

    fn config() -> Config {
        Config::read(b"{}").unwrap()
    }

    #[test]
    fn a_label_must_name_a_level() {
        let refused = validate(&config(), &request(None, "high", Value::Null));
        assert_eq!(
            refused.denied().map(|status| status.message.as_str()),
            Some(
                "Namespace \"shop\" is invalid: metadata.labels[pod-security.kubernetes.io/enforce]: Invalid value: \"high\": must be one of privileged, baseline, restricted"
            )
        );
        assert!(validate(&config(), &request(Some("high"), "high", Value::Null)).denied().is_none());
        assert!(validate(&config(), &request(Some("baseline"), "high", Value::Null)).denied().is_some());
    }

    #[test]
    fn existing_pods_are_reported_when_the_level_rises() {
        let pod = |name: &str, key: &str| json!({"metadata": {"name": name}, "spec": {key: true, "containers": [{"name": "c"}]}});
        let pods =
            json!([pod("b", "hostPID"), pod("a", "hostPID"), pod("d", "hostNetwork"), pod("c", "none")]);
        let warnings = validate(&config(), &request(Some("privileged"), "baseline", pods.clone())).warnings;
        assert_eq!(
            warnings,
            [
                "existing pods in namespace \"shop\" violate the new PodSecurity enforce level \"baseline:latest\"",
                "a (and 2 other pods): host namespaces"
            ]
        );
        for (old, new) in [("restricted", "baseline"), ("baseline", "baseline"), ("baseline", "privileged")] {
            let warnings = validate(&config(), &request(Some(old), new, pods.clone())).warnings;
            assert!(warnings.is_empty(), "{old} {new}: {warnings:?}");
        }
    }
}
