//! The cluster's zone: computes the records of a name.
//!
//! This module uses no clock and no network. It follows CoreDNS's `kubernetes` plugin with `pods insecure`, and the
//! Kubernetes DNS specification. One difference: a namespace without Services has no name, because nodes do not watch
//! namespaces.
//!
//! Source: `kubernetes/dns/docs/specification.md`.

use crate::model::{Endpoint, Port, Service, undashed};
use crate::names::{child, labels_below};
use crate::records::{Entry, Records};
use hickory_proto::rr::rdata::{NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use ipnet::Ipv4Net;
use std::net::{IpAddr, Ipv4Addr};

/// The TTL of cluster records in seconds, as in CoreDNS.
pub(crate) const TTL: u32 = 5;
/// Version of the specification.
const SCHEMA_VERSION: &str = "1.1.0";

/// The static configuration of the zone.
#[derive(Debug)]
pub(crate) struct Zone {
    /// `cluster.local`, lowercase.
    pub(crate) domain: Name,
    /// The address of the zone's name server.
    pub(crate) server: Ipv4Addr,
    /// The Service and pod CIDRs, for whose reverse lookups this server is authoritative.
    pub(crate) networks: Vec<Ipv4Net>,
}

/// The result of a lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// The answer records and the additional records.
    Records(Vec<Record>, Vec<Record>),
    /// The name is a CNAME for another name.
    Alias(Name),
    /// The name has no records of the requested type (NODATA).
    NoData,
    /// The name does not exist (NXDOMAIN).
    NoName,
}

/// Builds the records for one question.
struct Answer<'a> {
    /// The name in the letter case of the query.
    name: &'a Name,
    kind: RecordType,
}

fn record(name: &Name, data: RData) -> Record {
    Record::from_rdata(name.clone(), TTL, data)
}

fn address(name: &Name, address: IpAddr) -> Record {
    record(name, address.into())
}

impl Answer<'_> {
    fn one(&self, data: RData) -> Found {
        if self.kind != data.record_type() {
            return Found::NoData;
        }
        Found::Records(vec![record(self.name, data)], Vec::new())
    }

    /// Returns the address records of the requested family.
    fn addresses(&self, all: &[IpAddr]) -> Found {
        let records =
            all.iter().map(|ip| address(self.name, *ip)).filter(|record| record.record_type() == self.kind);
        match records.collect::<Vec<_>>() {
            none if none.is_empty() => Found::NoData,
            records => Found::Records(records, Vec::new()),
        }
    }

    /// Like [`Answer::addresses`], for a name that exists only while it has an address.
    fn hosts(&self, all: &[IpAddr]) -> Found {
        if all.is_empty() { Found::NoName } else { self.addresses(all) }
    }
}

/// Returns SRV records of equal weight for the targets, with their addresses as additional records.
fn ports(name: &Name, targets: Vec<(Name, Vec<IpAddr>, u16)>) -> Found {
    let weight = u16::try_from(100 / targets.len().max(1)).unwrap_or(1).max(1);
    let (mut records, mut addresses) = (Vec::new(), Vec::new());
    for (host, ips, port) in targets {
        records.push(record(name, RData::SRV(SRV::new(0, weight, port, host.clone()))));
        for known in ips.into_iter().map(|ip| address(&host, ip)) {
            if addresses.last() != Some(&known) {
                addresses.push(known);
            }
        }
    }
    if records.is_empty() { Found::NoName } else { Found::Records(records, addresses) }
}

impl Zone {
    /// Looks up `name`. Returns `None` if it is outside the cluster's zones.
    pub(crate) fn find(&self, records: &Records, name: &Name, kind: RecordType) -> Option<Found> {
        let lower = name.to_lowercase();
        let answer = Answer { name, kind };
        let Some(mut labels) = labels_below(&lower, &self.domain) else {
            let address = reversed(name)?;
            return self.names_of(records, address, &answer);
        };
        labels.reverse();
        Some(match *labels.as_slice() {
            [] => match kind {
                RecordType::SOA => answer.one(self.authority(&self.domain).data),
                RecordType::NS => Found::Records(
                    vec![record(name, RData::NS(NS(self.server_name())))],
                    vec![address(&self.server_name(), self.server.into())],
                ),
                _ => Found::NoData,
            },
            ["dns-version"] => answer.one(RData::TXT(TXT::try_from(SCHEMA_VERSION.to_owned()).ok()?)),
            ["dns", "ns"] => answer.addresses(&[self.server.into()]),
            ["dns" | "svc" | "pod"] | ["pod", _] => Found::NoData,
            ["svc", namespace] if records.has_namespace(namespace) => Found::NoData,
            ["svc", namespace, service, ref rest @ ..] => match records.service(namespace, service) {
                Some(entry) => self.of_service(entry, [service, namespace, "svc"], rest, &answer),
                None => Found::NoName,
            },
            ["pod", _, label] => match undashed(label) {
                Some(address) => answer.addresses(&[address]),
                None => Found::NoName,
            },
            _ => Found::NoName,
        })
    }

    fn server_name(&self) -> Name {
        child(&self.domain, ["ns", "dns"]).unwrap_or_else(|| self.domain.clone())
    }

