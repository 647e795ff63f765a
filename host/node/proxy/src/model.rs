//! The fields of Services and EndpointSlices that the rules depend on.

pub use orlop_netfilter::Family;

use orlop_apimachinery::{ErrorChain, Object};
use orlop_types::nullable;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Namespace and name of a Service.
pub type ServiceKey = (Box<str>, Box<str>);

/// A Service with this label is handled by another proxy.
const PROXY_NAME_LABEL: &str = "service.kubernetes.io/service-proxy-name";
const HEADLESS_LABEL: &str = "service.kubernetes.io/headless";
pub(crate) const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";

/// The default session affinity timeout in seconds.
const DEFAULT_AFFINITY_SECONDS: u32 = 10_800;

/// Protocol of a port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Protocol {
    /// TCP, the default.
    #[default]
    Tcp,
    /// UDP
    Udp,
    /// SCTP
    Sctp,
}

impl Protocol {
    pub(crate) const fn number(self) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
            Self::Sctp => 132,
        }
    }

    /// Returns the name that iptables uses.
    #[must_use]
    pub const fn lower(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }
}

/// One port of a Service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServicePort {
    /// The port's name. It may be empty if the Service has only one port.
    pub name: String,
    /// Protocol of the port and of its endpoints.
    pub protocol: Protocol,
    /// The port of the cluster IP, of external IPs and of load balancers.
    pub port: u16,
    /// The node port, or 0.
    pub node_port: u16,
}

/// A Service that gets rules: not headless, not an ExternalName, and not handled by another proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Service {
    /// The cluster IPs of both families.
    pub cluster_ips: Vec<IpAddr>,
    /// The external IPs of both families.
    pub external_ips: Vec<IpAddr>,
    /// Ports of external IPs that get no rules on this node, because they belong to something else.
    pub withheld: BTreeSet<(IpAddr, Protocol, u16)>,
    /// The creation timestamp. If two Services have the same external IP and port, the older one wins.
    pub created: Box<str>,
    /// The addresses of load balancers that forward packets without changing the destination.
    pub load_balancer_ips: Vec<IpAddr>,
    /// The CIDRs of both families that may reach the load balancer's addresses. Empty allows all.
    pub source_ranges: Vec<String>,
    /// The session affinity timeout in seconds.
    pub affinity: Option<u32>,
    /// `internalTrafficPolicy: Local`
    pub internal_local: bool,
    /// `externalTrafficPolicy: Local`
    pub external_local: bool,
    /// The health check node port, which reports the number of local endpoints, or 0.
    pub health_check_port: u16,
    /// Whether the load balancer addresses come from an AddressPool, so that one node announces each.
    pub is_announced: bool,
    /// The ports in the order of the spec.
    pub ports: Vec<ServicePort>,
}

/// One endpoint of one port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// The endpoint's address.
    pub ip: IpAddr,
    /// The endpoint's port.
    pub port: u16,
    /// The endpoint accepts new connections.
    pub ready: bool,
    /// The endpoint is healthy, even if it is terminating.
    pub serving: bool,
    /// The endpoint's pod is being deleted.
    pub terminating: bool,
    /// The endpoint runs on this node.
    pub local: bool,
    /// The endpoint is known to run on another node.
    pub remote: bool,
    /// Whether a topology hint assigns it to this node. `None` if there is no node hint.
    pub for_node: Option<bool>,
    /// The zones that topology hints assign it to.
    pub zones: Vec<String>,
}

/// Endpoints of one slice by port name and protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Slice {
    /// The endpoints.
    pub ports: BTreeMap<(String, Protocol), Vec<Endpoint>>,
}

/// The TCP ports, by name, on which this node's own process is ready to serve each Service.
pub type OwnEndpoints = BTreeMap<ServiceKey, BTreeMap<String, u16>>;

impl Slice {
    /// Returns this node as the endpoint of those `ports` for which the `published` slices lack it.
    pub(crate) fn of_node<'a>(
        ip: IpAddr,
        ports: &BTreeMap<String, u16>,
        published: &(impl Iterator<Item = &'a Self> + Clone),
    ) -> Self {
        let mut slice = Self::default();
        for (name, &port) in ports {
            let key = (name.clone(), Protocol::Tcp);
            let mut known = published.clone().filter_map(|slice| slice.ports.get(&key)).flatten();
            if known.any(|endpoint| endpoint.local && endpoint.ready) {
                continue;
            }

            let endpoint = Endpoint {
                ip,
                port,
                ready: true,
                serving: true,
                terminating: false,
                local: true,
                remote: false,
                for_node: None,
                zones: Vec::new(),
            };
            slice.ports.insert(key, vec![endpoint]);
        }
        slice
    }

