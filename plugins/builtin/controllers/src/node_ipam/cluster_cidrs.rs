//! Accepts or rejects new ClusterCIDRs, and keeps a deleted one while a node has addresses in it.
//!
//! An active range stays active, because running pods depend on it. No node gets a CIDR from a range before the range's
//! finalizer and its phase are stored.

use crate::node_ipam::pool::Pool;
use crate::node_ipam::{NodeIpam, cidr};
use ipnet::IpNet;
use orlop_sdk::apimachinery::cluster_cidr::{ACTIVE, REJECTED, active};
use orlop_sdk::apimachinery::json::{items, text};
use orlop_sdk::controller::{Item, Meta, Plan, Write};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const API_VERSION: &str = "orlop.dev/v1";
const RESOURCE: &str = "clustercidrs";
const FINALIZER: &str = "orlop.dev/cluster-cidr";
/// How often a rejected range is checked again, and a refused write is repeated, in milliseconds.
const RECHECK_INTERVAL: i64 = 30_000;

fn overlaps(cidr: IpNet, addresses: &str) -> bool {
    orlop_address_ranges::parse(addresses)
        .is_some_and(|range| *range.start() <= cidr.broadcast() && cidr.network() <= *range.end())
}

/// Describes the addresses that a new range overlaps with, if there are any.
fn conflict(item: &Item<'_>, cidr: IpNet, taken: &[(IpNet, String)]) -> Result<Option<String>, String> {
    if let Some((other, owner)) =
        taken.iter().find(|(other, _)| other.contains(&cidr) || cidr.contains(other))
    {
        return Ok(Some(format!("{other} of {owner}")));
    }
    for (input, kind, part, list) in [
        ("serviceCIDRs", "ServiceCIDR", "spec", "cidrs"),
        ("pools", "AddressPool", "spec", "addresses"),
        ("nodes", "Node", "status", "addresses"),
    ] {
        for object in item.input::<Value>(input)? {
            let mut all = items(&object[part][list]).map(|one| text(one.get("address").unwrap_or(one)));
            if let Some(found) = all.find(|addresses| overlaps(cidr, addresses)) {
                return Ok(Some(format!("{found} of {kind} {}", text(&object["metadata"]["name"]))));
            }
        }
    }
    Ok(None)
}

