//! Decides which external IPs get rules.
//!
//! Anyone who can create a Service can put any address in `externalIPs`. Such an address must not capture traffic for
//! anything else in the cluster. A change touches only the affected Services.

use crate::hosts::Hosts;
use crate::model::{Protocol, Service, ServiceKey};
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt;
use std::net::IpAddr;

pub(crate) type Port = (Protocol, u16);

/// Why a port of an external IP gets no rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Conflict {
    ClusterRange,
    Assigned,
    OlderService,
    NodePort,
    /// The address belongs to another node, which applies the rules itself because only it knows its open ports.
    OtherNode,
    /// The addresses of the nodes could not be read yet.
    Unknown,
}

impl Conflict {
    /// Returns whether the Service's owner must change something.
    pub(crate) const fn is_error(self) -> bool {
        !matches!(self, Self::OtherNode | Self::Unknown)
    }
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ClusterRange => "it is in the CIDR of Services or pods",
            Self::Assigned => "it is the cluster IP or load balancer address of another Service",
            Self::OlderService => "an older Service has the same external IP and port",
            Self::NodePort => "the port is in use on the node that has this address",
            Self::OtherNode => "another node has this address",
            Self::Unknown => "the addresses of the nodes are not known yet",
        })
    }
}

/// The addresses that one Service has been assigned or requests.
#[derive(Default, PartialEq, Eq)]
struct Claims {
    assigned: Vec<IpAddr>,
    node_ports: Vec<Port>,
    external_ips: Vec<IpAddr>,
    ports: Vec<Port>,
    created: Box<str>,
}

/// The Services that request each port of one address, oldest first.
type Claimants = BTreeMap<Port, BTreeSet<(Box<str>, ServiceKey)>>;

/// The claims of all Services, indexed by address and by port.
#[derive(Default)]
pub(crate) struct ExternalIps {
    claims: HashMap<ServiceKey, Claims>,
    assigned: HashMap<IpAddr, HashSet<ServiceKey>>,
    node_ports: HashMap<Port, HashSet<ServiceKey>>,
    wanted: HashMap<IpAddr, Claimants>,
    /// `None` until a Service has an external IP and the nodes have been read.
    hosts: Option<Hosts>,
    ranges: Vec<IpNet>,
    /// Services whose conflicts may have changed.
    dirty: HashSet<ServiceKey>,
}

fn index<K: std::hash::Hash + Eq + Copy>(
    index: &mut HashMap<K, HashSet<ServiceKey>>,
    at: K,
    key: &ServiceKey,
    add: bool,
) {
    let keys = index.entry(at).or_default();
    if add {
        keys.insert(key.clone());
    } else {
        keys.remove(key);
    }
    if keys.is_empty() {
        index.remove(&at);
    }
}

impl ExternalIps {
    /// Updates a Service. Returns whether its claims changed.
    pub(crate) fn set(&mut self, key: &ServiceKey, assigned: Vec<IpAddr>, service: Option<&Service>) -> bool {
        let mut new = Claims { assigned, ..Claims::default() };
        if let Some(service) = service {
            let node_ports = service.ports.iter().map(|port| (port.protocol, port.node_port));
            new.node_ports = node_ports.chain([(Protocol::Tcp, service.health_check_port)]).collect();
            new.node_ports.retain(|(_, number)| *number != 0);
            if !service.external_ips.is_empty() {
                new.external_ips.clone_from(&service.external_ips);
                new.ports = service.ports.iter().map(|port| (port.protocol, port.port)).collect();
                new.created.clone_from(&service.created);
            }
        }
        let old = self.claims.remove(key).unwrap_or_default();
        let differs = old != new;
        if differs {
            self.index(key, &old, false);
            self.index(key, &new, true);
        }
        if new != Claims::default() {
            self.claims.insert(key.clone(), new);
        }
        differs
    }

