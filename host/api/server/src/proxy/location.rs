//! Finds the HTTP server of a pod, Service or node.
//!
//! A name has the form `name`, `name:port` or `scheme:name:port`. A port is a number or a name.

use super::{Backend, Proxy};
use crate::{node_proxy, simulated};
use orlop_admission::target::Target;
use orlop_apimachinery::json::key::text;
use orlop_apimachinery::json::path::items;
use orlop_apimachinery::{Reason, Status};
use orlop_cacher::status;
use orlop_pki::trust_anyone;
use orlop_registry::find as row;
use serde_json::Value;
use std::net::IpAddr;

/// A name with its optional scheme and port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Name<'a> {
    tls: bool,
    name: &'a str,
    port: &'a str,
}

impl<'a> Name<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let parts: Vec<&str> = text.split(':').collect();
        let (scheme, name, port) = match parts.as_slice() {
            [name] => ("", *name, ""),
            [name, port] => ("", *name, *port),
            [scheme, name, port] => (*scheme, *name, *port),
            _ => return None,
        };
        (!name.is_empty() && matches!(scheme, "" | "http" | "https")).then_some(Self {
            tls: scheme == "https",
            name,
            port,
        })
    }

    /// Pods have self-signed certificates, and upstream does not verify them.
    fn backend(&self, ip: IpAddr, port: u16) -> Result<Backend, Status> {
        let tls = self.tls.then(trust_anyone).transpose().map_err(|e| Status::internal(e.to_string()))?;
        Ok(Backend { ip, port, tls, name: None, node: None, tunnel: None })
    }
}

/// Finds the server of an object.
pub(super) async fn find(proxy: &Proxy, target: &Target<'_>) -> Result<Backend, Status> {
    let name = Name::parse(target.name).ok_or_else(|| {
        Status::bad_request(format!("invalid {} request {:?}", target.row.singular, target.name))
    })?;
    let target = Target { name: name.name, subresource: None, ..*target };
    match &*target.row.gvr.resource {
        "pods" => pod(&name, &proxy.reader.get(&target, None).await?.to_value()),
        "services" => service(proxy, &target, &name).await,
        "nodes" => node(proxy, &name, &proxy.reader.get(&target, Some(0)).await?.to_value()),
        _ => Err(status::no_such_path()),
    }
}

/// Rejects addresses that would give access to this server's own host or link.
fn allowed(ip: IpAddr) -> Result<IpAddr, Status> {
    if simulated::is_address(ip) {
        return Err(simulated::refusal(&format!("the pod at {ip}")));
    }

    let local = match ip {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
        IpAddr::V6(ip) => {
            ip.is_unicast_link_local() || ip.to_ipv4_mapped().is_some_and(|ip| allowed(ip.into()).is_err())
        }
    };
    if ip.is_loopback() || ip.is_unspecified() || ip.is_multicast() || local {
        return Err(Status::bad_request("address not allowed"));
    }
    Ok(ip)
}

fn port(value: &Value, key: &str) -> Option<u16> {
    value.get(key).and_then(Value::as_u64).and_then(|p| u16::try_from(p).ok()).filter(|p| *p != 0)
}

/// The default port is the first one that a container declares, or else the scheme's.
fn pod(name: &Name<'_>, pod: &Value) -> Result<Backend, Status> {
    let mut ports = items(pod, &["spec", "containers"]).flat_map(|c| items(c, &["ports"]));
    let port = match name.port {
        "" => ports.find_map(|p| port(p, "containerPort")).or(Some(if name.tls { 443 } else { 80 })),
        asked => asked
            .parse::<u16>()
            .ok()
            .filter(|p| *p != 0)
            .or_else(|| ports.find(|p| text(p, "name") == asked).and_then(|p| port(p, "containerPort"))),
    };
    let port =
        port.ok_or_else(|| Status::bad_request(format!("pod {:?} has no port {:?}", name.name, name.port)))?;
    let ip = items(pod, &["status", "podIPs"]).next().map(|p| text(p, "ip"));
    let ip = ip
        .and_then(|ip| ip.parse::<IpAddr>().ok())
        .ok_or_else(|| Status::bad_request("address not allowed"))?;
    name.backend(allowed(ip)?, port)
}

