//! The names and addresses for which a node gets a serving certificate without an administrator's approval.
//!
//! A node writes its own `status.addresses`, so they prove nothing. It gets its node name, which its client certificate
//! proves, and those of its reported addresses that nothing else in the cluster has.

use crate::certificatesigningrequest_approving::pkcs10::Request;
use orlop_sdk::apimachinery::cluster_cidr;
use orlop_sdk::apimachinery::json::{items, text};
use orlop_sdk::apimachinery::node_network::BEHIND_NAT;
use orlop_sdk::controller::Item;
use serde_json::Value;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Names in the API server's certificate, other than that of its node and those of the form of a Service's name.
const API_NAMES: [&str; 3] = ["localhost", "kubernetes", "kubernetes.default"];
/// The annotation that holds a control plane server's address on its Lease.
const MASTER_ADDRESS: &str = "orlop.dev/address";
/// The annotation on that Lease with the comma-separated values of `--tls-san`.
const MASTER_ALIASES: &str = "orlop.dev/aliases";

fn name_of(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

/// Whether a comma-separated list of addresses, ranges and CIDRs contains an address.
fn contains(ranges: &Value, address: IpAddr) -> bool {
    let mut ranges = text(ranges).split(',').filter_map(|range| orlop_address_ranges::parse(range.trim()));
    ranges.any(|range| range.contains(&address))
}

/// Returns the reason not to approve a request from the node `name`, or `None` to approve it.
///
/// # Errors
/// Fails if an input cannot be parsed.
pub(crate) fn denial_reason(
    item: &Item<'_>,
    request: &Request,
    name: &str,
) -> Result<Option<String>, String> {
    let Some(node) = item.first::<Value>("node")? else {
        return Ok(Some(format!("there is no node {name}")));
    };
    let public = item.input::<Value>("public")?;
    let Some(cluster) = public.iter().find(|map| name_of(map) == "cluster-info").map(|map| &map["data"])
    else {
        return Ok(Some("the ConfigMap kube-public/cluster-info is missing".to_owned()));
    };
    let leases = item.input::<Value>("leases")?;
    let aliases =
        leases.iter().flat_map(|lease| text(&lease["metadata"]["annotations"][MASTER_ALIASES]).split(','));
    let addresses = request.addresses.iter().map(|address| address.to_canonical().to_string());
    let mut all = request.dns_names.iter().map(|name| name.to_ascii_lowercase()).chain(addresses);
    if let Some(wanted) = all.find(|wanted| aliases.clone().any(|alias| alias == wanted)) {
        return Ok(Some(format!("it asks for {wanted}, which is a --tls-san of the API server")));
    }
    for wanted in &request.dns_names {
        if !wanted.eq_ignore_ascii_case(name) {
            return Ok(Some(format!("it asks for {wanted}, which is not the name of node {name}")));
        }
        if is_reserved(&wanted.to_ascii_lowercase(), text(&cluster["cluster-domain"])) {
            return Ok(Some(format!(
                "it asks for {wanted}, which is a name of the API server or of a Service"
            )));
        }
    }
    for wanted in &request.addresses {
        // Other nodes are looked up by the text of the address, so only its canonical form counts.
        let address = wanted.to_canonical();
        let is_reported = |one: &Value| one["type"] == "InternalIP" && one["address"] == address.to_string();
        if !items(&node["status"]["addresses"]).any(is_reported) {
            return Ok(Some(format!("it asks for {wanted}, which is not an InternalIP of node {name}")));
        }
        if let Some(owner) = other_owner(item, cluster, name, address)? {
            return Ok(Some(format!("it asks for {wanted}, which is {owner}")));
        }
    }
    Ok(None)
}

fn is_reserved(name: &str, cluster_domain: &str) -> bool {
    let relative = name.strip_suffix(cluster_domain).and_then(|rest| rest.strip_suffix('.')).unwrap_or(name);
    let labels: Vec<&str> = relative.split('.').collect();
    API_NAMES.contains(&name) || matches!(labels[..], [.., _, _, "svc" | "pod"])
}

/// Describes the owner of an address, if it has one other than the node `name`.
fn other_owner(
    item: &Item<'_>,
    cluster: &Value,
    name: &str,
    address: IpAddr,
) -> Result<Option<String>, String> {
    let is_it =
        |value: &Value| text(value).parse().is_ok_and(|other: IpAddr| other.to_canonical() == address);
    let find = |input: &str, has: &dyn Fn(&Value) -> bool| {
        Ok::<_, String>(item.input::<Value>(input)?.into_iter().find(has))
    };
    // The address of a node behind NAT belongs to another network, and is not in its certificate.
    let has_address = |node: &Value| {
        node["metadata"]["labels"][BEHIND_NAT].is_null()
            && items(&node["status"]["addresses"]).any(|one| is_it(&one["address"]))
    };
    let is_assigned =
        |service: &Value| items(&service["status"]["loadBalancer"]["ingress"]).any(|one| is_it(&one["ip"]));
    let in_any = |ranges: &Value| items(ranges).any(|range| contains(range, address));
    let is_added =
        |range: &Value| cluster_cidr::active(range).is_some_and(|cidr| contains(&cidr.into(), address));
    let is_local =
        address == Ipv4Addr::LOCALHOST || address == Ipv6Addr::LOCALHOST || address.is_unspecified();
    let owner = if is_local
        || find("leases", &|lease| is_it(&lease["metadata"]["annotations"][MASTER_ADDRESS]))?.is_some()
    {
        "an address of the API server".to_owned()
    } else if is_it(&cluster["virtual-ip"]) {
        "the virtual IP of the control plane".to_owned()
    } else if contains(&cluster["service-cidr"], address)
        || find("serviceCIDRs", &|cidr| in_any(&cidr["spec"]["cidrs"]))?.is_some()
    {
        "in a Service CIDR".to_owned()
    } else if cluster["network"] != "none"
        && (contains(&cluster["cluster-cidr"], address) || find("clusterCIDRs", &is_added)?.is_some())
    {
        "in the pod CIDR".to_owned()
    } else if let Some(node) = find("peers", &|node| name_of(node) != name && has_address(node))? {
        format!("also an address of node {} (delete that Node if its host is gone)", name_of(&node))
    } else if let Some(pool) = find("pools", &|pool| in_any(&pool["spec"]["addresses"]))? {
        format!("in the AddressPool {}", name_of(&pool))
    } else if let Some(service) = find("loadBalancers", &is_assigned)? {
        format!(
            "the load balancer address of Service {}/{}",
            text(&service["metadata"]["namespace"]),
            name_of(&service)
        )
    } else {
        return Ok(None);
    };
    Ok(Some(owner))
}
