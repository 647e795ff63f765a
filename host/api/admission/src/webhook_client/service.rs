//! Resolves a Service to the addresses of its ready endpoints, because a master may have no route to cluster IPs.
//!
//! Anyone who can write a namespace's EndpointSlices controls the addresses of its webhooks. The API's rules for
//! endpoint addresses are therefore enforced here too, regardless of what is stored: loopback and link-local addresses
//! are never used.

use super::EndpointsError;
use orlop_apimachinery::Selector;
use orlop_apimachinery::json::path::{at, items, text};
use orlop_cacher::cache::{Filter, Scope, WatchCache};
use orlop_cacher::selectors::FieldFilter;
use orlop_registry::find;
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};

const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// Returns the ready endpoints of a Service port.
///
/// # Errors
/// The Service or the port does not exist, the Service is of type `ExternalName`, or no endpoint is ready.
pub fn endpoints(
    cache: &WatchCache,
    namespace: &str,
    name: &str,
    port: i64,
) -> Result<Vec<SocketAddr>, EndpointsError> {
    let cacher = |group, resource| find(group, "v1", resource).and_then(|row| cache.cacher(row));
    let service = cacher("", "services").and_then(|services| services.get(&format!("{namespace}/{name}")));
    let service = service.ok_or_else(|| EndpointsError::NotFound { name: name.to_owned() })?;
    let labels = Selector::from_map(&json!({SERVICE_NAME: name}));
    let filter = Filter { scope: Scope::Namespace(namespace.into()), labels, fields: FieldFilter::default() };
    let slices =
        cacher("discovery.k8s.io", "endpointslices").map(|slices| slices.list(&filter, "", 0).entries);
    let slices: Vec<Value> = slices.iter().flatten().map(|entry| entry.object().to_value()).collect();
    choose(&service.object().to_value(), &slices, name, port)
}

fn choose(
    service: &Value,
    slices: &[Value],
    name: &str,
    port: i64,
) -> Result<Vec<SocketAddr>, EndpointsError> {
    let found =
        items(service, &["spec", "ports"]).find(|p| p.get("port").and_then(Value::as_i64) == Some(port));
    let kind = text(service, &["spec", "type"]);
    if kind == "ExternalName" {
        return Err(EndpointsError::ExternalName);
    }
    let wanted = found.ok_or_else(|| EndpointsError::NoPort { name: name.to_owned(), port })?;
    let wanted = text(wanted, &["name"]);
    let mut addresses = Vec::new();
    for slice in slices.iter().filter(|slice| text(slice, &["addressType"]) != "FQDN") {
        let port = items(slice, &["ports"]).find(|port| text(port, &["name"]) == wanted);
        let port = port.and_then(|port| port.get("port")).and_then(Value::as_u64);
        let Some(port) = port.and_then(|port| u16::try_from(port).ok()).filter(|port| *port != 0) else {
            continue;
        };
        let is_ready =
            |endpoint: &&Value| at(endpoint, &["conditions", "ready"]) != Some(&Value::Bool(false));
        for endpoint in items(slice, &["endpoints"]).filter(is_ready) {
            // Additional addresses of an endpoint refer to the same backend.
            let address = items(endpoint, &["addresses"]).next().and_then(Value::as_str);
            let address = address.and_then(|address| address.parse().ok());
            addresses.extend(address.map(|ip| SocketAddr::new(ip, port)));
        }
    }

    let is_simulated = addresses.iter().any(|address| is_simulated_address(address.ip()));
    addresses.retain(|address| may_be_endpoint(&address.ip()));
    match addresses[..] {
        [] if is_simulated => Err(EndpointsError::Simulated { name: name.to_owned() }),
        [] => Err(EndpointsError::NoEndpoints { name: name.to_owned() }),
        _ => Ok(addresses),
    }
}

/// Whether this is the address of a simulated node or pod. 239.0.0.0/8 is multicast, so nothing real has such an address,
/// and TCP cannot connect to one.
#[must_use]
pub const fn is_simulated_address(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if ip.octets()[0] == 239)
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

    fn found(kind: &str, slices: &[Value], port: i64) -> Result<Vec<String>, EndpointsError> {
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
        assert_eq!(
            found("ClusterIP", &slices, 1).unwrap_err().to_string(),
            "no service port 1 found for service \"s\""
        );
        assert_eq!(
            found("ExternalName", &slices, 443).unwrap_err().to_string(),
            "unsupported service type \"ExternalName\""
        );
        assert_eq!(
            found("NodePort", &[], 443).unwrap_err().to_string(),
            "no endpoints available for service \"s\""
        );
    }

    #[test]
    fn addresses_that_the_api_forbids_are_not_endpoints() {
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
