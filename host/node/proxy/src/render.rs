//! Renders one Service and its endpoints as rules.
//!
//! This module is pure. A backend translates and applies the rules.
//!
//! Invariant: a chain never jumps to a chain of this Service that is not in the same fragment. The rules and their
//! order follow kube-proxy (pkg/proxy/iptables), so knowledge of one applies to the other. Unlike there, an endpoint
//! gets its own chain only if it needs one, because the kernel validates all chains on every change.

use crate::chains::{PortChains, endpoint_chain};
use crate::model::{Endpoint, Family, Protocol, Service, ServiceKey, ServicePort, Slice};
use crate::node_ports::NodePortAddresses;
use crate::rule::{self, MASQUERADE, Match, Rule, Shared, Target, UNPUBLISHED, jump};
use ipnet::IpNet;
use orlop_netfilter::UdpTargets;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

/// The settings that apply to all Services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Traffic to a cluster IP from outside this CIDR is masqueraded. `None` disables that.
    pub cluster_cidr: Option<IpNet>,
    /// The zone of this node, for endpoints with topology hints.
    pub zone: Option<String>,
    /// Where node ports and health check node ports are open.
    pub node_port_addresses: NodePortAddresses,
}

/// The rules of one Service: its rules in the shared chains, and its own chains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fragment {
    /// The Service's rules in shared chains.
    pub shared: Vec<(Shared, Rule)>,
    /// Chains of the nat table by name.
    pub chains: BTreeMap<String, Vec<Rule>>,
    /// The endpoints of UDP ports, for deleting flows to removed endpoints.
    pub udp: UdpTargets,
}

/// The endpoints that a port uses, by policy.
struct SelectedEndpoints<'a> {
    cluster: Vec<&'a Endpoint>,
    local: Vec<&'a Endpoint>,
}

/// Returns the endpoints of one port and family, sorted and without duplicates.
fn endpoints_of<'a>(
    slices: impl Iterator<Item = &'a Slice>,
    port: &ServicePort,
    family: Family,
) -> BTreeMap<SocketAddr, &'a Endpoint> {
    let key = (port.name.clone(), port.protocol);
    let mut all: BTreeMap<SocketAddr, &Endpoint> = BTreeMap::new();
    for endpoint in slices.filter_map(|s| s.ports.get(&key)).flatten().filter(|e| family.has(e.ip)) {
        // An endpoint that is moving between slices may be in two. The healthier copy wins.
        let rank = |e: &Endpoint| (e.ready, e.serving, !e.terminating);
        let slot = all.entry(SocketAddr::new(endpoint.ip, endpoint.port)).or_insert(endpoint);
        if rank(endpoint) > rank(slot) {
            *slot = endpoint;
        }
    }
    all
}

/// Returns the ready endpoints or, if there are none, the terminating ones that still serve.
fn usable<'a>(all: impl Iterator<Item = &'a Endpoint> + Clone) -> Vec<&'a Endpoint> {
    let ready: Vec<_> = all.clone().filter(|e| e.ready).collect();
    if ready.is_empty() { all.filter(|e| e.serving && e.terminating).collect() } else { ready }
}

fn choose<'a>(all: &BTreeMap<SocketAddr, &'a Endpoint>, zone: Option<&str>) -> SelectedEndpoints<'a> {
    let mut cluster = usable(all.values().copied());
    // Hints apply only if every endpoint has one and some match this node.
    if cluster.iter().all(|e| e.ready && e.for_node.is_some())
        && cluster.iter().any(|e| e.for_node == Some(true))
    {
        cluster.retain(|e| e.for_node == Some(true));
    } else if let Some(zone) = zone
        && cluster.iter().all(|e| e.ready && !e.zones.is_empty())
    {
        let ours: Vec<_> = cluster.iter().copied().filter(|e| e.zones.iter().any(|z| z == zone)).collect();
        if !ours.is_empty() {
            cluster = ours;
        }
    }
    SelectedEndpoints { cluster, local: usable(all.values().copied().filter(|e| e.local)) }
}

