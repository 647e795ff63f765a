//! Authorization rules and admission settings that leave the cluster open.

use crate::Report;
use crate::cluster::condition;
use orlop_apimachinery::Gvr;
use orlop_apimachinery::json::list;
use orlop_apimachinery::json::pointer::text;
use orlop_apimachinery::node_network::CONTROL_PLANE;
use orlop_client::{ApiClient, ResourceRef, WriteOptions};
use serde_json::{Value, json};

/// The annotation of a master's Node that lists the problems of its policy files, one on each line.
pub const POLICY_FILE_PROBLEMS: &str = "orlop.dev/policy-file-problems";

static REVIEWS: Gvr = Gvr::new("authorization.k8s.io", "v1", "subjectaccessreviews");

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
            let at = ResourceRef::new(&REVIEWS, "", "");
            let answer = match client.create(at, review.to_string().into(), &WriteOptions::default()).await {
                Ok(answer) => answer.to_value(),
                Err(error) => return report.not_examined.push(format!("authorization rules: {error}")),
            };
            if answer["status"]["allowed"] == true {
                let place = if namespace.is_empty() { String::new() } else { format!(" in {namespace}") };
                let rule = match text(&answer, "/status/reason") {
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
pub(crate) fn files(nodes: &[Value], report: &mut Report) {
    // A worker can annotate its Node, but cannot give it this label.
    for master in nodes.iter().filter(|node| node["metadata"]["labels"].get(CONTROL_PLANE).is_some()) {
        let subject = format!("the policy files of {}", text(master, "/metadata/name"));
        for problem in
            master["metadata"]["annotations"][POLICY_FILE_PROBLEMS].as_str().unwrap_or_default().lines()
        {
            let remedy = "fix the file on that master; until then, the last valid version stays in effect";
            report.warning("policy-not-in-force", &subject, problem, remedy);
        }
    }
}

/// Built-in admission plugins that do not check every request.
pub(crate) fn admission(plugins: &[Value], report: &mut Report) {
    for plugin in plugins.iter().filter(|plugin| condition(plugin, "Enforcing")["status"] == "False") {
        let (object, name) = (text(plugin, "/metadata/name"), text(plugin, "/status/plugin"));
        let cause = format!(
            "{name} does not check every request: {}",
            text(condition(plugin, "Enforcing"), "/message")
        );
        let remedy =
            format!("unless that is intended, change the plugin policy, or `kubectl edit plugin {object}`");
        report.warning("admission-weakened", &format!("plugin {object}"), &cause, &remedy);
    }
}

/// Whether a Plugin both requests and is granted `bind` or `escalate` for roles that it does not name.
#[must_use]
pub fn binds_any_role(plugin: &Value) -> bool {
    let covers_any_role = |rule: &Value| {
        let has = |field: &str, wanted: &[&str]| {
            list(&rule[field]).iter().any(|it| it == "*" || wanted.iter().any(|wanted| it == wanted))
        };
        has("apiGroups", &["rbac.authorization.k8s.io"])
            && has("resources", &["roles", "clusterroles"])
            && has("verbs", &["bind", "escalate"])
            && list(&rule["resourceNames"]).is_empty()
    };
    [&plugin["spec"]["grants"], &plugin["status"]["needs"]]
        .iter()
        .all(|rules| list(rules).iter().any(covers_any_role))
}

/// Reports the plugins that can bind any role.
pub(crate) fn plugin_grants(plugins: &[Value], report: &mut Report) {
    for plugin in plugins.iter().filter(|plugin| binds_any_role(plugin)) {
        let name = text(plugin, "/metadata/name");
        let cause = "may bind any role, so whoever controls its input can become an administrator";
        let remedy =
            format!("name the roles that it needs, with `orlop plugin grant {name} --bind clusterrole/NAME`");
        report.warning("dangerous-permission", &format!("plugin {name}"), cause, &remedy);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            plugin_grants(&[json!({"spec": {"grants": grants}, "status": {"needs": needs}})], &mut report);
            assert_eq!(report.findings.len(), warnings, "{grants} {needs}");
        }
    }

    #[test]
    fn a_built_in_check_that_is_off_is_a_warning() {
        let off = json!({"type": "Enforcing", "status": "False", "message": "spec.enabled is false"});
        let plugin = |name: &str, conditions| json!({"metadata": {"name": name}, "status": {"plugin": "PodSecurity", "conditions": conditions}});
        let mut report = Report::default();
        admission(&[plugin("pod-security", json!([off])), plugin("priority", json!([]))], &mut report);
        let causes: Vec<&str> = report.findings.iter().map(|finding| finding.cause.as_str()).collect();
        assert_eq!(causes, ["PodSecurity does not check every request: spec.enabled is false"]);
    }

    #[test]
    fn only_the_policy_files_of_masters_are_reported() {
        let node = |label: &str| json!({"metadata": {"labels": {label: ""}, "annotations": {POLICY_FILE_PROBLEMS: "a\nb"}}});
        let mut report = Report::default();
        files(&[node(CONTROL_PLANE), node("worker")], &mut report);
        assert_eq!(report.findings.len(), 2);
    }
}
