//! What clients ask about a node.

use crate::core::v1::{Node, Taint};
use crate::{HasConditions, HasSpec, HasStatus};

/// Methods of [`Node`].
pub trait NodeExt {
    /// Whether the condition `Ready` is true.
    fn is_ready(&self) -> bool;

    /// Whether the node is cordoned.
    fn is_unschedulable(&self) -> bool;

    /// `spec.taints`
    fn taints(&self) -> &[Taint];

    /// Returns the addresses of one type, such as `InternalIP`.
    fn addresses<'a>(&'a self, type_: &'a str) -> impl Iterator<Item = &'a str>;

    /// The version of the node's agent, once it has reported.
    fn kubelet_version(&self) -> Option<&str>;
}

impl NodeExt for Node {
    fn is_ready(&self) -> bool {
        self.is_condition_true("Ready")
    }

    fn is_unschedulable(&self) -> bool {
        self.spec().unschedulable == Some(true)
    }

    fn taints(&self) -> &[Taint] {
        self.spec().taints.as_deref().unwrap_or_default()
    }

    fn addresses<'a>(&'a self, type_: &'a str) -> impl Iterator<Item = &'a str> {
        let all = self.status().addresses.iter().flatten();
        all.filter(move |address| address.type_ == type_).map(|address| address.address.as_str())
    }

    fn kubelet_version(&self) -> Option<&str> {
        self.status().node_info.as_ref().map(|info| info.kubelet_version.as_str())
    }
}
