//! What a node's built-in ingress controller reports about itself, in place of a pod's status and host ports.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The Node annotation that holds an [`IngressStatus`] as JSON.
pub const ANNOTATION: &str = "orlop.dev/ingress-status";

/// The state of the ingress controller on one node. All ports are TCP host ports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct IngressStatus {
    /// The `kubeletVersion` of the writer. Release 0.4.0 ignores a status in which it differs from the Node's.
    pub version: String,
    /// The ports on which it serves its routes.
    pub ready: BTreeSet<u16>,
    /// The ports that routes need, but another program or a pod has.
    pub unavailable: BTreeSet<u16>,
    /// The ports that pods cannot have. They stay reserved while the node restarts.
    pub reserved: BTreeSet<u16>,
    /// The ports that only the pods of these namespaces can have, because they had them before the ingress.
    pub restricted: BTreeMap<u16, BTreeSet<String>>,
    /// The ports that routes need, but pods have, with the namespaces of those pods.
    pub claimed: BTreeMap<u16, BTreeSet<String>>,
    /// Whether the node leaves NetworkPolicies to other software, for which the ingress is the node.
    pub ignores_policies: bool,
}

impl IngressStatus {
    /// Parses the annotation of a node that runs `kubelet_version`. It stays valid through a restart or an upgrade, until
    /// the next report, but not if a kubelet has taken over the node.
    #[must_use]
    pub fn parse(annotation: Option<&str>, kubelet_version: Option<&str>) -> Option<Self> {
        kubelet_version.filter(|version| version.contains("+orlop"))?;
        serde_json::from_str(annotation?).ok()
    }

    /// Returns the ports that a pod in `namespace` cannot have.
    #[must_use]
    pub fn closed_to(&self, namespace: &str) -> BTreeSet<u16> {
        let of_others = self.restricted.iter().filter(|(_, namespaces)| !namespaces.contains(namespace));
        of_others.map(|(port, _)| port).chain(&self.reserved).copied().collect()
    }

    /// Reads the status of a Node.
    #[must_use]
    pub fn of(node: &serde_json::Value) -> Option<Self> {
        let annotation = &node["metadata"]["annotations"][ANNOTATION];
        Self::parse(annotation.as_str(), node["status"]["nodeInfo"]["kubeletVersion"].as_str())
    }
}