    /// `rest` are the labels before the Service's name, in reverse order.
    fn of_service(&self, entry: &Entry, path: [&str; 3], rest: &[&str], answer: &Answer<'_>) -> Found {
        let Some(service) = &entry.service else { return Found::NoName };
        if let Service::External(target) = service {
            return if rest.is_empty() { Found::Alias(target.clone()) } else { Found::NoName };
        }
        match *rest {
            [] => {
                if answer.kind == RecordType::SRV
                    && let found @ Found::Records(..) = self.of_ports(entry, service, path, answer, |_| true)
                {
                    return found;
                }
                match service {
                    Service::Addressed { addresses, .. } => answer.addresses(addresses),
                    _ => answer.hosts(&entry.addresses()),
                }
            }
            [protocol] if protocol.starts_with('_') => {
                let wanted = |port: &Port| protocol.get(1..) == Some(&*port.protocol);
                if entry.has_port(wanted) { Found::NoData } else { Found::NoName }
            }
            [label] => {
                let mut addresses = entry.named(Some(label), None);
                if addresses.is_empty()
                    && let Some(address) = undashed(label)
                {
                    addresses = entry.named(None, Some(address));
                }
                answer.hosts(&addresses)
            }
            [protocol, port] if protocol.starts_with('_') && port.starts_with('_') && port.len() > 1 => {
                let wanted = |known: &Port| {
                    protocol.get(1..) == Some(&*known.protocol) && port.get(1..) == Some(&*known.name)
                };
                match self.of_ports(entry, service, path, answer, wanted) {
                    Found::Records(..) if answer.kind != RecordType::SRV => Found::NoData,
                    found => found,
                }
            }
            _ => Found::NoName,
        }
    }

    fn of_ports(
        &self,
        entry: &Entry,
        service: &Service,
        path: [&str; 3],
        answer: &Answer<'_>,
        wanted: impl Fn(&Port) -> bool,
    ) -> Found {
        let Some(host) = child(&self.domain, path) else { return Found::NoName };
        let targets = match service {
            Service::Addressed { addresses, ports, .. } => {
                let ports = ports.iter().filter(|port| wanted(port));
                ports.map(|port| (host.clone(), addresses.to_vec(), port.number)).collect()
            }
            _ => {
                let target = |(endpoint, port): (&Endpoint, u16)| {
                    Some((child(&host, [endpoint.label().as_str()])?, vec![endpoint.address], port))
                };
                entry.ports(wanted).into_iter().filter_map(target).collect()
            }
        };
        ports(answer.name, targets)
    }

    /// Performs a reverse lookup. An unused address in the cluster's CIDRs is NXDOMAIN and is not forwarded.
    fn names_of(&self, records: &Records, address: IpAddr, answer: &Answer<'_>) -> Option<Found> {
        let mut names = Vec::new();
        for owner in records.owners(address) {
            let path = [&*owner.service, &*owner.namespace, "svc"];
            let name = match &owner.endpoint {
                Some(endpoint) => child(&self.domain, std::iter::once(&**endpoint).chain(path)),
                None => child(&self.domain, path),
            };
            let record = name.map(|name| record(answer.name, RData::PTR(PTR(name))));
            names.extend(record.filter(|record| !names.contains(record)));
        }
        match names.is_empty() {
            true => self.network(address).map(|_| Found::NoName),
            false if answer.kind == RecordType::PTR => Some(Found::Records(names, Vec::new())),
            false => Some(Found::NoData),
        }
    }

    /// Returns the cluster CIDR that contains an address.
    fn network(&self, address: IpAddr) -> Option<Ipv4Net> {
        let IpAddr::V4(address) = address else { return None };
        self.networks.iter().find(|network| network.contains(&address)).copied()
    }

    /// Returns the SOA record of a negative response for `name`, which gives its TTL and its zone.
    pub(crate) fn authority(&self, name: &Name) -> Record {
        let zone = match reversed(name).and_then(|address| self.network(address)) {
            // Reverse zones are delegated at byte boundaries.
            Some(network) => {
                let bytes = network.network().octets().map(|byte| byte.to_string());
                let bytes =
                    bytes.iter().take(usize::from(network.prefix_len() / 8)).rev().map(String::as_str);
                child(&Name::root(), bytes.chain(["in-addr", "arpa"]))
            }
            None => None,
        };

        let mailbox = child(&self.domain, ["hostmaster"]).unwrap_or_else(|| self.domain.clone());
        // Serial, refresh, retry, expire, and the TTL of negative responses.
        let soa = SOA::new(self.server_name(), mailbox, 1, 7200, 1800, 86400, TTL);
        record(zone.as_ref().unwrap_or(&self.domain), RData::SOA(soa))
    }
}

/// Parses the address of a reverse lookup: `7.0.244.10.in-addr.arpa`, or 32 digits below `ip6.arpa`.
fn reversed(name: &Name) -> Option<IpAddr> {
    let network = name.parse_arpa_name().ok()?;
    (network.prefix_len() == network.max_prefix_len()).then(|| network.addr())
}