    fn index(&mut self, key: &ServiceKey, claims: &Claims, add: bool) {
        for ip in &claims.assigned {
            index(&mut self.assigned, *ip, key, add);
            self.touch(*ip, None);
        }
        let local = Vec::from_iter(self.hosts.iter().flat_map(|hosts| hosts.local.iter().copied()));
        for port in &claims.node_ports {
            index(&mut self.node_ports, *port, key, add);
            local.iter().for_each(|ip| self.touch(*ip, Some(*port)));
        }
        let applicant = (claims.created.clone(), key.clone());
        for ip in &claims.external_ips {
            for port in &claims.ports {
                let ports = self.wanted.entry(*ip).or_default();
                let claimants = ports.entry(*port).or_default();
                // Only the oldest claimant gets the port, so no other Service is affected.
                self.dirty.extend(claimants.first().map(|(_, key)| key.clone()));
                if add {
                    claimants.insert(applicant.clone());
                } else {
                    claimants.remove(&applicant);
                }
                match claimants.first() {
                    Some((_, key)) => _ = self.dirty.insert(key.clone()),
                    None => _ = ports.remove(port),
                }
                if ports.is_empty() {
                    self.wanted.remove(ip);
                }
            }
        }
    }

    /// Marks the Services that request this address, or one port of it, as dirty.
    fn touch(&mut self, ip: IpAddr, port: Option<Port>) {
        let ports =
            self.wanted.get(&ip).into_iter().flatten().filter(|(of, _)| port.is_none_or(|port| port == **of));
        self.dirty.extend(ports.flat_map(|(_, claimants)| claimants).map(|(_, key)| key.clone()));
    }

    fn touch_all(&mut self) {
        self.addresses().into_iter().for_each(|ip| self.touch(ip, None));
    }

    /// Returns whether any Service has an external IP.
    pub(crate) fn is_used(&self) -> bool {
        !self.wanted.is_empty()
    }

    /// Returns whether there is a new external IP whose owner has not been looked up.
    pub(crate) fn needs_hosts(&self) -> bool {
        self.is_used() && self.hosts.as_ref().is_none_or(|hosts| self.has_unprobed(hosts))
    }

    fn has_unprobed(&self, hosts: &Hosts) -> bool {
        let changed = self.dirty.iter().filter_map(|key| self.claims.get(key));
        changed.flat_map(|claims| &claims.external_ips).any(|ip| !hosts.probed.contains(ip))
    }

    /// Returns all external IPs.
    pub(crate) fn addresses(&self) -> HashSet<IpAddr> {
        self.wanted.keys().copied().collect()
    }

    pub(crate) fn set_hosts(&mut self, hosts: Option<Hosts>) {
        let old = std::mem::replace(&mut self.hosts, hosts);
        let facts = |hosts: &Option<Hosts>, ip: &IpAddr| hosts.as_ref().map(|hosts| hosts.facts(*ip));
        let mut changed = self.addresses();
        changed.retain(|ip| facts(&old, ip) != facts(&self.hosts, ip));
        changed.into_iter().for_each(|ip| self.touch(ip, None));
    }

    /// Sets the CIDRs of Services and pods.
    pub(crate) fn set_ranges(&mut self, ranges: Vec<IpNet>) {
        if self.ranges != ranges {
            self.ranges = ranges;
            self.touch_all();
        }
    }

    pub(crate) fn take_dirty(&mut self) -> HashSet<ServiceKey> {
        std::mem::take(&mut self.dirty)
    }

    /// Returns the ports of a Service's external IPs that get no rules.
    pub(crate) fn conflicts(&self, key: &ServiceKey) -> Vec<(IpAddr, Port, Conflict)> {
        let Some(claims) = self.claims.get(key) else { return Vec::new() };
        let all = claims.external_ips.iter().flat_map(|ip| claims.ports.iter().map(move |port| (*ip, *port)));
        all.filter_map(|(ip, port)| Some((ip, port, self.conflict(key, ip, port)?))).collect()
    }

