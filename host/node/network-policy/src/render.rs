//! Renders the chains of one isolated pod, which accept what its policies allow and drop everything else.

use crate::ingress::{IngressHost, NODE_MARK_MATCH};
use crate::model::{Group, Peer, Pod, Port, Protocol, Rule, is_in_block};
use crate::peers::{Peers, Scope, port_match};
use crate::ruleset::{FOUND, MARK, PASS, chain_name};
use crate::tree::Side;
use orlop_apimachinery::selector::Selector;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::Ipv4Addr;

/// The direction of a packet relative to the pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Egress,
    Ingress,
}

impl Direction {
    /// Returns the side of the packet that has the pod's address.
    pub(crate) const fn own(self) -> Side {
        match self {
            Self::Egress => Side::Source,
            Self::Ingress => Side::Destination,
        }
    }

    /// Returns the side of the packet that has the peer's address.
    const fn other(self) -> Side {
        match self {
            Self::Egress => Side::Destination,
            Self::Ingress => Side::Source,
        }
    }
}

/// The chains that isolate a pod in one direction.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct IsolationChains {
    /// Rules by chain.
    pub(crate) chains: BTreeMap<Box<str>, String>,
    /// The peer selections that the rules refer to, by chain name.
    pub(crate) peers: BTreeMap<Box<str>, Peers>,
}

/// The port matches of a rule.
struct Ports {
    matches: String,
    /// A named port, whose number depends on the destination pod.
    name: Option<(Protocol, Box<str>)>,
}

impl Ports {
    fn of(rule: &Rule, direction: Direction, pod: &Pod) -> Vec<Self> {
        let plain = |matches| Self { matches, name: None };
        let Some(ports) = &rule.ports else { return vec![plain(String::new())] };
        let mut all = Vec::new();
        for port in ports {
            match port {
                Port::All(protocol) => all.push(plain(
                    match protocol {
                        Protocol::Tcp => " -p tcp",
                        Protocol::Udp => " -p udp",
                        Protocol::Sctp => " -p sctp",
                    }
                    .to_owned(),
                )),
                Port::Range(protocol, first, last) => all.push(plain(port_match(*protocol, *first, *last))),
                Port::Named(protocol, name) if direction == Direction::Ingress => {
                    let own = pod.ports.iter().filter(|own| own.protocol == *protocol && own.name == *name);
                    all.extend(own.map(|own| plain(port_match(*protocol, own.number, own.number))));
                }
                Port::Named(protocol, name) => {
                    all.push(Self { matches: String::new(), name: Some((*protocol, name.clone())) });
                }
            }
        }
        all
    }
}