/// Renders a Service for one family. The result is empty if it has no address of that family.
#[must_use]
pub fn render<'a>(
    key: &ServiceKey,
    service: &Service,
    slices: impl Iterator<Item = &'a Slice> + Clone,
    family: Family,
    settings: &Settings,
) -> Fragment {
    let mut out = Fragment::default();
    let Some(cluster_ip) = service.cluster_ips.iter().copied().find(|ip| family.has(*ip)) else { return out };
    if let port @ 1.. = service.health_check_port {
        let comment = format!("{}/{} health check node port", key.0, key.1);
        for matches in
            settings.node_port_addresses.restrict(family, &[Match::Ports(Protocol::Tcp, port, port)])
        {
            out.shared.push((
                rule::HEALTH_PORTS,
                Rule { comment: comment.clone(), matches, target: Target::Accept },
            ));
        }
    }
    for port in &service.ports {
        let endpoints = endpoints_of(slices.clone(), port, family);
        let colon = if port.name.is_empty() { "" } else { ":" };
        let name = format!("{}/{}{colon}{}", key.0, key.1, port.name);
        let rules = PortRules {
            chains: PortChains::new(&name, port.protocol),
            chosen: choose(&endpoints, settings.zone.as_deref()),
            serving: endpoints.iter().filter(|(_, e)| e.ready || e.serving).map(|(at, _)| *at).collect(),
            name,
            service,
            port,
            cluster_ip,
            family,
            settings,
        };
        rules.render(&mut out);
    }
    out
}

struct PortRules<'a> {
    name: String,
    chains: PortChains,
    service: &'a Service,
    port: &'a ServicePort,
    cluster_ip: IpAddr,
    chosen: SelectedEndpoints<'a>,
    /// The endpoints that may keep their existing clients, even if they get no new ones.
    serving: BTreeSet<SocketAddr>,
    family: Family,
    settings: &'a Settings,
}