/// Adds the writes for all ClusterCIDRs to `plan`, and returns those that nodes may get CIDRs from, oldest first.
/// `held` has the pod CIDRs of all nodes.
pub(crate) fn reconcile(
    plugin: &NodeIpam,
    item: &Item<'_>,
    held: &[IpNet],
    plan: &mut Plan,
) -> Result<Vec<Pool>, String> {
    let mut all: Vec<(Meta, Value)> =
        item.metas("clusterCIDRs").into_iter().zip(item.input("clusterCIDRs")?).collect();
    all.sort_by_cached_key(|(meta, object)| {
        (
            active(object).is_none(),
            text(&object["metadata"]["creationTimestamp"]).to_owned(),
            meta.name.clone(),
        )
    });
    let node_prefix =
        plugin.pools.iter().find(|pool| cidr::is_ipv4(pool.cluster())).map(|pool| pool.prefix());
    let mut taken: Vec<_> =
        plugin.pools.iter().map(|pool| (pool.cluster(), "--cluster-cidr".to_owned())).collect();
    let mut usable = Vec::new();
    for (meta, object) in &all {
        let Ok(cidr) = cidr::parse(text(&object["spec"]["ipv4"])) else { continue };
        let pool = node_prefix.ok_or_else(|| "the cluster has no IPv4 pods".to_owned());
        let pool = pool.and_then(|prefix| Pool::new(cidr, prefix));
        let was_active = active(object).is_some();
        let rejection = match &pool {
            _ if was_active => None,
            Err(why) => Some(why.clone()),
            Ok(_) => conflict(item, cidr, &taken)?.map(|other| format!("it overlaps with {other}")),
        };
        let is_active = rejection.is_none();
        let allocated =
            held.iter().filter(|held| is_active && cidr.contains(*held)).collect::<BTreeSet<_>>().len();
        let (is_deleted, is_protected) = (meta.is_being_deleted(), meta.has_finalizer(FINALIZER));
        let waiting = || "it is deleted when the last of its Nodes has been deleted".to_owned();
        let status = json!({
            "phase": if is_active { ACTIVE } else { REJECTED },
            "allocated": (allocated > 0).then_some(allocated),
            "capacity": pool.as_ref().ok().map(|pool| pool.len()),
            "message": rejection.or_else(|| is_deleted.then(waiting)),
        });
        let is_current =
            status.as_object().into_iter().flatten().all(|(key, value)| object["status"][key] == *value);
        let write = if is_deleted && allocated == 0 {
            is_protected.then(|| Write::finalizer(API_VERSION, RESOURCE, meta, FINALIZER, false))
        } else if is_active && !is_protected && !is_deleted {
            Some(Write::finalizer(API_VERSION, RESOURCE, meta, FINALIZER, true))
        } else {
            let patch = || Write::patch(API_VERSION, RESOURCE, meta, json!({"status": status}));
            (!is_current).then(|| patch().subresource("status").at_revision(meta).ignoring("NotFound"))
        };
        if write.is_some() || !is_active {
            plan.look_again(RECHECK_INTERVAL);
        }
        // A refused write must not keep nodes from getting their CIDRs.
        plan.writes.extend(write.map(|it| it.ignoring("Conflict").ignoring("Invalid").ignoring("Forbidden")));
        taken.extend(is_active.then(|| (cidr, format!("ClusterCIDR {}", meta.name))));
        usable.extend(pool.ok().filter(|_| was_active && is_protected && !is_deleted));
    }
    Ok(usable)
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_sdk::controller::{Controller, serve};

    fn writes(nodes: Value, ranges: Value) -> Vec<Value> {
        let plugin = NodeIpam::new(br#"{"clusterCIDR": "10.9.0.0/24", "embeddedIn": "fd00::/64"}"#).unwrap();
        let inputs = json!({
            "nodes": nodes, "clusterCIDRs": ranges,
            "serviceCIDRs": [{"metadata": {"name": "kubernetes"}, "spec": {"cidrs": ["10.96.0.0/16", "fd01::/112"]}}],
            "pools": [{"metadata": {"name": "lan"}, "spec": {"addresses": ["10.50.0.250-10.50.1.4"]}}],
        });
        let request = json!({"now": 0, "items": [{"key": {"name": "ranges"}, "inputs": inputs}]});
        let response: Value =
            serde_json::from_slice(&serve(&plugin, request.to_string().as_bytes()).unwrap()).unwrap();
        items(&response["plans"][0]["writes"]).filter_map(|write| write.get("body").cloned()).collect()
    }

    fn range(name: &str, cidr: &str) -> Value {
        json!({"metadata": {"name": name}, "spec": {"ipv4": cidr}})
    }

    fn node(name: &str, cidr: &str) -> Value {
        json!({"metadata": {"name": name}, "spec": {"podCIDR": cidr}, "status": {"addresses": [{"address": "192.0.2.7"}]}})
    }

    #[test]
    fn a_range_is_used_only_while_it_is_protected_and_active() {
        let (nodes, mut more) =
            (json!([node("a", "10.9.0.0/24"), node("b", "")]), range("more", "10.10.0.0/23"));
        assert_eq!(writes(nodes.clone(), json!([more])), [json!({"metadata": {"finalizers": [FINALIZER]}})]);
        more["metadata"]["finalizers"] = json!([FINALIZER]);
        let [status] = &writes(nodes.clone(), json!([more]))[..] else { panic!() };
        assert_eq!((&status["status"]["phase"], &status["status"]["capacity"]), (&json!(ACTIVE), &json!(2)));
        more["status"] = status["status"].clone();
        assert_eq!(
            writes(nodes, json!([more]))[0]["spec"]["podCIDRs"],
            json!(["10.10.0.0/24", "fd00::a0a:0/120"])
        );

        more["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        let nodes = json!([node("a", "10.9.0.0/24"), node("b", "10.10.0.0/24"), node("c", "")]);
        let [kept] = &writes(nodes, json!([more]))[..] else { panic!("a deleted range was allocated from") };
        assert_eq!((&kept["status"]["phase"], &kept["status"]["allocated"]), (&json!(ACTIVE), &json!(1)));
        assert_eq!(writes(json!([]), json!([more])), [json!({"metadata": {"finalizers": []}})]);
    }

    #[test]
    fn a_range_that_overlaps_is_rejected() {
        for (cidr, other) in [
            ("10.8.0.0/15", "10.9.0.0/24 of --cluster-cidr"),
            ("10.10.1.0/24", "10.10.0.0/16 of ClusterCIDR a"),
            ("10.96.4.0/24", "10.96.0.0/16 of ServiceCIDR kubernetes"),
            ("10.50.1.0/24", "10.50.0.250-10.50.1.4 of AddressPool lan"),
            ("192.0.0.0/16", "192.0.2.7 of Node n"),
        ] {
            let all = writes(
                json!([node("n", "10.9.0.0/24")]),
                json!([range("b", cidr), range("a", "10.10.0.0/16")]),
            );
            assert_eq!(all[1]["status"]["phase"], REJECTED);
            assert_eq!(all[1]["status"]["message"], format!("it overlaps with {other}"));
        }
    }
}