    fn conflict(&self, key: &ServiceKey, ip: IpAddr, port: Port) -> Option<Conflict> {
        let is_others =
            |owners: Option<&HashSet<ServiceKey>>| owners.into_iter().flatten().any(|owner| owner != key);
        if is_others(self.assigned.get(&ip)) {
            return Some(Conflict::Assigned);
        }
        let Some(hosts) = self.hosts.as_ref().filter(|hosts| hosts.probed.contains(&ip)) else {
            return Some(Conflict::Unknown);
        };
        // A CIDR may have been chosen so that it includes the nodes.
        let is_node = hosts.local.contains(&ip) || hosts.remote.contains(&ip);
        if !is_node && self.ranges.iter().any(|range| range.contains(&ip)) {
            return Some(Conflict::ClusterRange);
        }
        if self.wanted.get(&ip)?.get(&port)?.first().is_some_and(|(_, first)| first != key) {
            return Some(Conflict::OlderService);
        }
        if hosts.local.contains(&ip) {
            return (hosts.is_in_use(ip, port) || is_others(self.node_ports.get(&port)))
                .then_some(Conflict::NodePort);
        }
        is_node.then_some(Conflict::OtherNode)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ServicePort;

    fn key(name: &str) -> ServiceKey {
        ("ns".into(), name.into())
    }

    fn ip(last: u8) -> IpAddr {
        [192, 0, 2, last].into()
    }

    fn wanting(address: IpAddr, port: u16, created: &str) -> Service {
        let ports = vec![ServicePort { port, ..ServicePort::default() }];
        Service { external_ips: vec![address], ports, created: created.into(), ..Service::default() }
    }

    /// This node is .1 and listens on port 22; .2 is another node.
    fn index() -> ExternalIps {
        let mut all = ExternalIps::default();
        all.set_ranges(vec!["192.0.2.128/25".parse().unwrap()]);
        all.set_hosts(Some(Hosts {
            probed: (0..=255).map(ip).collect(),
            local: [ip(1)].into(),
            remote: [ip(2)].into(),
            ports: [(None, (Protocol::Tcp, 22))].into(),
        }));
        all
    }

    fn conflict(all: &ExternalIps, name: &str) -> Option<Conflict> {
        all.conflicts(&key(name)).first().map(|(.., conflict)| *conflict)
    }

    #[test]
    fn addresses_of_the_cluster_or_a_node_are_withheld() {
        let mut all = index();
        let ports = vec![ServicePort { port: 1, node_port: 30_000, ..ServicePort::default() }];
        all.set(&key("owner"), vec![ip(3)], Some(&Service { ports, ..Service::default() }));
        for (address, port, expected) in [
            (ip(9), 22, None),
            (ip(1), 80, None),
            (ip(1), 22, Some(Conflict::NodePort)),
            (ip(1), 30_000, Some(Conflict::NodePort)),
            (ip(2), 80, Some(Conflict::OtherNode)),
            (ip(3), 80, Some(Conflict::Assigned)),
            (ip(200), 80, Some(Conflict::ClusterRange)),
            ([198, 51, 100, 1].into(), 80, Some(Conflict::Unknown)),
        ] {
            all.set(&key("a"), Vec::new(), Some(&wanting(address, port, "1")));
            assert_eq!(conflict(&all, "a"), expected, "{address}:{port}");
        }
        assert!(all.needs_hosts());
    }

    #[test]
    fn a_change_marks_exactly_the_affected_services() {
        let mut all = index();
        all.set(&key("old"), Vec::new(), Some(&wanting(ip(9), 80, "1")));
        all.set(&key("new"), Vec::new(), Some(&wanting(ip(9), 80, "2")));
        all.set(&key("apart"), Vec::new(), Some(&wanting(ip(8), 80, "2")));
        assert_eq!((conflict(&all, "old"), conflict(&all, "new")), (None, Some(Conflict::OlderService)));
        all.take_dirty();
        all.set(&key("old"), Vec::new(), None);
        assert_eq!((all.take_dirty(), conflict(&all, "new")), ([key("old"), key("new")].into(), None));
        for (assigned, expected) in [(vec![ip(9)], Some(Conflict::Assigned)), (Vec::new(), None)] {
            all.set(&key("balancer"), assigned, None);
            assert_eq!((all.take_dirty(), conflict(&all, "new")), ([key("new")].into(), expected));
        }
        ["new", "apart"].into_iter().for_each(|name| _ = all.set(&key(name), Vec::new(), None));
        assert!(!all.is_used() && all.claims.is_empty() && all.assigned.is_empty());
    }
}
