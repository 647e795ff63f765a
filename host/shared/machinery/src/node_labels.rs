//! The labels and annotations that a node sets on its own Node. NodeRestriction enforces which labels it may set.

/// Annotation: the problems of a node's settings that did not stop its start, one on each line.
pub const WARNINGS: &str = "orlop.dev/warnings";

/// The Kubernetes labels that a node may set, because they describe the host.
const LABELS: [&str; 11] = [
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/instance-type",
    "beta.kubernetes.io/os",
    "failure-domain.beta.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "kubernetes.io/arch",
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "node.kubernetes.io/instance-type",
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
];

/// Whether a domain is `of` or one of its subdomains.
fn is_of(domain: &str, of: &str) -> bool {
    domain.strip_suffix(of).is_some_and(|above| above.is_empty() || above.ends_with('.'))
}

/// Returns whether only an administrator may set a label on a Node.
#[must_use]
pub fn is_restricted(label: &str) -> bool {
    let domain = label.split_once('/').map_or("", |(domain, _)| domain);
    let is_kubernetes = is_of(domain, "kubernetes.io") || is_of(domain, "k8s.io");
    let is_own = LABELS.contains(&label)
        || is_of(domain, "kubelet.kubernetes.io")
        || is_of(domain, "node.kubernetes.io");
    is_of(domain, "node-restriction.kubernetes.io") || (is_kubernetes && !is_own)
}
