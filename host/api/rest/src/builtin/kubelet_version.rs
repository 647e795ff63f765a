//! Keeps an Orlop node from posing as a kubelet, whose serving certificate masters may not verify.

use orlop_admission::target::Target;
use orlop_apimachinery::json::pointer::text;
use orlop_apimachinery::{Status, UserInfo};
use serde_json::Value;

/// Whether a Node runs Orlop's agent, and so has a serving certificate of the cluster's CA.
#[must_use]
pub fn is_orlop(node: &Value) -> bool {
    text(node, "/status/nodeInfo/kubeletVersion").contains("+orlop")
}

/// Rejects a node's update after which its Node would no longer count as Orlop's.
pub(super) fn check(
    user: &UserInfo,
    target: &Target<'_>,
    new: &Value,
    old: Option<&Value>,
) -> Result<(), Status> {
    let gvr = &target.row.gvr;
    let is_own_update = gvr.group.is_empty() && gvr.resource == "nodes" && user.in_group("system:nodes");
    if is_own_update && old.is_some_and(is_orlop) && !is_orlop(new) {
        let why = "an Orlop node cannot report the kubeletVersion of a kubelet; to run a kubelet on this host, delete its Node first";
        return Err(Status::forbidden(gvr, target.name, why));
    }
    Ok(())
}