/// Renders `chain` for a pod in `namespace`, accepting what any of `rules` allows. Returns `None` if a rule allows
/// everything.
pub(crate) fn isolate<'a>(
    chain: &str,
    direction: Direction,
    mapping: orlop_netfilter::AddressMapping,
    own_host: Option<IngressHost>,
    (namespace, pod, address): (&str, &Pod, Ipv4Addr),
    rules: impl Iterator<Item = &'a Rule>,
) -> Option<IsolationChains> {
    let other = direction.other();
    // The matches that accept a packet directly, and those that first jump to a chain that looks up the peer.
    let (mut accepted, mut lookups) = (BTreeSet::new(), BTreeSet::new());
    let mut out = IsolationChains::default();
    let ask = |out: &mut IsolationChains, scope: Scope, pods: &Selector, port| {
        let peers = Peers { side: other, scope, pods: pods.clone(), port };
        let name = peers.chain();
        out.peers.insert(name.clone(), peers);
        name
    };
    for rule in rules {
        for Ports { matches, name } in Ports::of(rule, direction, pod) {
            let everywhere = || Scope::Matching(Selector::everything());
            let Some(peers) = &rule.peers else {
                match name {
                    None if matches.is_empty() => return None,
                    None => {
                        accepted.insert(matches);
                    }
                    name => {
                        let found = ask(&mut out, everywhere(), &Selector::everything(), name);
                        lookups.insert((matches, found));
                    }
                }
                continue;
            };
            for peer in peers {
                if let (Direction::Ingress, Peer::Block { network, except }) = (direction, peer)
                    && mapping.family().has(network.addr())
                {
                    let scope = Scope::IngressIn { network: *network, except: except.clone() };
                    lookups.insert((matches.clone(), ask(&mut out, scope, &Selector::everything(), None)));

                    let mut own = own_host.into_iter().flat_map(|host| host.addresses(mapping));
                    if own.any(|address| is_in_block(address, network, except)) {
                        accepted.insert(format!("{matches} -m mark --mark {NODE_MARK_MATCH}"));
                    }
                }

                match peer {
                    Peer::Pods(Group { namespaces, pods }) => {
                        let scope = match namespaces {
                            None => Scope::One(namespace.into()),
                            Some(selector) => Scope::Matching(selector.clone()),
                        };
                        let found = ask(&mut out, scope, pods, name.clone());
                        lookups.insert((matches.clone(), found));
                    }
                    Peer::Block { network, .. } if !mapping.family().has(network.addr()) => {}
                    Peer::Block { network, except } if except.is_empty() && name.is_none() => {
                        accepted.insert(format!("{matches} {} {network}", other.option()));
                    }
                    Peer::Block { network, except } => {
                        let next = match name.clone() {
                            None => FOUND.into(),
                            name => ask(&mut out, everywhere(), &Selector::everything(), name),
                        };
                        let block = chain_name(&format!("{chain} {network} {except:?} {next}"));
                        let mut text = String::new();
                        for hole in except {
                            let _ = writeln!(text, "-A {block} {} {hole} -j RETURN", other.option());
                        }
                        let _ = writeln!(text, "-A {block} {} {network} -g {next}", other.option());
                        out.chains.insert(block.clone(), text);
                        lookups.insert((matches.clone(), block));
                    }
                }
            }
        }
    }
    // A pod can always reach itself, also through a Service.
    let mut text = format!("-A {chain} {} {} -j RETURN\n", other.option(), mapping.network(address, 32));
    for matches in accepted {
        let _ = writeln!(text, "-A {chain}{matches} -j RETURN");
    }
    for (matches, next) in &lookups {
        let _ = writeln!(text, "-A {chain}{matches} -j {next}");
    }
    if !lookups.is_empty() {
        let _ = writeln!(text, "-A {chain} -m mark --mark {MARK} -g {PASS}");
    }
    let _ = writeln!(text, "-A {chain} -j DROP");
    out.chains.insert(chain.into(), text);
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{NamedPort, parse_cidr};

    const OWN: Ipv4Addr = Ipv4Addr::new(10, 244, 0, 5);

    fn pod() -> Pod {
        let port = NamedPort { name: "http".into(), protocol: Protocol::Tcp, number: 8080 };
        Pod { ports: vec![port], ..Pod::default() }
    }

    fn rule(ports: Option<Vec<Port>>, peers: Option<Vec<Peer>>) -> Rule {
        Rule { ports, peers }
    }

    fn chain(direction: Direction, rules: &[Rule]) -> Option<(String, IsolationChains)> {
        let all = isolate("C", direction, Default::default(), None, ("default", &pod(), OWN), rules.iter())?;
        Some((all.chains["C"].clone(), all))
    }

    #[test]
    fn without_rules_a_pod_reaches_only_itself() {
        let (text, all) = chain(Direction::Ingress, &[]).unwrap();
        assert_eq!(text, "-A C -s 10.244.0.5/32 -j RETURN\n-A C -j DROP\n");
        assert!(all.peers.is_empty());
        let (text, _) = chain(Direction::Egress, &[]).unwrap();
        assert_eq!(text, "-A C -d 10.244.0.5/32 -j RETURN\n-A C -j DROP\n");
        assert_eq!(chain(Direction::Egress, &[rule(None, None)]), None, "everything is allowed");
    }

    #[test]
    fn ports_are_ranges_protocols_and_names() {
        use Protocol::{Sctp, Tcp, Udp};
        let named = |name: &str| Port::Named(Tcp, name.into());
        let ports = vec![
            Port::Range(Tcp, 80, 90),
            Port::All(Udp),
            Port::Range(Sctp, 7, 7),
            named("http"),
            named("no"),
        ];
        let (text, _) = chain(Direction::Ingress, &[rule(Some(ports), None)]).unwrap();
        assert_eq!(
            text,
            "-A C -s 10.244.0.5/32 -j RETURN\n\
             -A C -p sctp -m multiport --dports 7 -j RETURN\n\
             -A C -p tcp -m tcp --dport 8080 -j RETURN\n\
             -A C -p tcp -m tcp --dport 80:90 -j RETURN\n\
             -A C -p udp -j RETURN\n\
             -A C -j DROP\n"
        );
        let (text, all) = chain(Direction::Egress, &[rule(Some(vec![named("http")]), None)]).unwrap();
        let (found, peers) = all.peers.first_key_value().unwrap();
        assert_eq!(peers.port, Some((Tcp, "http".into())));
        assert!(
            text.contains(&format!(
                "-A C -j {found}\n-A C -m mark --mark 0x10000/0x10000 -g ORLOP-NP-PASS\n"
            ))
        );
    }

    #[test]
    fn peers_are_pods_and_networks() {
        let network = |text| parse_cidr(text).unwrap();
        let here = Peer::Pods(Group { namespaces: None, pods: Selector::parse("a=b").unwrap() });
        let whole = Peer::Block { network: network("192.0.2.0/24"), except: Vec::new() };
        let holed = Peer::Block { network: network("10.0.0.0/8"), except: vec![network("10.9.0.0/16")] };
        let ports = Some(vec![Port::Range(Protocol::Tcp, 80, 80)]);
        let rules = [rule(ports, Some(vec![here, whole])), rule(None, Some(vec![holed]))];
        let (text, all) = chain(Direction::Ingress, &rules).unwrap();
        let chain_of = |scope: Scope| all.peers.iter().find(|(_, peers)| peers.scope == scope).unwrap().0;
        let found = chain_of(Scope::One("default".into()));
        let on_80 = chain_of(Scope::IngressIn { network: network("192.0.2.0/24"), except: Vec::new() });
        let on_any = chain_of(Scope::IngressIn {
            network: network("10.0.0.0/8"),
            except: vec![network("10.9.0.0/16")],
        });
        let (block, holes) = all.chains.iter().find(|(name, _)| ***name != *"C").unwrap();
        assert_eq!(
            *holes,
            format!("-A {block} -s 10.9.0.0/16 -j RETURN\n-A {block} -s 10.0.0.0/8 -g ORLOP-NP-FOUND\n")
        );
        let on_all_ports =
            BTreeSet::from([block, on_any]).into_iter().map(|next| format!("-A C -j {next}\n"));
        let on_one_port = BTreeSet::from([found, on_80]).into_iter();
        let on_one_port = on_one_port.map(|next| format!("-A C -p tcp -m tcp --dport 80 -j {next}\n"));
        let lookups: String = on_all_ports.chain(on_one_port).collect();
        assert_eq!(
            text,
            format!(
                "-A C -s 10.244.0.5/32 -j RETURN\n\
                 -A C -p tcp -m tcp --dport 80 -s 192.0.2.0/24 -j RETURN\n\
                 {lookups}\
                 -A C -m mark --mark 0x10000/0x10000 -g ORLOP-NP-PASS\n\
                 -A C -j DROP\n"
            )
        );
    }
}
