//! Constraints on Services and their endpoints.

use super::Rule::{Between, Format, OneOf, Required, Unique, With};
use super::{LABEL, QUALIFIED, SUBDOMAIN, Table, each, unless};
use crate::json::{items, text};
use orlop_apimachinery::field::{Path, forbidden, invalid};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::IpAddr;

pub(super) const TABLE: Table = &[
    ("EndpointAddress discovery.Endpoint", "hostname", &[LABEL]),
    ("EndpointAddress discovery.Endpoint", "nodeName", &[SUBDOMAIN]),
    ("EndpointPort", "port", &[Required]),
    ("EndpointPort ServicePort discovery.EndpointPort", "appProtocol", &[QUALIFIED]),
    ("LoadBalancerIngress", "", &[With(ingress)]),
    ("LoadBalancerIngress", "ipMode", &[OneOf(&["Proxy", "VIP"])]),
    ("NodeSpec", "podCIDRs", &[With(one_range_of_each_family)]),
    ("ServiceSpec", "", &[With(fields_of_other_types), With(cluster_addresses)]),
    ("ServiceSpec", "externalIPs[]", &[Format(not_special)]),
    ("ServiceSpec", "healthCheckNodePort", &[Between(1, 65_535)]),
    ("ServiceSpec", "internalTrafficPolicy", &[OneOf(&["Cluster", "Local"])]),
    ("ServiceSpec", "ipFamilies[]", &[OneOf(&["IPv4", "IPv6"])]),
    ("ServiceSpec", "ipFamilyPolicy", &[OneOf(&["PreferDualStack", "RequireDualStack", "SingleStack"])]),
    ("ServiceSpec", "loadBalancerClass", &[QUALIFIED]),
    ("ServiceSpec", "loadBalancerSourceRanges[]", &[Format(|range| names::cidr(range.trim()))]),
    ("ServiceSpec", "trafficDistribution", &[OneOf(&["PreferClose", "PreferSameZone", "PreferSameNode"])]),
    ("discovery.EndpointHints", "forNodes forZones", &[Unique(Some("name"))]),
    ("discovery.EndpointSlice", "", &[With(family_of_endpoints)]),
    ("discovery.EndpointSlice", "ports", &[Unique(Some("name"))]),
    ("discovery.ForNode", "name", &[Required, SUBDOMAIN]),
    ("discovery.ForZone", "name", &[Format(names::label_value)]),
];

/// Rejects special addresses, which would let an endpoint receive a node's local traffic.
fn not_special(address: &str) -> Vec<String> {
    const LINK: &str = "may not be in the link-local range (169.254.0.0/16, fe80::/10)";
    match address.parse::<IpAddr>().map(|ip| ip.to_canonical()) {
        Ok(ip) if ip.is_unspecified() => vec![format!("may not be unspecified ({address})")],
        Ok(ip) if ip.is_loopback() => {
            vec!["may not be in the loopback range (127.0.0.0/8, ::1/128)".to_owned()]
        }
        Ok(IpAddr::V4(ip)) => unless(!ip.is_link_local(), LINK),
        Ok(IpAddr::V6(ip)) => unless(!ip.is_unicast_link_local(), LINK),
        Err(_) => Vec::new(),
    }
}

fn ingress(point: &Value, path: &Path, errors: &mut Vec<Cause>) {
    for (key, rule) in [("ip", Format(names::ip)), ("hostname", SUBDOMAIN)] {
        if point[key] != "" {
            rule.check(&point[key], &path.child(key), errors);
        }
    }
}

fn one_range_of_each_family(ranges: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let mut seen = BTreeSet::new();
    if !items(ranges, &[]).iter().all(|range| seen.insert(text(range, &[]).contains(':'))) {
        errors.push(invalid(path, ranges.clone(), "may specify no more than one CIDR for each IP family"));
    }
}

fn fields_of_other_types(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let mut refuse = |keys: [&str; 3], reason| {
        errors.extend(
            keys.iter().filter(|key| spec.get(key).is_some()).map(|key| forbidden(&path.child(key), reason)),
        );
    };
    let balances = spec["type"] == "LoadBalancer";
    if !balances {
        refuse(
            ["allocateLoadBalancerNodePorts", "loadBalancerClass", "loadBalancerSourceRanges"],
            "may only be used when `type` is 'LoadBalancer'",
        );
    }
    if spec["type"] == "ExternalName" {
        refuse(["clusterIPs", "ipFamilies", "ipFamilyPolicy"], "may not be set for ExternalName services");
    }
    if let Some(port) =
        spec.get("healthCheckNodePort").filter(|_| !balances || spec["externalTrafficPolicy"] != "Local")
    {
        let reason = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
        errors.push(invalid(&path.child("healthCheckNodePort"), port.clone(), reason));
    }
}

fn cluster_addresses(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    if spec.get("clusterIP").zip(spec["clusterIPs"].get(0)).is_some_and(|(one, first)| one != first) {
        errors.push(invalid(
            &path.child("clusterIPs"),
            spec["clusterIPs"].clone(),
            "first value must match `clusterIP`",
        ));
    }
}

fn family_of_endpoints(slice: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let family @ ("IPv4" | "IPv6") = text(slice, &["addressType"]) else { return };
    for (endpoint, path) in each(slice, "endpoints", path) {
        for address in items(endpoint, &["addresses"]).iter().filter_map(Value::as_str) {
            if address.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv4() != (family == "IPv4")) {
                errors.push(invalid(
                    &path.child("addresses"),
                    address,
                    &format!("must be an {family} address"),
                ));
            }
        }
    }
}