    /// Removes the endpoints at `ip` from each port that has another ready endpoint.
    pub(crate) fn avoid(&mut self, ip: IpAddr) {
        for endpoints in self.ports.values_mut() {
            if endpoints.iter().any(|endpoint| endpoint.ready && endpoint.ip != ip) {
                endpoints.retain(|endpoint| endpoint.ip != ip);
            }
        }
    }
}

// === API object shapes ===

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawService {
    spec: RawSpec,
    status: RawStatus,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawSpec {
    r#type: String,
    #[serde(rename = "clusterIP")]
    cluster_ip: String,
    #[serde(rename = "clusterIPs")]
    cluster_ips: Vec<String>,
    #[serde(rename = "externalIPs")]
    external_ips: Vec<String>,
    load_balancer_source_ranges: Vec<String>,
    session_affinity: String,
    session_affinity_config: RawAffinity,
    internal_traffic_policy: String,
    external_traffic_policy: String,
    health_check_node_port: u16,
    ports: Vec<RawPort>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawAffinity {
    #[serde(rename = "clientIP")]
    client_ip: RawClientIp,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawClientIp {
    timeout_seconds: Option<u32>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawPort {
    name: String,
    protocol: Protocol,
    port: u16,
    node_port: u16,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawStatus {
    load_balancer: RawLoadBalancer,
    conditions: Option<Vec<RawCondition>>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawCondition {
    r#type: String,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawLoadBalancer {
    #[serde(deserialize_with = "nullable")]
    ingress: Vec<RawIngress>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawIngress {
    ip: String,
    ip_mode: String,
}

/// Only the addresses of a Service, which stay reserved even if its other fields cannot be parsed.
#[derive(Deserialize, Default)]
#[serde(default)]
struct ServiceAddresses {
    spec: ClusterIps,
    status: RawStatus,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct ClusterIps {
    #[serde(rename = "clusterIP")]
    first: Option<String>,
    #[serde(rename = "clusterIPs", deserialize_with = "nullable")]
    all: Vec<String>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawSlice {
    address_type: String,
    endpoints: Option<Vec<RawEndpoint>>,
    ports: Option<Vec<RawSlicePort>>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawEndpoint {
    addresses: Vec<String>,
    conditions: RawConditions,
    node_name: String,
    hints: RawHints,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawConditions {
    ready: Option<bool>,
    serving: Option<bool>,
    terminating: Option<bool>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawHints {
    for_zones: Vec<RawHint>,
    for_nodes: Vec<RawHint>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawHint {
    name: String,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawSlicePort {
    name: Option<String>,
    protocol: Option<Protocol>,
    port: Option<u16>,
}

fn addresses<'a>(texts: impl IntoIterator<Item = &'a String>) -> Vec<IpAddr> {
    texts.into_iter().filter_map(|text| text.parse().ok()).collect()
}

/// Returns the source ranges of a Service's field, or else those of the annotation that preceded it.
fn source_ranges(service: &Object, field: &[String]) -> Vec<String> {
    if !field.is_empty() {
        return field.iter().map(|range| range.trim().to_owned()).collect();
    }

    let list =
        service.annotation("service.beta.kubernetes.io/load-balancer-source-ranges").unwrap_or_default();
    list.split(',').map(str::trim).filter(|range| !range.is_empty()).map(str::to_owned).collect()
}

/// Parses a Service. Returns `None` if it gets no rules.
#[must_use]
pub fn service(object: &Object) -> Option<Service> {
    if object.label(PROXY_NAME_LABEL).is_some() || object.label(HEADLESS_LABEL).is_some() {
        return None;
    }
    let raw: RawService = match object.parse() {
        Ok(raw) => raw,
        Err(error) => {
            tracing::warn!(namespace = object.namespace(), name = object.name(), error = %ErrorChain(&error), "cannot parse a Service");
            return None;
        }
    };
    let spec = raw.spec;
    if spec.r#type == "ExternalName" {
        return None;
    }
    let mut cluster_ips = addresses(&spec.cluster_ips);
    if cluster_ips.is_empty() {
        cluster_ips = addresses([&spec.cluster_ip]);
    }
    // The Service is headless, or its cluster IP is not allocated yet.
    if cluster_ips.is_empty() {
        return None;
    }
    let node_ports = matches!(spec.r#type.as_str(), "NodePort" | "LoadBalancer");
    let vips = raw.status.load_balancer.ingress.iter().filter(|i| i.ip_mode.is_empty() || i.ip_mode == "VIP");
    let ports = spec.ports.into_iter().map(|p| ServicePort {
        name: p.name,
        protocol: p.protocol,
        port: p.port,
        node_port: if node_ports { p.node_port } else { 0 },
    });
    Some(Service {
        cluster_ips,
        external_ips: addresses(&spec.external_ips),
        withheld: BTreeSet::new(),
        created: object.meta().creation_timestamp.clone(),
        load_balancer_ips: addresses(vips.map(|i| &i.ip)),
        source_ranges: source_ranges(object, &spec.load_balancer_source_ranges),
        affinity: (spec.session_affinity == "ClientIP").then(|| {
            spec.session_affinity_config.client_ip.timeout_seconds.unwrap_or(DEFAULT_AFFINITY_SECONDS)
        }),
        internal_local: spec.internal_traffic_policy == "Local",
        external_local: spec.external_traffic_policy == "Local",
        ports: ports.collect(),
        health_check_port: spec.health_check_node_port,
        is_announced: raw.status.conditions.iter().flatten().any(|c| c.r#type == "orlop.dev/AddressAssigned"),
    })
}

/// Returns the addresses that the cluster has assigned to a Service, even if this proxy has no rules for them.
pub(crate) fn assigned_addresses(object: &Object) -> Vec<IpAddr> {
    let ServiceAddresses { spec, status } = object.parse().unwrap_or_else(|error| {
        tracing::warn!(namespace = object.namespace(), name = object.name(), %error, "cannot parse the addresses of a Service");
        ServiceAddresses::default()
    });

    let balancer_ips = status.load_balancer.ingress.iter().map(|ingress| &ingress.ip);
    addresses(spec.all.iter().chain(&spec.first).chain(balancer_ips))
}

/// Returns the Service that a slice belongs to, or `None` if there is none or it gets no rules.
#[must_use]
pub fn service_of(slice: &Object) -> Option<ServiceKey> {
    if slice.label(HEADLESS_LABEL).is_some() || slice.label(PROXY_NAME_LABEL).is_some() {
        return None;
    }
    Some((slice.namespace().into(), slice.label(SERVICE_NAME_LABEL)?.into()))
}

/// Parses an EndpointSlice from the perspective of `node`.
#[must_use]
pub fn slice(object: &Object, node: &str) -> Slice {
    let raw: RawSlice = match object.parse() {
        Ok(raw) => raw,
        Err(error) => {
            tracing::warn!(namespace = object.namespace(), name = object.name(), error = %ErrorChain(&error), "cannot parse an EndpointSlice");
            return Slice::default();
        }
    };
    let mut out = Slice::default();
    if raw.address_type == "FQDN" {
        return out;
    }
    let endpoints = raw.endpoints.unwrap_or_default();
    for port in raw.ports.unwrap_or_default() {
        // A port that is not set means all ports, which no rule can express.
        let Some(number) = port.port.filter(|p| *p != 0) else { continue };
        let key = (port.name.unwrap_or_default(), port.protocol.unwrap_or_default());
        let list = out.ports.entry(key).or_default();
        for endpoint in &endpoints {
            // The addresses of one endpoint are interchangeable; upstream uses the first.
            let Some(ip) = endpoint.addresses.first().and_then(|a| a.parse().ok()) else { continue };
            let ready = endpoint.conditions.ready.unwrap_or(true);
            list.push(Endpoint {
                ip,
                port: number,
                ready,
                serving: endpoint.conditions.serving.unwrap_or(ready),
                terminating: endpoint.conditions.terminating.unwrap_or(false),
                local: !node.is_empty() && endpoint.node_name == node,
                remote: !endpoint.node_name.is_empty() && endpoint.node_name != node,
                for_node: endpoint.hints.for_nodes.iter().map(|hint| hint.name == node).max(),
                zones: endpoint.hints.for_zones.iter().map(|z| z.name.clone()).collect(),
            });
        }
    }
    out
}