/// Picks a ready endpoint that belongs to a pod, because a manually written address could point anywhere.
async fn service(proxy: &Proxy, target: &Target<'_>, name: &Name<'_>) -> Result<Backend, Status> {
    let unavailable = |why: String| Status::failure(Reason::ServiceUnavailable, why);
    let mut wanted = name.port.to_owned();
    if let Ok(number) = name.port.parse::<u64>() {
        let service = proxy.reader.get(target, None).await?.to_value();
        let found = items(&service, &["spec", "ports"])
            .find(|p| p.get("port").and_then(Value::as_u64) == Some(number))
            .ok_or_else(|| {
                unavailable(format!("no service port {number} found for service {:?}", name.name))
            })?;
        wanted = text(found, "name").to_owned();
    }
    let endpoints = row("", "v1", "endpoints").ok_or_else(status::no_such_path)?;
    let endpoints = proxy.reader.get(&Target { row: endpoints, ..*target }, None).await?.to_value();
    let pods = row("", "v1", "pods").ok_or_else(status::no_such_path)?;
    let pods = proxy.cache.require(pods)?;
    let of_pod = |address: &Value| {
        let reference = address.get("targetRef")?;
        let own = text(reference, "namespace") == target.namespace && text(reference, "kind") == "Pod";
        let pod = pods.get(&format!("{}/{}", target.namespace, text(reference, "name"))).filter(|_| own)?;
        let ip = text(address, "ip");
        let pod = pod.object().to_value();
        items(&pod, &["status", "podIPs"])
            .any(|p| text(p, "ip") == ip)
            .then(|| ip.parse::<IpAddr>().ok())
            .flatten()
    };
    let places: Vec<(&Value, u16)> = items(&endpoints, &["subsets"])
        .filter_map(|subset| {
            let port = items(subset, &["ports"]).find(|p| text(p, "name") == wanted)?;
            Some((subset, self::port(port, "port")?))
        })
        .flat_map(|(subset, port)| items(subset, &["addresses"]).map(move |address| (address, port)))
        .collect();
    // Start at a random endpoint and take the first that is verified to be a pod.
    let first = if places.is_empty() { 0 } else { rand::random_range(0..places.len()) };
    let (head, tail) = places.split_at(first);
    let found = tail.iter().chain(head).find_map(|(address, port)| Some((of_pod(address)?, *port)));
    let (ip, port) =
        found.ok_or_else(|| unavailable(format!("no endpoints available for service {:?}", target.name)))?;
    name.backend(allowed(ip)?, port)
}

/// Returns the node's agent, unless the name specifies another port.
fn node(proxy: &Proxy, name: &Name<'_>, node: &Value) -> Result<Backend, Status> {
    if simulated::is_node(node) {
        return Err(simulated::refusal(&format!("node {}", name.name)));
    }

    let agent = node_proxy::agent(proxy.nodes.as_deref(), &proxy.tunnels, name.name, node)?;
    if name.port.is_empty() || name.port == agent.port.to_string() {
        return Ok(agent);
    }
    let port = name.port.parse::<u16>().ok().filter(|p| *p != 0);
    let port = port.ok_or_else(|| Status::bad_request(format!("invalid port {:?}", name.port)))?;
    Ok(Backend { tunnel: agent.tunnel, ..name.backend(allowed(agent.ip)?, port)? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_specify_scheme_and_port() {
        let name = |tls, name, port| Some(Name { tls, name, port });
        assert_eq!(Name::parse("web"), name(false, "web", ""));
        assert_eq!(Name::parse("web:http"), name(false, "web", "http"));
        assert_eq!(Name::parse("https:web:"), name(true, "web", ""));
        assert_eq!(Name::parse("http:web:80"), name(false, "web", "80"));
        for bad in ["", ":80", "ftp:web:21", "a:b:c:d"] {
            assert_eq!(Name::parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn ports_of_a_pod_have_numbers_and_names() {
        let containers = json!([{"name": "a"}, {"ports": [{"name": "web", "containerPort": 8080}, {"name": "admin", "containerPort": 9090}]}]);
        let of = |text: &str, ip: &str| {
            let value = json!({"spec": {"containers": containers}, "status": {"podIPs": [{"ip": ip}]}});
            pod(&Name::parse(text).unwrap(), &value).map(|b| (b.to_string(), b.tls.is_some()))
        };
        assert_eq!(of("p", "10.0.0.1").unwrap(), ("10.0.0.1:8080".to_owned(), false));
        assert_eq!(of("https:p:admin", "fd00::1").unwrap(), ("[fd00::1]:9090".to_owned(), true));
        assert_eq!(of("p:81", "10.0.0.1").unwrap().0, "10.0.0.1:81");
        assert_eq!(of("p:nix", "10.0.0.1").unwrap_err().code, 400);
        for ip in
            ["127.0.0.1", "169.254.169.254", "0.0.0.0", "224.0.0.1", "::1", "::ffff:127.0.0.1", "fe80::1", ""]
        {
            assert_eq!(of("p", ip).unwrap_err().message, "address not allowed", "{ip}");
        }
        let bare = json!({"spec": {"containers": [{}]}, "status": {"podIPs": [{"ip": "10.0.0.1"}]}});
        assert_eq!(pod(&Name::parse("p").unwrap(), &bare).unwrap().port, 80);
        assert_eq!(pod(&Name::parse("https:p:").unwrap(), &bare).unwrap().port, 443);
    }
}
