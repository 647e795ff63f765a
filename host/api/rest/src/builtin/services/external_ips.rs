//! Keeps a tenant's Service from capturing the cluster's connections to an outside address (CVE-2020-8554).

use crate::builtin::tenancy::Tenancy;
use orlop_admission::context::RequestCx;
use orlop_admission::target::Target;
use orlop_apimachinery::Status;
use orlop_apimachinery::json::path::items;
use orlop_auth::authz::Attributes;
use orlop_cacher::cache::WatchCache;
use orlop_registry::find;
use serde_json::Value;
use std::collections::HashSet;
use std::net::IpAddr;

fn external_ips(service: &Value) -> impl Iterator<Item = &str> {
    items(service, &["spec", "externalIPs"]).filter_map(Value::as_str)
}

/// Returns the external IPs that a write adds to a Service.
pub(in crate::builtin) fn added(target: &Target<'_>, new: &Value, old: Option<&Value>) -> Vec<String> {
    if !target.row.gvr.group.is_empty() || target.row.gvr.resource != "services" {
        return Vec::new();
    }

    let before: HashSet<&str> = old.into_iter().flat_map(external_ips).collect();
    external_ips(new).filter(|ip| !before.contains(ip)).map(str::to_owned).collect()
}

fn node_addresses(cache: &WatchCache) -> HashSet<IpAddr> {
    let nodes = find("", "v1", "nodes").and_then(|row| cache.cacher(row));

    let mut addresses = HashSet::new();
    for node in nodes.iter().flat_map(|nodes| nodes.all()) {
        let listed = node.object().value_at("status.addresses");
        let listed = listed.as_array().into_iter().flatten();
        addresses.extend(listed.filter_map(|entry| entry["address"].as_str()?.parse::<IpAddr>().ok()));
    }
    addresses
}

/// Rejects the `added` addresses of a tenant's Service that are not the cluster's own.
pub(in crate::builtin) async fn check(
    tenancy: &Tenancy,
    virtual_ip: Option<IpAddr>,
    cx: &RequestCx,
    target: &Target<'_>,
    service: &Value,
    added: &[String],
) -> Result<(), Status> {
    let Some(tenant) = tenancy.behind(cx, target, service).await? else { return Ok(()) };

    let mut own = node_addresses(&tenancy.cache);
    own.extend(virtual_ip);
    let Some(outside) = added.iter().find(|ip| !ip.parse().is_ok_and(|ip| own.contains(&ip))) else {
        return Ok(());
    };

    // The address affects all namespaces, so a permission in one namespace is not enough.
    let permission = Attributes {
        verb: "create",
        version: "v1",
        resource: "services",
        subresource: "externalips",
        ..Attributes::default()
    };
    if tenant == cx.user.name && tenancy.allows(&cx.user, &permission).await {
        return Ok(());
    }

    let reason = format!(
        "spec.externalIPs: {outside} is not an address of this cluster, so only an administrator can use it, and {tenant} is \
         not one. The Service would receive the connections of all pods to that address. To connect to an outside server, \
         use a Service of type ExternalName; to publish a Service, use the type LoadBalancer or NodePort"
    );
    Err(Status::forbidden(&target.row.gvr, target.name, &reason))
}
