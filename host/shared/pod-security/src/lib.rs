//! The Pod Security Standards, as pure functions of a pod or a pod template.
//!
//! The PodSecurity plugin enforces them. The API server tells it which objects belong to tenants, with [`TENANT`].
//!
//! Source: `staging/src/k8s.io/pod-security-admission`.

#![forbid(unsafe_code)]

pub mod checks;
mod standard;

pub use standard::{Level, Standard, Version};

/// The label of a namespace that selects the level for all of its pods.
pub const ENFORCE_LABEL: &str = "pod-security.kubernetes.io/enforce";

/// The annotation that the API server puts on an object whose content a tenant has chosen, and on the objects that
/// controllers create for it. The value names the tenant.
pub const TENANT: &str = "orlop.dev/tenant";

/// The groups and resources of pods and the usual workloads. Creating one of them in `kube-system` gives root on the nodes.
pub const WORKLOADS: [(&str, &str); 5] = [
    ("", "pods"),
    ("apps", "daemonsets"),
    ("apps", "deployments"),
    ("apps", "statefulsets"),
    ("batch", "jobs"),
];

/// Returns the JSON pointer to the pod template of a built-in workload, or `None` for any other resource.
#[must_use]
pub fn template_pointer(group: &str, resource: &str) -> Option<&'static str> {
    match (group, resource) {
        ("", "podtemplates") => Some("/template"),
        ("", "replicationcontrollers")
        | ("apps", "daemonsets" | "deployments" | "replicasets" | "statefulsets")
        | ("batch", "jobs") => Some("/spec/template"),
        // A StatefulSet creates pods from its revisions too.
        ("apps", "controllerrevisions") => Some("/data/spec/template"),
        ("batch", "cronjobs") => Some("/spec/jobTemplate/spec/template"),
        _ => None,
    }
}
