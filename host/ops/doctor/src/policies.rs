//! Authorization rules and admission settings that leave the cluster open.

use crate::Report;
use crate::views::NodeHealth;
use orlop_apimachinery::node_network::CONTROL_PLANE;
use orlop_client::{Api, ApiClient};
use orlop_plugin_api::{ConditionType, Plugin};
use orlop_types::ConditionStatus;
use orlop_types::authorization::v1::SubjectAccessReview;
use orlop_types::prelude::*;
use orlop_types::rbac::v1::PolicyRule;
use serde::Deserialize;
use serde_json::{Value, json};

/// The annotation of a master's Node that lists the problems of its policy files, one on each line.
pub const POLICY_FILE_PROBLEMS: &str = "orlop.dev/policy-file-problems";

/// Identities that are held without being granted: a description, a user and its groups. The broadest
/// come first.
const SUBJECTS: [(&str, &str, &[&str]); 6] = [
    ("anonymous users", "system:anonymous", &["system:unauthenticated"]),
    ("all authenticated users", "orlop:doctor-probe", &["system:authenticated"]),
    (
        "service account default/default",
        "system:serviceaccount:default:default",
        &["system:authenticated", "system:serviceaccounts", "system:serviceaccounts:default"],
    ),
    (
        "service account kube-system/default (group system:serviceaccounts:kube-system)",
        "system:serviceaccount:kube-system:default",
        &["system:authenticated", "system:serviceaccounts", "system:serviceaccounts:kube-system"],
    ),
    ("kube-proxy", "system:kube-proxy", &["system:authenticated"]),
    ("kube-scheduler", "system:kube-scheduler", &["system:authenticated"]),
];

/// Permissions that amount to administering the cluster: verb, group, resource and namespace.
const TAKEOVERS: [(&str, &str, &str, &str); 4] = [
    ("get", "", "secrets", "kube-system"),
    ("create", "", "pods", "kube-system"),
    ("create", "rbac.authorization.k8s.io", "clusterrolebindings", ""),
    ("create", "orlop.dev", "plugins", ""),
];

/// Asks the API server, so that ABAC, RBAC and webhooks are all covered. Reports the broadest subject only.
pub(crate) async fn authorization(client: &dyn ApiClient, report: &mut Report) {
    for (subject, user, groups) in SUBJECTS {
        for (verb, group, resource, namespace) in TAKEOVERS {
            let attributes =
                json!({"verb": verb, "group": group, "resource": resource, "namespace": namespace});
            let review = json!({
                "apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview",
                "spec": {"user": user, "groups": groups, "resourceAttributes": attributes},
            });
            let answer = match Api::<SubjectAccessReview>::all(client).review(&review).await {
                Ok(answer) => answer,
                Err(error) => return report.not_examined.push(format!("authorization rules: {error}")),
            };

            if answer.status().allowed {
                let place = if namespace.is_empty() { String::new() } else { format!(" in {namespace}") };
                let rule = match answer.status().reason.as_deref().unwrap_or_default() {
                    "" => "allowed by authorization.yaml or the authorization webhook",
                    reason => reason,
                };
                let cause = format!(
                    "may {verb} {resource}{place}, which amounts to administering the cluster; {rule}"
                );
                let remedy =
                    "remove that rule or binding, and give each workload a service account with its own Role";
                report.warning("dangerous-permission", subject, &cause, remedy);
                return report.mark_examined("authorization rules");
            }
        }
    }
    report.mark_examined("authorization rules");
}

/// Reports the policy files that masters have rejected or are missing.
pub(crate) fn files(nodes: &[NodeHealth], report: &mut Report) {
    // A worker can annotate its Node, but cannot give it this label.
    for master in nodes.iter().filter(|node| node.label(CONTROL_PLANE).is_some()) {
        let subject = format!("the policy files of {}", master.name());
        for problem in master.annotation(POLICY_FILE_PROBLEMS).unwrap_or_default().lines() {
            let remedy = "fix the file on that master; until then, the last valid version stays in effect";
            report.warning("policy-not-in-force", &subject, problem, remedy);
        }
    }
}

