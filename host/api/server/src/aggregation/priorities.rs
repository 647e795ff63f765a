//! The order of groups and versions in discovery.
//!
//! Source: `pkg/controlplane/apiserver/aggregator.go`.

/// The priorities of the Kubernetes groups, highest first. Version priorities start from 15.
const GROUPS: [(&str, i64); 20] = [
    ("", 18_000),
    ("apps", 17_800),
    ("events.k8s.io", 17_750),
    ("authentication.k8s.io", 17_700),
    ("authorization.k8s.io", 17_600),
    ("autoscaling", 17_500),
    ("batch", 17_400),
    ("certificates.k8s.io", 17_300),
    ("networking.k8s.io", 17_200),
    ("policy", 17_100),
    ("rbac.authorization.k8s.io", 17_000),
    ("storage.k8s.io", 16_800),
    ("apiextensions.k8s.io", 16_700),
    ("admissionregistration.k8s.io", 16_700),
    ("scheduling.k8s.io", 16_600),
    ("coordination.k8s.io", 16_500),
    ("node.k8s.io", 16_300),
    ("discovery.k8s.io", 16_200),
    ("flowcontrol.apiserver.k8s.io", 16_100),
    ("resource.k8s.io", 15_900),
];

/// Returns `groupPriorityMinimum` and `versionPriority` for a locally served group and version.
pub(crate) fn priority(group: &str, version: &str) -> (i64, i64) {
    match (group, version) {
        // The APIService group comes first after the core group.
        (orlop_registry::apiregistration::GROUP, _) => return (17_900, 15),
        // The values from the metrics-server manifest.
        ("metrics.k8s.io", _) => return (100, 100),
        _ => {}
    }
    let version = match (group, version) {
        ("", _) => 1,
        ("autoscaling", "v2") => 30,
        ("flowcontrol.apiserver.k8s.io", "v1") => 21,
        (_, "v1") => 15,
        ("scheduling.k8s.io", "v1beta1") => 12,
        _ => 9,
    };
    match GROUPS.iter().find(|(known, _)| *known == group) {
        Some((_, priority)) => (*priority, version),
        // Custom resources and the groups of other projects.
        None => (1_000, 100),
    }
}
