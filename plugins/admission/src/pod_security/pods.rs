//! Checks pods and the pod templates of workloads.
//!
//! Source: `admission/admission.go`.

use crate::pod_security::checks;
use crate::pod_security::config::Config;
use crate::pod_security::policy::{Level, PREFIX, Policy, Standard};
use orlop_sdk::admission::{Operation, Request, Response};
use serde_json::Value;

/// The legacy annotations for seccomp profiles.
const SECCOMP_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
const SECCOMP_CONTAINER: &str = "container.seccomp.security.alpha.kubernetes.io/";

/// Longest list of violations in a warning or an audit annotation. The host rejects warnings above 4 KiB.
const MAX_DETAILS: usize = 3800;

fn annotate(response: &mut Response, key: &str, value: &str) {
    response.annotate(&format!("{PREFIX}{key}"), value);
}

fn allow_with(key: &str, value: &str) -> Response {
    let mut response = Response::allow();
    annotate(&mut response, key, value);
    response
}

/// Returns the policy of the request's namespace, and any error in its labels.
fn policy(config: &Config, request: &Request) -> (Policy, Option<String>) {
    let labels = request.context(0).pointer("/metadata/labels").unwrap_or(&Value::Null);
    let (policy, errors) = Policy::of(labels, config.defaults);
    let errors: Vec<String> =
        errors.iter().map(|error| format!("{}: {}", error.field, error.message)).collect();
    let errors = match errors.as_slice() {
        [] => None,
        [one] => Some(one.clone()),
        all => Some(format!("[{}]", all.join(", "))),
    };
    (policy, errors)
}

/// Rejects a pod that violates the enforced level, and applies the `warn` and `audit` modes.
pub(crate) fn validate(config: &Config, request: &Request) -> Response {
    if config.exempts_namespace(&request.namespace) {
        return allow_with("exempt", "namespace");
    }
    let (policy, error) = policy(config, request);
    if error.is_none() && policy.is_privileged() {
        return allow_with("enforce-policy", &Standard::PRIVILEGED.to_string());
    }
    let pod = &request.object;
    if request.operation == Operation::Update && !is_significant(pod, &request.old_object) {
        return Response::allow();
    }
    if config.exempts_runtime(pod.get("spec").unwrap_or(&Value::Null)) {
        return allow_with("exempt", "runtimeClass");
    }
    let found = checks::evaluate(policy.enforce, pod);
    let mut response = if found.is_empty() {
        Response::allow()
    } else {
        let why = format!("violates PodSecurity \"{}\": {}", policy.enforce, checks::details(&found));
        Response::deny(request.forbidden(&why))
    };
    annotate(&mut response, "enforce-policy", &policy.enforce.to_string());
    report(response, policy, error, pod)
}

/// Applies the `warn` and `audit` modes to a workload's pod template. `enforce` applies only to pods.
pub(crate) fn validate_template(config: &Config, request: &Request) -> Response {
    if config.exempts_namespace(&request.namespace) {
        return allow_with("exempt", "namespace");
    }
    let (policy, error) = policy(config, request);
    if error.is_none() && policy.warn.level == Level::Privileged && policy.audit.level == Level::Privileged {
        return Response::allow();
    }
    let path = match request.resource.as_str() {
        "podtemplates" => "/template",
        "cronjobs" => "/spec/jobTemplate/spec/template",
        _ => "/spec/template",
    };
    // The template of a ReplicationController may be missing.
    let Some(template) = request.object.pointer(path).filter(|template| template.is_object()) else {
        return Response::allow();
    };
    if config.exempts_runtime(template.get("spec").unwrap_or(&Value::Null)) {
        return allow_with("exempt", "runtimeClass");
    }
    report(Response::allow(), policy, error, template)
}

/// Adds the findings of the `audit` and `warn` modes. A rejection gets no warning.
fn report(mut response: Response, policy: Policy, error: Option<String>, pod: &Value) -> Response {
    if let Some(error) = error {
        annotate(&mut response, "error", &format!("Failed to parse policy: {error}"));
    }
    if let Some(message) = would_violate(policy.audit, pod) {
        annotate(&mut response, "audit-violations", &message);
    }
    if response.denied().is_none() {
        response.warnings.extend(would_violate(policy.warn, pod));
    }
    response
}

fn would_violate(standard: Standard, pod: &Value) -> Option<String> {
    let found = checks::evaluate(standard, pod);
    if found.is_empty() {
        return None;
    }
    let mut details = checks::details(&found);
    if details.len() > MAX_DETAILS {
        details.truncate(details.floor_char_boundary(MAX_DETAILS));
        details.push_str("...");
    }
    Some(format!("would violate PodSecurity \"{standard}\": {details}"))
}