/// Built-in admission plugins that do not check every request.
pub(crate) fn admission(plugins: &[Plugin], report: &mut Report) {
    for plugin in plugins {
        let enforcing = plugin.status.find(&ConditionType::Enforcing);
        let Some(weakened) = enforcing.filter(|it| it.status == ConditionStatus::False) else { continue };

        let object = plugin.name();
        let cause = format!("{} does not check every request: {}", plugin.status.plugin, weakened.message);
        let remedy =
            format!("unless that is intended, change the plugin policy, or `kubectl edit plugin {object}`");
        report.warning("admission-weakened", &format!("plugin {object}"), &cause, &remedy);
    }
}

/// Whether a Plugin both requests and is granted `bind` or `escalate` for roles that it does not name.
#[must_use]
pub fn binds_any_role(plugin: &Plugin) -> bool {
    let has =
        |field: &[String], wanted: &[&str]| field.iter().any(|it| it == "*" || wanted.contains(&it.as_str()));
    let covers_any_role = |rule: PolicyRule| {
        has(&rule.api_groups.unwrap_or_default(), &["rbac.authorization.k8s.io"])
            && has(&rule.resources.unwrap_or_default(), &["roles", "clusterroles"])
            && has(&rule.verbs, &["bind", "escalate"])
            && rule.resource_names.is_none_or(|names| names.is_empty())
    };

    // A malformed rule grants nothing. The plugin manager refuses such a spec, which is reported for the plugin's state.
    [&plugin.spec.grants, &plugin.status.needs].into_iter().all(|rules| {
        let mut rules = rules.iter().filter_map(Value::as_array).flatten();
        rules.any(|rule| PolicyRule::deserialize(rule).is_ok_and(covers_any_role))
    })
}

/// Reports the plugins that can bind any role.
pub(crate) fn plugin_grants(plugins: &[Plugin], report: &mut Report) {
    for plugin in plugins.iter().filter(|plugin| binds_any_role(plugin)) {
        let name = plugin.name();
        let cause = "may bind any role, so whoever controls its input can become an administrator";
        let remedy =
            format!("name the roles that it needs, with `orlop plugin grant {name} --bind clusterrole/NAME`");
        report.warning("dangerous-permission", &format!("plugin {name}"), cause, &remedy);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::decoded;

    #[test]
    fn a_plugin_that_can_bind_any_role_is_a_warning() {
        let bind = |names: &[&str]| json!([{"apiGroups": ["rbac.authorization.k8s.io"], "resources": ["clusterroles"], "verbs": ["bind"], "resourceNames": names}]);
        let all = json!([{"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]}]);

        for (grants, needs, warnings) in [
            (bind(&[]), bind(&[]), 1),
            (all.clone(), bind(&[]), 1),
            (bind(&["view"]), bind(&[]), 0),
            (all, bind(&["view"]), 0),
        ] {
            let mut report = Report::default();
            plugin_grants(
                &[json!({"spec": {"grants": grants}, "status": {"needs": needs}})].map(decoded),
                &mut report,
            );
            assert_eq!(report.findings.len(), warnings, "{grants} {needs}");
        }
    }

    #[test]
    fn a_built_in_check_that_is_off_is_a_warning() {
        let off = json!({"type": "Enforcing", "status": "False", "message": "spec.enabled is false"});
        let plugin = |name: &str, conditions| json!({"metadata": {"name": name}, "status": {"plugin": "PodSecurity", "conditions": conditions}});
        let mut report = Report::default();
        admission(
            &[plugin("pod-security", json!([off])), plugin("priority", json!([]))].map(decoded),
            &mut report,
        );
        let causes: Vec<&str> = report.findings.iter().map(|finding| finding.cause.as_str()).collect();
        assert_eq!(causes, ["PodSecurity does not check every request: spec.enabled is false"]);
    }

    #[test]
    fn only_the_policy_files_of_masters_are_reported() {
        let node = |label: &str| json!({"metadata": {"labels": {label: ""}, "annotations": {POLICY_FILE_PROBLEMS: "a\nb"}}});
        let mut report = Report::default();
        files(&[node(CONTROL_PLANE), node("worker")].map(decoded), &mut report);
        assert_eq!(report.findings.len(), 2);
    }
}
