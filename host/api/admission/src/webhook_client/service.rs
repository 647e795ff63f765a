//! Where the endpoints of a Service are: the ready ones, at their own addresses, since a master may have no way to cluster
//! addresses.
//!
//! Whoever may write EndpointSlices of a namespace says where its webhooks are. So the rules of the API for endpoints hold
//! here, whatever is stored: no way leads to this machine itself or to what only its own link reaches.

use orlop_apimachinery::Selector;
use orlop_cacher::cache::{Filter, Scope, WatchCache};
use orlop_cacher::selectors::FieldFilter;
use orlop_registry::{at, find};
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};

const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// The ready endpoints behind a port of a Service.
///
/// # Errors
/// Why there is none, in upstream's words.
pub fn endpoints(
    cache: &WatchCache,
    namespace: &str,
    name: &str,
    port: i64,
) -> Result<Vec<SocketAddr>, String> {
    let cacher = |group, resource| find(group, "v1", resource).and_then(|row| cache.cacher(row));
    let service = cacher("", "services").and_then(|services| services.get(&format!("{namespace}/{name}")));
    let service = service.ok_or_else(|| format!("service {name:?} not found"))?;
    let labels = Selector::from_map(&json!({SERVICE_NAME: name}));
    let filter = Filter { scope: Scope::Namespace(namespace.into()), labels, fields: FieldFilter::default() };
    let slices =
        cacher("discovery.k8s.io", "endpointslices").map(|slices| slices.list(&filter, "", 0).entries);
    let slices: Vec<Value> = slices.iter().flatten().map(|entry| entry.object().to_value()).collect();
    choose(&service.object().to_value(), &slices, name, port)
}

fn items<'v>(value: &'v Value, path: &[&str]) -> impl Iterator<Item = &'v Value> + use<'v> {
    at(value, path).and_then(Value::as_array).into_iter().flatten()
}

fn text<'v>(value: &'v Value, path: &[&str]) -> &'v str {
    at(value, path).and_then(Value::as_str).unwrap_or_default()
}

fn choose(service: &Value, slices: &[Value], name: &str, port: i64) -> Result<Vec<SocketAddr>, String> {
    let found =
        items(service, &["spec", "ports"]).find(|p| p.get("port").and_then(Value::as_i64) == Some(port));
    let kind = text(service, &["spec", "type"]);
    if kind == "ExternalName" {
        return Err(format!("unsupported service type {kind:?}"));
    }
    let wanted = found.ok_or_else(|| format!("no service port {port} found for service {name:?}"))?;
    let wanted = text(wanted, &["name"]);
    let mut places = Vec::new();
    for slice in slices.iter().filter(|slice| text(slice, &["addressType"]) != "FQDN") {
        let port = items(slice, &["ports"]).find(|port| text(port, &["name"]) == wanted);
        let port = port.and_then(|port| port.get("port")).and_then(Value::as_u64);
        let Some(port) = port.and_then(|port| u16::try_from(port).ok()).filter(|port| *port != 0) else {
            continue;
        };
        let is_ready =
            |endpoint: &&Value| at(endpoint, &["conditions", "ready"]) != Some(&Value::Bool(false));
        for endpoint in items(slice, &["endpoints"]).filter(is_ready) {
            // Further addresses of an endpoint mean the same one.
            let address = items(endpoint, &["addresses"]).next().and_then(Value::as_str);
            let address = address.and_then(|address| address.parse().ok()).filter(may_be_endpoint);
            places.extend(address.map(|ip| SocketAddr::new(ip, port)));
        }
    }
    if places.is_empty() {
        return Err(format!("no endpoints available for service {name:?}"));
    }
    Ok(places)
}

/// Source: `ValidateEndpointIP`.
fn may_be_endpoint(ip: &IpAddr) -> bool {
    let is_local = match ip.to_canonical() {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    let ip = ip.to_canonical();
    !(is_local || ip.is_unspecified() || ip.is_loopback() || ip.is_multicast())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slice(port: &str, addresses: &[(&str, Option<bool>)]) -> Value {
        let endpoint = |(address, ready): &(&str, Option<bool>)| json!({"addresses": [address], "conditions": {"ready": ready}});
        let endpoints: Vec<Value> = addresses.iter().map(endpoint).collect();
        json!({"addressType": "IPv4", "endpoints": endpoints, "ports": [{"name": port, "port": 8443}]})
    }

    fn found(kind: &str, slices: &[Value], port: i64) -> Result<Vec<String>, String> {
        let service = json!({"spec": {"type": kind, "ports": [{"port": 80}, {"name": "hook", "port": 443}]}});
        Ok(choose(&service, slices, "s", port)?.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn ready_endpoints_of_the_port_are_found() {
        let slices = [
            slice("hook", &[("10.0.0.1", Some(true)), ("10.0.0.2", None), ("10.0.0.3", Some(false))]),
            slice("", &[("10.0.0.4", Some(true))]),
        ];
        assert_eq!(found("ClusterIP", &slices, 443).unwrap(), ["10.0.0.1:8443", "10.0.0.2:8443"]);
        assert_eq!(found("ClusterIP", &slices, 80).unwrap(), ["10.0.0.4:8443"]);
        assert_eq!(found("ClusterIP", &slices, 1).unwrap_err(), "no service port 1 found for service \"s\"");
        assert_eq!(
            found("ExternalName", &slices, 443).unwrap_err(),
            "unsupported service type \"ExternalName\""
        );
        assert_eq!(found("NodePort", &[], 443).unwrap_err(), "no endpoints available for service \"s\"");
    }

    #[test]
    fn what_the_api_allows_no_endpoint_is_none() {
        for address in
            ["127.0.0.1", "0.0.0.0", "169.254.1.1", "224.0.0.1", "::1", "::", "fe80::1", "::ffff:127.0.0.1"]
        {
            assert!(!may_be_endpoint(&address.parse().unwrap()), "{address}");
        }
        for address in ["10.0.0.1", "192.0.2.1", "fd00::1"] {
            assert!(may_be_endpoint(&address.parse().unwrap()), "{address}");
        }
    }
}
