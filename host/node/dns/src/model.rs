//! The fields of Services and EndpointSlices that DNS records are built from.

use crate::names;
use hickory_proto::rr::Name;
use orlop_apimachinery::{ErrorChain, Object};
use orlop_types::prelude::*;
use orlop_types::resources::{ENDPOINT_SLICES, SERVICES};
use orlop_types::{DecodeError, kind};
use serde::Deserialize;
use std::net::IpAddr;

const HEADLESS_LABEL: &str = "service.kubernetes.io/headless";
const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";
/// The control plane sets this label on the Service that the built-in DNS serves.
const OWN_LABEL: &str = "dns.orlop.dev/answered-by";

/// A named port, for SRV records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Port {
    /// Empty if the Service's only port has no name.
    pub(crate) name: Box<str>,
    /// `tcp`, `udp` or `sctp`.
    pub(crate) protocol: Box<str>,
    pub(crate) number: u16,
}

/// A Service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Service {
    /// A Service with cluster IPs.
    Addressed {
        addresses: Box<[IpAddr]>,
        ports: Box<[Port]>,
        /// Whether this is the Service of the built-in DNS.
        is_dns: bool,
    },
    /// A headless Service, whose name resolves to its endpoints.
    Headless,
    /// An ExternalName Service, which is a CNAME.
    External(Name),
}

impl Service {
    pub(crate) fn addresses(&self) -> &[IpAddr] {
        match self {
            Self::Addressed { addresses, .. } => addresses,
            _ => &[],
        }
    }
}

/// An endpoint that is ready.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Endpoint {
    /// The pod's hostname in this Service, if any. It is the first field because endpoints are sorted and searched by
    /// it.
    pub(crate) hostname: Option<Box<str>>,
    pub(crate) address: IpAddr,
}

impl Endpoint {
    /// Returns the endpoint's DNS label within the Service.
    pub(crate) fn label(&self) -> String {
        match &self.hostname {
            Some(name) => name.to_string(),
            None => dashed(self.address),
        }
    }
}

/// Formats an address as a label: `10-244-0-7`, `fd00--7`.
pub(crate) fn dashed(address: IpAddr) -> String {
    address.to_string().replace(['.', ':'], "-")
}

/// Parses a label that encodes an address.
pub(crate) fn undashed(label: &str) -> Option<IpAddr> {
    let v4 = || label.replace('-', ".").parse().ok().map(IpAddr::V4);
    v4().or_else(|| label.replace('-', ":").parse().ok().map(IpAddr::V6))
}

/// The ready endpoints of one EndpointSlice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Slice {
    /// Sorted and without duplicates.
    pub(crate) endpoints: Box<[Endpoint]>,
    pub(crate) ports: Box<[Port]>,
    /// Whether endpoints without a hostname also have PTR records.
    pub(crate) headless: bool,
}

impl Slice {
    /// Returns the endpoints that have PTR records. The other endpoints of Services that are not headless have no
    /// useful name.
    pub(crate) fn named(&self) -> impl Iterator<Item = &Endpoint> {
        self.endpoints.iter().filter(|endpoint| self.headless || endpoint.hostname.is_some())
    }
}

// === API object shapes ===

/// The fields of a Service that its records depend on.
#[derive(Deserialize, Default)]
#[serde(default)]
struct RawService {
    spec: RawSpec,
}

kind!(RawService, SERVICES);

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawSpec {
    r#type: String,
    #[serde(rename = "clusterIP")]
    cluster_ip: String,
    #[serde(rename = "clusterIPs")]
    cluster_ips: Vec<String>,
    external_name: String,
    selector: Option<serde_json::Map<String, serde_json::Value>>,
    ports: Vec<RawPort>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawPort {
    name: Option<String>,
    protocol: Option<String>,
    port: Option<u16>,
}

kind!(RawSlice, ENDPOINT_SLICES);

/// The fields of an EndpointSlice that its records depend on.
#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawSlice {
    address_type: String,
    endpoints: Option<Vec<RawEndpoint>>,
    ports: Option<Vec<RawPort>>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawEndpoint {
    addresses: Vec<String>,
    conditions: RawConditions,
    hostname: Option<String>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawConditions {
    ready: Option<bool>,
}

fn ports(raw: Vec<RawPort>) -> Box<[Port]> {
    let port = |raw: RawPort| {
        let protocol = raw.protocol.unwrap_or_else(|| "tcp".to_owned()).to_ascii_lowercase();
        Some(Port {
            name: raw.name.unwrap_or_default().into(),
            protocol: protocol.into(),
            // A slice's port may be unset, which means all ports.
            number: raw.port.filter(|port| *port != 0)?,
        })
    };
    raw.into_iter().filter_map(port).collect()
}

fn unreadable(object: &Object, error: &DecodeError) {
    tracing::warn!(namespace = object.namespace(), name = object.name(), error = %ErrorChain(error), "cannot parse an object; it gets no DNS records");
}

/// Parses a Service. Returns `None` if it has no records yet.
pub(crate) fn service(object: &Object) -> Option<Service> {
    let spec = match RawService::decode(object) {
        Ok(raw) => raw.spec,
        Err(error) => {
            unreadable(object, &error);
            return None;
        }
    };
    if spec.r#type == "ExternalName" {
        // A CNAME must point to a name, not to an IP address.
        let is_address = spec.external_name.parse::<IpAddr>().is_ok();
        return names::parse(&spec.external_name).filter(|_| !is_address).map(Service::External);
    }
    if spec.cluster_ip == "None" {
        return Some(Service::Headless);
    }
    let mut addresses: Box<[IpAddr]> = spec.cluster_ips.iter().filter_map(|ip| ip.parse().ok()).collect();
    if addresses.is_empty() {
        addresses = spec.cluster_ip.parse().into_iter().collect();
    }
    let is_dns =
        object.label(OWN_LABEL).is_some() && spec.selector.is_none_or(|selector| selector.is_empty());
    (!addresses.is_empty()).then(|| Service::Addressed { addresses, ports: ports(spec.ports), is_dns })
}

/// Returns the name of the Service that a slice belongs to.
pub(crate) fn service_of(slice: &Object) -> Option<&str> {
    slice.label(SERVICE_NAME_LABEL)
}

/// Parses an EndpointSlice, omitting endpoints that are not ready.
pub(crate) fn slice(object: &Object) -> Slice {
    let raw = match RawSlice::decode(object) {
        Ok(raw) => raw,
        Err(error) => {
            unreadable(object, &error);
            return Slice::default();
        }
    };
    if raw.address_type == "FQDN" {
        return Slice::default();
    }
    let ready = raw.endpoints.into_iter().flatten().filter(|e| e.conditions.ready.unwrap_or(true));
    let mut endpoints: Vec<Endpoint> = ready
        .flat_map(|endpoint| {
            let hostname = endpoint.hostname.filter(|name| !name.is_empty());
            let addresses = endpoint.addresses.into_iter().filter_map(|address| address.parse().ok());
            addresses.map(move |address| Endpoint { hostname: hostname.as_deref().map(Into::into), address })
        })
        .collect();
    endpoints.sort();
    endpoints.dedup();
    Slice {
        endpoints: endpoints.into(),
        ports: ports(raw.ports.unwrap_or_default()),
        headless: object.label(HEADLESS_LABEL).is_some(),
    }
}
