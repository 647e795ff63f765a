//! Checks pods and the pod templates of workloads.
//!
//! Source: `admission/admission.go`.

use crate::pod_security::config::Config;
use crate::pod_security::policy::{PREFIX, Policy, has_label};
use orlop_pod_security::{ENFORCE_LABEL, Level, Standard, TENANT, checks, template_pointer};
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

fn namespace_labels(request: &Request) -> &Value {
    request.context(0).pointer("/metadata/labels").unwrap_or(&Value::Null)
}

/// Returns the tenant to whom the object belongs, if nobody has chosen a level for its namespace.
fn default_tenant<'r>(config: &Config, request: &'r Request) -> Option<&'r str> {
    if config.sets_enforce || has_label(namespace_labels(request), "enforce") {
        return None;
    }
    request.object.pointer("/metadata/annotations")?.get(TENANT)?.as_str()
}

/// Returns the denial of a pod or template that violates the enforced level.
fn denial(config: &Config, request: &Request, enforce: Standard, pod: &Value) -> Option<Response> {
    let tenant = default_tenant(config, request);
    let found =
        if tenant.is_some() { checks::evaluate_for_tenant(pod) } else { checks::evaluate(enforce, pod) };
    if found.is_empty() {
        return None;
    }

    let details = checks::details(&found);
    let Some(tenant) = tenant else {
        return Some(Response::deny(
            request.forbidden(&format!("violates PodSecurity \"{enforce}\": {details}")),
        ));
    };

    let level = checks::level_allowing(pod);
    let violated = match level {
        Level::Privileged => format!("PodSecurity \"{enforce}\": {details}"),
        _ => format!("the default for tenants: {details} must come from a PersistentVolumeClaim"),
    };
    let why = format!(
        "violates {violated}. This applies because {tenant} is not a cluster administrator (annotation {TENANT}). An \
         administrator can allow such pods with `kubectl label namespace {} {ENFORCE_LABEL}={level}`",
        request.namespace
    );
    Some(Response::deny(request.forbidden(&why)))
}

/// Returns the policy for the request's object, and any error in the labels of its namespace.
fn policy(config: &Config, request: &Request) -> (Policy, Option<String>) {
    let (mut policy, errors) = Policy::of(namespace_labels(request), config.defaults);
    if default_tenant(config, request).is_some() {
        policy.enforce.level = Level::Baseline;
    }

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
    let mut response = denial(config, request, policy.enforce, pod).unwrap_or_else(Response::allow);
    annotate(&mut response, "enforce-policy", &policy.enforce.to_string());
    report(response, policy, error, pod)
}

/// Applies the `warn` and `audit` modes to a workload's pod template. As upstream, a level that was chosen is enforced
/// only on pods. The default for tenants is enforced on templates too, so that the tenant sees the error at once.
pub(crate) fn validate_template(config: &Config, request: &Request) -> Response {
    if config.exempts_namespace(&request.namespace) {
        return allow_with("exempt", "namespace");
    }
    let (policy, error) = policy(config, request);
    if error.is_none() && policy.is_privileged() {
        return Response::allow();
    }
    let Some(path) = template_pointer(&request.group, &request.resource) else { return Response::allow() };
    // The template of a ReplicationController may be missing.
    let Some(template) = request.object.pointer(path).filter(|template| template.is_object()) else {
        return Response::allow();
    };
    if config.exempts_runtime(template.get("spec").unwrap_or(&Value::Null)) {
        return allow_with("exempt", "runtimeClass");
    }

    let is_enforced =
        default_tenant(config, request).is_some() && request.old_object.pointer(path) != Some(template);
    let denied = is_enforced.then(|| denial(config, request, policy.enforce, template)).flatten();
    if request.resource == "controllerrevisions" {
        // Its workload has had the warnings.
        return denied.unwrap_or_else(Response::allow);
    }
    report(denied.unwrap_or_else(Response::allow), policy, error, template)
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
        let group = match resource {
            "deployments" | "controllerrevisions" => "apps",
            "cronjobs" => "batch",
            _ => "",
        };
        let mut request =
            Request::new(Operation::Create, &Gvr::new(group, "v1", resource), "Pod", "shop", object);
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

    fn of_jane(mut object: Value) -> Value {
        object["metadata"]["annotations"] = json!({TENANT: "jane"});
        object
    }

    #[test]
    fn a_tenant_gets_baseline_unless_a_level_was_chosen() {
        let is_denied = |text: &str, pod: Value, labels: Value| {
            validate(&config(text), &request("pods", pod, labels)).denied().is_some()
        };

        assert!(is_denied("{}", of_jane(pod()), Value::Null));
        assert!(is_denied("{}", of_jane(pod()), json!({"pod-security.kubernetes.io/warn": "privileged"})));
        assert!(is_denied(r#"{"defaults": {"warn": "restricted"}}"#, of_jane(pod()), Value::Null));

        assert!(!is_denied("{}", pod(), Value::Null));
        assert!(!is_denied("{}", of_jane(pod()), json!({ENFORCE_LABEL: "privileged"})));
        assert!(!is_denied(r#"{"defaults": {"enforce": "privileged"}}"#, of_jane(pod()), Value::Null));
        assert!(!is_denied(r#"{"exemptions": {"namespaces": ["shop"]}}"#, of_jane(pod()), Value::Null));
    }

    #[test]
    fn a_tenant_cannot_name_an_nfs_export() {
        let volumes = json!([{"name": "homes", "nfs": {"server": "files.example", "path": "/home"}}]);
        let pod = json!({"metadata": {}, "spec": {"volumes": volumes}});
        let verdict = |pod: Value, labels: Value| validate(&config("{}"), &request("pods", pod, labels));

        let denied = format!("{:?}", verdict(of_jane(pod.clone()), Value::Null).denied());
        assert!(denied.contains("nfs volumes") && denied.contains("enforce=baseline"), "{denied}");

        assert!(verdict(of_jane(pod.clone()), json!({ENFORCE_LABEL: "baseline"})).denied().is_none());
        assert!(verdict(pod, Value::Null).denied().is_none());
    }

    #[test]
    fn a_tenants_template_is_denied_when_it_changes() {
        let spec = json!({"template": pod()});
        for (resource, workload) in [
            ("deployments", json!({"spec": spec})),
            ("cronjobs", json!({"spec": {"jobTemplate": {"spec": spec}}})),
            ("controllerrevisions", json!({"data": {"spec": spec}})),
        ] {
            let mut request = request(resource, of_jane(workload.clone()), Value::Null);
            assert!(validate_template(&config("{}"), &request).denied().is_some(), "{resource}");

            request.operation = Operation::Update;
            request.old_object = workload;
            assert!(validate_template(&config("{}"), &request).denied().is_none(), "{resource}");
        }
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