/// Whether an update changes a field that the checks read. A pod's other security settings are immutable.
fn is_significant(new: &Value, old: &Value) -> bool {
    let annotation = |pod: &Value, key: &str| {
        pod.pointer("/metadata/annotations").and_then(|all| all.get(key)).cloned().unwrap_or_default()
    };
    let differs = |key: &str| annotation(new, key) != annotation(old, key);
    let all = |pod: &Value, key: &str| {
        pod.get("spec").and_then(|spec| spec.get(key)).and_then(Value::as_array).cloned().unwrap_or_default()
    };
    let changes = |new: &Value, old: &Value| {
        let name = new.get("name").and_then(Value::as_str).unwrap_or_default();
        new.get("image") != old.get("image") || differs(&format!("{SECCOMP_CONTAINER}{name}"))
    };
    let of_kind = |key: &str| {
        let (new, old) = (all(new, key), all(old, key));
        new.len() != old.len() || new.iter().zip(&old).any(|(new, old)| changes(new, old))
    };
    let old_ephemeral = all(old, "ephemeralContainers");
    let is_new = |container: &Value| {
        let before = old_ephemeral.iter().find(|old| old.get("name") == container.get("name"));
        before.is_none_or(|before| changes(container, before))
    };
    differs(SECCOMP_POD)
        || of_kind("containers")
        || of_kind("initContainers")
        || all(new, "ephemeralContainers").iter().any(is_new)
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::apimachinery::Gvr;
    use serde_json::json;

    fn request(resource: &'static str, object: Value, labels: Value) -> Request {
        let mut request =
            Request::new(Operation::Create, &Gvr::new("", "v1", resource), "Pod", "shop", object);
        request.context = vec![json!({"metadata": {"labels": labels}}), Value::Null];
        request
    }

    fn config(text: &str) -> Config {
        Config::read(text.as_bytes()).unwrap()
    }

    fn pod() -> Value {
        json!({"metadata": {"name": "web"}, "spec": {"hostNetwork": true, "containers": [{"name": "a", "image": "one"}]}})
    }

    #[test]
    fn enforce_mode_rejects_violations() {
        let enforce = json!({"pod-security.kubernetes.io/enforce": "baseline"});
        let refused = validate(&config("{}"), &request("pods", pod(), enforce.clone()));
        assert_eq!(
            refused.denied().map(|status| status.message.as_str()),
            Some(
                "pods \"web\" is forbidden: violates PodSecurity \"baseline:latest\": host namespaces (hostNetwork=true)"
            )
        );
        let exempt = config(r#"{"exemptions": {"namespaces": ["shop"]}}"#);
        assert!(validate(&exempt, &request("pods", pod(), enforce.clone())).denied().is_none());
        let exempt = config(r#"{"exemptions": {"runtimeClasses": ["vm"]}}"#);
        let mut in_vm = pod();
        in_vm["spec"]["runtimeClassName"] = json!("vm");
        assert!(validate(&exempt, &request("pods", in_vm, enforce.clone())).denied().is_none());
        let mut update = request("pods", pod(), enforce);
        update.operation = Operation::Update;
        update.old_object = pod();
        assert!(validate(&config("{}"), &update).denied().is_none(), "it is no worse than it was");
        update.old_object["spec"]["containers"][0]["image"] = json!("two");
        assert!(validate(&config("{}"), &update).denied().is_some());
    }

    #[test]
    fn audit_mode_annotates_pods_and_workloads_without_warning() {
        let labels = json!({"pod-security.kubernetes.io/audit": "baseline"});
        let violation = "orlop.dev/audit-annotation:pod-security.kubernetes.io/audit-violations=would violate \
                         PodSecurity \"baseline:latest\": host namespaces (hostNetwork=true)";
        let enforced =
            "orlop.dev/audit-annotation:pod-security.kubernetes.io/enforce-policy=privileged:latest";
        let response = validate(&config("{}"), &request("pods", pod(), labels.clone()));
        assert!(response.denied().is_none());
        assert_eq!(response.warnings, [enforced, violation]);
        let deployment = json!({"spec": {"template": pod()}});
        let by_default = config(r#"{"defaults": {"audit": "baseline"}}"#);
        let response = validate_template(&by_default, &request("deployments", deployment, Value::Null));
        assert_eq!(response.warnings, [violation]);
    }

    #[test]
    fn a_warning_about_many_containers_stays_within_the_hosts_limit() {
        let containers: Vec<Value> = (0..500).map(|i| json!({"name": format!("container-{i}")})).collect();
        let labels = json!({"pod-security.kubernetes.io/warn": "restricted", "pod-security.kubernetes.io/audit": "restricted"});
        let response =
            validate(&config("{}"), &request("pods", json!({"spec": {"containers": containers}}), labels));
        assert_eq!(response.warnings.len(), 3);
        assert!(response.warnings.iter().all(|warning| warning.len() <= 4096));
    }

    #[test]
    fn workloads_get_warnings() {
        let labels = json!({"pod-security.kubernetes.io/enforce": "baseline", "pod-security.kubernetes.io/warn": "baseline"});
        let deployment = json!({"metadata": {"name": "web"}, "spec": {"template": pod()}});
        let response = validate_template(&config("{}"), &request("deployments", deployment, labels.clone()));
        assert!(response.denied().is_none());
        assert_eq!(
            response.warnings,
            ["would violate PodSecurity \"baseline:latest\": host namespaces (hostNetwork=true)"]
        );
        let job = json!({"spec": {"jobTemplate": {"spec": {"template": pod()}}}});
        assert_eq!(
            validate_template(&config("{}"), &request("cronjobs", job, labels.clone())).warnings.len(),
            1
        );
        let empty = request("replicationcontrollers", json!({"spec": {}}), labels);
        assert!(validate_template(&config("{}"), &empty).warnings.is_empty());
    }
}
