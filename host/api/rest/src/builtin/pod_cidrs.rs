//! Keeps a node from claiming another node's pod addresses, whose traffic it would then receive.

use ipnet::IpNet;
use orlop_admission::target::Target;
use orlop_apimachinery::json::key::items;
use orlop_apimachinery::{Status, UserInfo};
use orlop_cacher::cache::WatchCache;
use serde_json::Value;

fn pod_cidrs(spec: &Value) -> Vec<&str> {
    let all = items(spec, "podCIDRs").chain(spec.get("podCIDR"));
    all.filter_map(Value::as_str).filter(|cidr| !cidr.is_empty()).collect()
}

/// Rejects a Node whose pod CIDRs overlap with those of another, if a node sets them. They can be set only once, and usually a
/// controller does that.
pub(super) fn check(
    cache: &WatchCache,
    user: &UserInfo,
    target: &Target<'_>,
    new: &Value,
    old: Option<&Value>,
) -> Result<(), Status> {
    let gvr = &target.row.gvr;
    if !gvr.group.is_empty() || gvr.resource != "nodes" || !user.in_group("system:nodes") {
        return Ok(());
    }
    let forbidden = |message: String| Status::forbidden(gvr, target.name, &message);
    let before = old.map(|old| pod_cidrs(&old["spec"])).unwrap_or_default();
    let added = pod_cidrs(&new["spec"]).into_iter().filter(|cidr| !before.contains(cidr));
    let parse = |cidr: &str| cidr.parse().map_err(|_| forbidden(format!("invalid pod CIDR {cidr:?}")));
    let added = IpNet::aggregate(&added.map(parse).collect::<Result<_, _>>()?);
    // Validation allows one for each IP family, but runs later.
    if added.len() > 2 {
        return Err(forbidden("a node can have one pod CIDR for each IP family".to_owned()));
    }
    if added.is_empty() {
        return Ok(());
    }
    let nodes = cache.require(target.row)?.all();
    for other in nodes.iter().map(|entry| entry.object()).filter(|other| other.name() != target.name) {
        let spec = other.value_at("spec");
        for taken in pod_cidrs(&spec).into_iter().filter_map(|cidr| cidr.parse::<IpNet>().ok()) {
            if let Some(cidr) = added.iter().find(|cidr| cidr.contains(&taken) || taken.contains(*cidr)) {
                return Err(forbidden(format!(
                    "the pod CIDR {cidr} overlaps with {taken} of the node {}; choose another one, or delete that Node if it no longer exists",
                    other.name()
                )));
            }
        }
    }
    Ok(())
}