impl PortRules<'_> {
    fn external_ips(&self) -> impl Iterator<Item = IpAddr> {
        let is_withheld = |ip| self.service.withheld.contains(&(ip, self.port.protocol, self.port.port));
        self.service.external_ips.iter().copied().filter(move |ip| self.family.has(*ip) && !is_withheld(*ip))
    }

    fn load_balancer_ips(&self) -> impl Iterator<Item = IpAddr> {
        self.service.load_balancer_ips.iter().copied().filter(|ip| self.family.has(*ip))
    }

    fn is_external(&self) -> bool {
        self.port.node_port != 0
            || self.external_ips().next().is_some()
            || self.load_balancer_ips().next().is_some()
    }

    fn rule(&self, why: &str, matches: Vec<Match>, target: Target) -> Rule {
        Rule { comment: format!("{} {why}", self.name), matches, target }
    }

    fn to(&self, ip: IpAddr) -> Vec<Match> {
        vec![Match::To(ip), Match::Ports(self.port.protocol, self.port.port, self.port.port)]
    }

    fn render(&self, out: &mut Fragment) {
        let Self { chains, service, chosen, .. } = self;
        let uses_cluster = (!service.internal_local || self.is_external()) && !chosen.cluster.is_empty();
        let uses_local = (service.internal_local || service.external_local && self.is_external())
            && !chosen.local.is_empty();
        let has_endpoints = uses_cluster || uses_local;
        let refusal = |only_local: bool, to| match has_endpoints {
            false => Some(self.rule("has no endpoints", to, Target::Reject(self.port.protocol))),
            true => {
                (only_local && !uses_local).then(|| self.rule("has no local endpoints", to, Target::Drop))
            }
        };
        let internal = if service.internal_local { &chains.local } else { &chains.cluster };
        out.shared.push(match refusal(service.internal_local, self.to(self.cluster_ip)) {
            Some(refusal) => (rule::REFUSED, refusal),
            None => (rule::SERVICES, self.rule("cluster IP", self.to(self.cluster_ip), jump(internal))),
        });
        for (chain, entry) in self.external_entries() {
            let to =
                entry.matches.iter().cloned().chain((chain == rule::NODE_PORTS).then_some(Match::ToLocal));
            out.shared
                .extend(refusal(service.external_local, to.collect()).map(|it| (rule::REFUSED_EXTERNAL, it)));
            out.shared.extend(has_endpoints.then_some((chain, entry)));
        }
        self.add_udp_targets(out);
        if has_endpoints && self.is_external() {
            self.firewall(out);
            out.chains.insert(chains.external.clone(), self.external_chain(uses_local));
        }
        if uses_cluster {
            self.policy_chain(out, &chains.cluster, &chosen.cluster, !service.internal_local);
        }
        if uses_local {
            self.policy_chain(out, &chains.local, &chosen.local, service.internal_local);
        }
    }

    /// Returns the rules for node ports, external IPs and load balancer addresses.
    fn external_entries(&self) -> Vec<(Shared, Rule)> {
        let external = &self.chains.external;
        let balanced = if self.service.source_ranges.is_empty() { external } else { &self.chains.firewall };
        let entry = |why, ip, chain| (rule::SERVICES, self.rule(why, self.to(ip), jump(chain)));
        let mut all: Vec<_> = self.external_ips().map(|ip| entry("external IP", ip, external)).collect();
        all.extend(self.load_balancer_ips().map(|ip| entry("loadbalancer IP", ip, balanced)));
        if let port @ 1.. = self.port.node_port {
            let to_port = [Match::Ports(self.port.protocol, port, port)];
            for matches in self.settings.node_port_addresses.restrict(self.family, &to_port) {
                all.push((rule::NODE_PORTS, self.rule("node port", matches, jump(external))));
            }
        }
        all
    }

    /// Forwards only the source ranges. Other traffic to a load balancer address is dropped.
    fn firewall(&self, out: &mut Fragment) {
        if self.service.source_ranges.is_empty() || self.load_balancer_ips().next().is_none() {
            return;
        }
        let ranges = self.service.source_ranges.iter().filter_map(|range| range.parse::<IpNet>().ok());
        let lead = |range: IpNet| {
            self.rule("source range", vec![Match::From(range.trunc())], jump(&self.chains.external))
        };
        out.chains.insert(
            self.chains.firewall.clone(),
            ranges.filter(|range| self.family.has(range.addr())).map(lead).collect(),
        );
        out.shared.extend(
            self.load_balancer_ips()
                .map(|ip| (rule::FIREWALL, self.rule("not from a source range", self.to(ip), Target::Drop))),
        );
    }

    fn external_chain(&self, has_local: bool) -> Vec<Rule> {
        let (cluster, from_outside) =
            (&self.chains.cluster, |chain| self.rule("from outside", Vec::new(), jump(chain)));
        if !self.service.external_local {
            return vec![from_outside(MASQUERADE), from_outside(cluster)];
        }
        let pods = self
            .settings
            .cluster_cidr
            .map(|pods| self.rule("from pods", vec![Match::From(pods)], jump(cluster)));
        let host = [MASQUERADE, cluster]
            .map(|chain| self.rule("from this node", vec![Match::FromLocal], jump(chain)));
        pods.into_iter().chain(host).chain(has_local.then(|| from_outside(&self.chains.local))).collect()
    }

    /// Renders a chain that picks one of `endpoints`, and the endpoints' chains.
    fn policy_chain(&self, out: &mut Fragment, chain: &str, endpoints: &[&Endpoint], internal: bool) {
        let (mut rules, mut picks) = (Vec::new(), Vec::new());
        if internal && let Some(pods) = self.settings.cluster_cidr {
            rules.push(self.rule(
                "not from a pod",
                vec![Match::To(self.cluster_ip), Match::NotFrom(pods)],
                jump(UNPUBLISHED),
            ));
        }
        let affinity = self.service.affinity;
        for (endpoint, left) in endpoints.iter().zip((1..=endpoints.len()).rev()) {
            let at = SocketAddr::new(endpoint.ip, endpoint.port);
            let (why, chance) = (format!("-> {at}"), (left > 1).then_some(Match::OneIn(left)));
            let send = |more: Option<Match>| {
                self.rule(
                    &why,
                    more.into_iter().chain([Match::Protocol(self.port.protocol)]).collect(),
                    Target::Dnat(at),
                )
            };
            // A remote endpoint never needs hairpin NAT on this node.
            if endpoint.remote && affinity.is_none() {
                picks.push(send(chance));
                continue;
            }
            let own = endpoint_chain(&self.name, self.port.protocol, at);
            rules.extend(
                affinity.map(|seconds| {
                    self.rule(&why, vec![Match::HasAffinity(own.clone(), seconds)], jump(&own))
                }),
            );
            picks.push(self.rule(&why, Vec::from_iter(chance), jump(&own)));
            let hairpin = self.rule("to itself", vec![Match::From(at.ip().into())], jump(MASQUERADE));
            out.chains.insert(own, vec![hairpin, send(affinity.map(Match::RecordAffinity))]);
        }
        rules.extend(picks);
        out.chains.insert(chain.to_owned(), rules);
    }

    /// Records the UDP destinations and their endpoints. Like a TCP connection, a flow stays with a terminating
    /// endpoint while that endpoint serves.
    fn add_udp_targets(&self, out: &mut Fragment) {
        if self.port.protocol != Protocol::Udp {
            return;
        }
        let addresses =
            std::iter::once(self.cluster_ip).chain(self.external_ips()).chain(self.load_balancer_ips());
        for ip in addresses {
            out.udp.addresses.insert(SocketAddr::new(ip, self.port.port), self.serving.clone());
        }
        if self.port.node_port != 0 {
            out.udp.local_ports.insert(self.port.node_port, self.serving.clone());
        }
    }
}
