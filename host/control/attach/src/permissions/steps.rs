//! The table of permissions. The Helm chart has a copy, which an acceptance test compares with it.

use super::Rule;
use crate::installation::{Features, NAME};
use crate::{certificate, crds, diagnostics};

const ADMISSION: &str = "admissionregistration.k8s.io";
const EXTENSIONS: &str = "apiextensions.k8s.io";
const ORLOP: &str = "orlop.dev";
pub(super) const RBAC: &str = "rbac.authorization.k8s.io";

const WATCH: &[&str] = &["list", "watch"];
const READ: &[&str] = &["get", "list", "watch"];
/// Server-side apply names its object, so `resourceNames` also restrict its `create`.
const APPLY: &[&str] = &["get", "create", "patch"];

/// Rows of an API group, resources and verbs.
fn table(rows: &[(&str, &[&str], &[&str])]) -> Vec<Rule> {
    let rules = rows.iter().flat_map(|(group, resources, verbs)| {
        resources.iter().map(move |resource| Rule::new(group, resource, verbs))
    });
    rules.collect()
}

/// Returns what `orlop attach observe` needs.
#[must_use]
pub fn observe() -> Vec<Rule> {
    table(&[
        ("", &["pods", "nodes", "namespaces", "services"], WATCH),
        ("policy", &["poddisruptionbudgets"], WATCH),
        ("batch", &["jobs"], WATCH),
        ("batch.volcano.sh", &["jobs"], WATCH),
    ])
}

/// Returns what `orlop attach run` needs. Each plugin brings its own RBAC objects; see [`crate::grants`].
#[must_use]
pub fn run(features: Features, namespace: &str) -> Vec<Rule> {
    [start(features, namespace), exceptions()].concat()
}

/// Returns the part of [`run`] without which it does not start.
pub(crate) fn start(features: Features, namespace: &str) -> Vec<Rule> {
    let mut rules = [installation(namespace), plugin_manager(), guard()].concat();
    if features.controllers {
        rules.push(Rule::new("apiregistration.k8s.io", "apiservices", WATCH));
    }
    if features.admission {
        rules.push(Rule::new("", "namespaces", READ));
    }
    if features.scheduler {
        rules.extend(scheduler());
    }
    rules
}

/// Returns what the host needs to write the RBAC objects of plugins itself. It can then grant itself anything.
#[must_use]
pub fn manage_grants() -> Vec<Rule> {
    table(&[
        (
            RBAC,
            &["clusterroles", "roles"],
            &["get", "list", "create", "update", "delete", "escalate", "bind"],
        ),
        (RBAC, &["clusterrolebindings", "rolebindings"], &["get", "list", "create", "update", "delete"]),
    ])
}

fn installation(namespace: &str) -> Vec<Rule> {
    let secrets = [&[certificate::SECRET][..], &diagnostics::SECRETS].concat();
    let maintain = ["get", "list", "watch", "patch"];
    let crds = Vec::from_iter(crds::NAMES.into_iter().filter(|name| *name != crds::EXCEPTIONS));
    vec![
        Rule::new("", "namespaces", &["get"]).named(&[namespace]),
        Rule::new(EXTENSIONS, "customresourcedefinitions", &["create", "patch"]).named(&crds),
        Rule::new(ADMISSION, "validatingadmissionpolicies", APPLY).named(&[NAME]),
        Rule::new(ADMISSION, "validatingadmissionpolicybindings", APPLY).named(&[NAME]),
        Rule::new(ADMISSION, "mutatingwebhookconfigurations", &maintain).named(&[NAME]),
        Rule::new(ADMISSION, "validatingwebhookconfigurations", &maintain).named(&[NAME]),
        Rule::new(
            "coordination.k8s.io",
            "leases",
            &["get", "list", "watch", "create", "update", "patch", "delete"],
        )
        .in_namespace(namespace),
        Rule::new("", "secrets", &["create"]).in_namespace(namespace),
        Rule::new("", "secrets", &["get", "list", "watch", "update"]).named(&secrets).in_namespace(namespace),
    ]
}

fn plugin_manager() -> Vec<Rule> {
    table(&[
        (ORLOP, &["plugins", "pluginrevisions"], &["get", "list", "watch", "create", "delete"]),
        (ORLOP, &["plugins", "plugins/status", "pluginrevisions/status"], &["patch"]),
        (ORLOP, &["plugins/finalizers", "pluginpolicies/status"], &["update"]),
        (ORLOP, &["pluginchunks"], &["get", "list", "create", "patch", "delete"]),
        (ORLOP, &["pluginpolicies"], WATCH),
        (EXTENSIONS, &["customresourcedefinitions"], READ),
        ("authorization.k8s.io", &["subjectaccessreviews"], &["create"]),
        ("", &["events"], &["create", "patch"]),
    ])
}

/// The RBAC objects of release 0.4.0 lack these. Such an installation runs without PolicyExceptions.
fn exceptions() -> Vec<Rule> {
    vec![
        Rule::new(EXTENSIONS, "customresourcedefinitions", &["create", "patch"]).named(&[crds::EXCEPTIONS]),
        Rule::new(ORLOP, "policyexceptions", WATCH),
    ]
}

fn guard() -> Vec<Rule> {
    table(&[
        // kube-apiserver requires this of the user who sets the policy's `paramKind`.
        (ADMISSION, &["mutatingwebhookconfigurations"], &["get"]),
        (RBAC, &["clusterrolebindings", "rolebindings"], &["list"]),
        (RBAC, &["clusterroles", "roles"], &["get"]),
    ])
}

fn scheduler() -> Vec<Rule> {
    table(&[
        (ORLOP, &["schedulerprofiles"], WATCH),
        (ORLOP, &["schedulerprofiles/status"], &["update"]),
        ("", &["pods"], &["get", "list", "watch", "delete"]),
        ("", &["pods/binding", "pods/eviction"], &["create"]),
        ("", &["pods/status"], &["patch"]),
        ("", &["nodes", "namespaces", "services", "replicationcontrollers"], WATCH),
        ("", &["persistentvolumes", "persistentvolumeclaims"], &["list", "watch", "patch"]),
        ("apps", &["replicasets", "statefulsets"], WATCH),
        ("batch", &["jobs"], WATCH),
        ("policy", &["poddisruptionbudgets"], WATCH),
        (
            "storage.k8s.io",
            &["storageclasses", "csinodes", "csidrivers", "csistoragecapacities", "volumeattachments"],
            WATCH,
        ),
        ("metrics.k8s.io", &["nodes"], &["list"]),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_starts_without_the_permissions_for_exceptions() {
        let features = Features { controllers: true, admission: true, scheduler: true };
        let count =
            |rules: Vec<Rule>| rules.iter().filter(|it| it.to_string().contains("policyexceptions")).count();

        assert_eq!(count(start(features, "own")), 0);
        assert_eq!(count(run(features, "own")), 2);
    }

    #[test]
    fn leases_and_secrets_stay_in_the_namespace_and_no_verb_escalates() {
        for rule in run(Features { controllers: true, admission: true, scheduler: true }, "own") {
            let is_local = ["leases", "secrets"].contains(&rule.resource.as_str());
            assert_eq!(rule.namespace, if is_local { "own" } else { "" }, "{rule}");
            assert!(!rule.to_string().contains('*'), "{rule}");
            assert!(
                !rule.verbs.iter().any(|verb| ["escalate", "bind", "impersonate"].contains(&&**verb)),
                "{rule}"
            );
        }
    }
}
