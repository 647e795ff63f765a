//! Feeds policies and pods into the state, and checks the resulting rules with simulated packets.

use super::*;
use crate::model;
use orlop_apimachinery::Object;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Simulates how the kernel evaluates the rules that we generate.
struct Filter(BTreeMap<String, Vec<Vec<String>>>);

#[derive(Clone, Copy)]
struct Packet<'a> {
    from: &'a str,
    to: &'a str,
    protocol: &'a str,
    port: u16,
}

fn within(network: &str, address: &str) -> bool {
    let (first, bits) = network.split_once('/').unwrap();
    let bits: u32 = bits.parse().unwrap();
    let number = |text: &str| text.parse::<Ipv4Addr>().unwrap().to_bits();
    bits == 0 || (number(first) ^ number(address)) >> (32 - bits) == 0
}

impl Filter {
    fn of(state: &mut State) -> Self {
        state.render_dirty();
        let text = state.rules.full(&BTreeSet::new());
        let mut chains: BTreeMap<String, Vec<Vec<String>>> = BTreeMap::new();
        for line in text.lines() {
            if let Some(declared) = line.strip_prefix(':') {
                chains.entry(declared.split(' ').next().unwrap().to_owned()).or_default();
            } else if let Some(rule) = line.strip_prefix("-A ") {
                let mut words = rule.split(' ').map(str::to_owned);
                let chain = words.next().unwrap();
                chains.get_mut(&chain).expect("a chain is declared before its rules").push(words.collect());
            }
        }
        Self(chains)
    }

    fn passes(&self, packet: Packet<'_>) -> bool {
        let mut mark = false;
        let passes = self.run("ORLOP-NETPOL", packet, &mut mark);
        assert!(!passes || !mark, "a packet that passes keeps no mark");
        passes
    }

    /// Returns whether the packet returns from the chain.
    fn run(&self, chain: &str, packet: Packet<'_>, mark: &mut bool) -> bool {
        for rule in self.0.get(chain).unwrap_or_else(|| panic!("{chain} is missing")) {
            let mut words = rule.iter().map(String::as_str);
            let mut matches = true;
            while let Some(word) = words.next() {
                let mut value = || words.next().unwrap();
                match word {
                    "-s" => matches &= within(value(), packet.from),
                    "-d" => matches &= within(value(), packet.to),
                    "-p" => matches &= value() == packet.protocol,
                    "--dport" | "--dports" => {
                        let ports = value();
                        let (first, last) = ports.split_once(':').unwrap_or((ports, ports));
                        matches &= (first.parse().unwrap()..=last.parse().unwrap()).contains(&packet.port);
                    }
                    "--mark" => {
                        value();
                        matches &= *mark;
                    }
                    // Each packet is the first of its flow.
                    "--ctstate" | "--ctdir" => {
                        value();
                        matches = false;
                    }
                    "-m" => matches &= value() != "connmark",
                    "--comment" => {
                        value();
                    }
                    "-j" | "-g" if !matches => break,
                    "-j" | "-g" => match value() {
                        "RETURN" => return true,
                        "DROP" => return false,
                        "MARK" if rule.last().unwrap().ends_with("/0x10000") => {
                            *mark = rule.last().unwrap().starts_with("0x10000/");
                        }
                        "MARK" => {}
                        next if word == "-g" => return self.run(next, packet, mark),
                        next => {
                            if !self.run(next, packet, mark) {
                                return false;
                            }
                        }
                    },
                    "--set-xmark" => {
                        value();
                    }
                    other => panic!("unknown word {other}"),
                }
            }
        }
        true
    }
}

fn key(name: &str) -> Key {
    let (namespace, name) = name.split_once('/').unwrap();
    (namespace.into(), name.into())
}

fn object(name: &str, rest: Value) -> Object {
    let (namespace, name) = name.split_once('/').unwrap();
    let mut object = rest;
    object["metadata"]["name"] = name.into();
    object["metadata"]["namespace"] = namespace.into();
    Object::from_value(&object).unwrap()
}

fn pod(name: &str, address: &str) -> Option<Pod> {
    let (_, app) = name.split_once('/').unwrap();
    let ports = json!([{"name": "http", "containerPort": if app == "b" { 8080 } else { 80 }}]);
    model::pod(&object(
        name,
        json!({"metadata": {"labels": {"app": app}}, "spec": {"containers": [{"ports": ports}]}, "status": {"podIP": address}}),
    ))
}

const PODS: [(&str, &str); 4] =
    [("x/a", "10.1.0.1"), ("x/b", "10.1.0.2"), ("y/a", "10.1.1.1"), ("y/b", "10.1.1.2")];

/// Four pods in two namespaces. The pods in `x` run on this node.
fn state() -> State {
    let mut state = State::new(Default::default());
    for name in ["x", "y"] {
        state.set_namespace(name, Some(vec![("ns".into(), name.into())]));
    }
    for (name, address) in PODS {
        state.set_pod(key(name), pod(name, address));
        if name.starts_with('x') {
            state.set_local(key(name), pod(name, address));
        }
    }
    state
}

fn apply(state: &mut State, name: &str, spec: Value) {
    state.set_policy(key(name), Some(model::policy(&object(name, json!({ "spec": spec })))));
}

/// Returns the pods that can reach `to` on this TCP port.
fn reach(state: &mut State, to: &str, port: u16) -> Vec<&'static str> {
    let filter = Filter::of(state);
    let (_, to) = PODS.into_iter().find(|(name, _)| *name == to).unwrap();
    let packet = |from| Packet { from, to, protocol: "tcp", port };
    PODS.into_iter().filter(|(_, from)| filter.passes(packet(from))).map(|(name, _)| name).collect()
}

#[test]
fn a_pod_is_open_until_a_policy_selects_it() {
    let mut state = state();
    assert_eq!(reach(&mut state, "x/a", 80), ["x/a", "x/b", "y/a", "y/b"]);
    apply(&mut state, "x/deny", json!({"podSelector": {"matchLabels": {"app": "a"}}}));
    assert_eq!(reach(&mut state, "x/a", 80), ["x/a"], "only itself");
    assert_eq!(reach(&mut state, "x/b", 80).len(), 4);
    apply(
        &mut state,
        "x/open",
        json!({"podSelector": {}, "ingress": [{"from": [{"podSelector": {"matchLabels": {"app": "b"}}}]}]}),
    );
    assert_eq!(reach(&mut state, "x/a", 80), ["x/a", "x/b"], "policies add up");
    state.set_policy(key("x/deny"), None);
    state.set_policy(key("x/open"), None);
    assert_eq!(reach(&mut state, "x/a", 80).len(), 4);
    assert!(state.peers.is_empty() && !state.has_policies());
    assert_eq!(
        state.rules.full(&BTreeSet::new()),
        super::State::new(Default::default()).rules.full(&BTreeSet::new())
    );
}

#[test]
fn peers_follow_their_labels() {
    let mut state = state();
    let from = json!([{"namespaceSelector": {"matchLabels": {"ns": "y"}}, "podSelector": {"matchLabels": {"app": "a"}}}]);
    apply(&mut state, "x/p", json!({"podSelector": {}, "ingress": [{"from": from}]}));
    assert_eq!(reach(&mut state, "x/b", 80), ["x/b", "y/a"]);
    assert_eq!(state.needed(), Needed::Of(["y".into()].into()));
    let mut renamed = pod("y/b", "10.1.1.2").unwrap();
    renamed.labels = vec![("app".into(), "a".into())];
    state.set_pod(key("y/b"), Some(renamed));
    assert_eq!(reach(&mut state, "x/b", 80), ["x/b", "y/a", "y/b"]);
    state.set_namespace("y", Some(Vec::new()));
    assert_eq!(reach(&mut state, "x/b", 80), ["x/b"]);
    state.set_namespace("y", Some(vec![("ns".into(), "y".into())]));
    state.set_pod(key("y/a"), None);
    assert_eq!(reach(&mut state, "x/b", 80), ["x/b", "y/b"]);
    state.keep_pods(&Needed::Of(BTreeSet::new()));
    assert_eq!(reach(&mut state, "x/b", 80), ["x/b"]);
}

#[test]
fn named_ports_resolve_on_the_destination_pod() {
    let mut state = state();
    let rule = json!([{"ports": [{"port": "http"}, {"port": 90, "endPort": 92}]}]);
    apply(&mut state, "x/in", json!({"podSelector": {}, "ingress": rule}));
    for (to, port, expected) in
        [("x/a", 80, 4), ("x/a", 8080, 1), ("x/b", 8080, 4), ("x/b", 80, 1), ("x/b", 91, 4), ("x/b", 93, 1)]
    {
        assert_eq!(reach(&mut state, to, port).len(), expected, "{to} {port}");
    }
    state.set_policy(key("x/in"), None);
    apply(
        &mut state,
        "x/out",
        json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"ports": [{"port": "http"}]}]}),
    );
    assert_eq!(reach(&mut state, "y/b", 8080).len(), 4);
    assert_eq!(reach(&mut state, "y/b", 80), ["y/a", "y/b"]);
    assert_eq!(reach(&mut state, "y/a", 80).len(), 4);
    let udp = Packet { from: "10.1.0.1", to: "10.1.1.1", protocol: "udp", port: 80 };
    assert!(!Filter::of(&mut state).passes(udp));
}

#[test]
fn ip_blocks_have_exceptions() {
    let mut state = state();
    let to = json!([{"ipBlock": {"cidr": "10.1.0.0/16", "except": ["10.1.1.2/32"]}}]);
    apply(&mut state, "x/out", json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"to": to}]}));
    assert_eq!(reach(&mut state, "y/a", 80).len(), 4);
    assert_eq!(reach(&mut state, "y/b", 80), ["y/a", "y/b"]);
    let outside = Packet { from: "10.1.0.1", to: "192.0.2.1", protocol: "tcp", port: 80 };
    assert!(!Filter::of(&mut state).passes(outside));
}

#[test]
fn a_pod_waits_for_its_policies() {
    let mut state = state();
    let web = key("x/web");
    assert!(!state.is_enforced(&web, 0), "nothing is known yet");
    state.is_complete = true;
    assert!(state.is_enforced(&web, 0), "there is no policy");
    apply(&mut state, "x/deny", json!({"podSelector": {}}));
    state.set_address(web.clone(), "new", "10.1.0.9".parse().unwrap());
    assert!(!state.is_enforced(&web, state.revision()), "the API has not told of it");
    state.set_local(web.clone(), pod("x/web", ""));
    let revision = state.revision();
    assert_eq!([revision - 1, revision].map(|applied| state.is_enforced(&web, applied)), [false, true]);
    let packet = Packet { from: "10.1.0.1", to: "10.1.0.9", protocol: "tcp", port: 80 };
    assert!(!Filter::of(&mut state).passes(packet), "its address is known before the API has it");
    state.clear_address(web.clone(), "old");
    assert!(!Filter::of(&mut state).passes(packet), "an earlier pod of this name had another sandbox");
    state.clear_address(web.clone(), "new");
    assert!(Filter::of(&mut state).passes(packet), "another pod may have the address now");
    state.set_local(web, None);
    state.render_dirty();
    assert_eq!(state.local.len(), 2);
}

/// The ingress's own verdict and the rules of the pod's node must agree.
#[test]
fn the_ingress_is_a_pod_of_kube_system_with_the_addresses_of_its_node() {
    use crate::Access::{AsNode, AsPod, Closed};

    let host = crate::IngressHost {
        pod_cidr: "10.1.7.0/24".parse().unwrap(),
        address: "192.0.2.7".parse().unwrap(),
    };
    let mut state = state();
    state.set_namespace("kube-system", Some(vec![("ns".into(), "system".into())]));
    state.set_ingress("edge", Some(host), [80].into());
    let access = |state: &State, namespace, endpoint: &str| {
        state.ingress_access(Some(host), namespace, endpoint.parse().unwrap(), || "10.1.7.0".parse().ok())
    };

    let labelled = json!({"matchLabels": {"app.kubernetes.io/name": "orlop-ingress"}});
    let system = json!({"namespaceSelector": {"matchLabels": {"ns": "system"}}, "podSelector": labelled});
    let block = |cidr: &str| json!({"from": [{"ipBlock": {"cidr": cidr}}]});
    for (rule, expected) in [
        (json!({}), AsNode),
        (json!({"from": [{"podSelector": labelled}]}), Closed),
        (json!({"from": [{"namespaceSelector": {"matchLabels": {"ns": "y"}}}]}), Closed),
        (json!({"from": [{"namespaceSelector": {}, "podSelector": {"matchLabels": {"app": "a"}}}]}), Closed),
        (json!({"from": [system], "ports": [{"port": 81}, {"port": 80, "protocol": "UDP"}]}), Closed),
        (block("10.1.7.0/32"), AsNode),
        (block("10.1.7.1/32"), AsPod),
        (block("192.0.2.0/24"), AsPod),
        (block("10.1.8.0/24"), Closed),
        (json!({"from": [{"ipBlock": {"cidr": "192.0.2.0/24", "except": ["192.0.2.7/32"]}}]}), Closed),
        (json!({"from": [{"namespaceSelector": {}}]}), AsPod),
        (json!({"from": [system], "ports": [{"port": "http"}]}), AsPod),
    ] {
        apply(&mut state, "x/p", json!({"podSelector": {}, "ingress": [rule]}));
        assert_eq!(access(&state, "x", "10.1.0.1:80"), expected, "{rule}");

        let filter = Filter::of(&mut state);
        let passes = |from| filter.passes(Packet { from, to: "10.1.0.1", protocol: "tcp", port: 80 });
        assert_eq!(passes("10.1.7.0"), expected == AsNode, "{rule}");
        assert_eq!(passes("10.1.7.255"), expected != Closed, "{rule}");
    }

    assert_eq!(access(&state, "x", "[fd00:244::a01:1]:80"), AsPod);
    assert_eq!(access(&state, "y", "10.1.0.1:80"), Closed, "an EndpointSlice of another namespace");
    assert_eq!(access(&state, "y", "10.1.1.1:80"), AsNode, "no policy selects it");

    apply(&mut state, "y/deny", json!({"podSelector": {}}));
    assert_eq!(access(&state, "y", "10.1.1.1:80"), Closed, "a pod of another node");
}

/// The ingress's own verdict about a pod of its node, and the rules for the ingress of another node, must agree.
#[test]
fn egress_rules_see_the_ingress_on_the_ports_of_its_node() {
    let host = crate::IngressHost {
        pod_cidr: "10.1.7.0/24".parse().unwrap(),
        address: "192.0.2.7".parse().unwrap(),
    };
    let mut state = state();
    state.set_namespace("kube-system", Some(Vec::new()));
    state.set_ingress("edge", Some(host), [80].into());

    let everybody = json!({"namespaceSelector": {}});
    for (rules, expected) in [
        (json!([]), false),
        (json!([{"to": [{"podSelector": {}}]}]), false),
        (json!([{"to": [{"ipBlock": {"cidr": "192.0.2.7/32"}}]}]), true),
        (json!([{"to": [{"ipBlock": {"cidr": "192.0.2.8/32"}}]}]), false),
        (json!([{"to": [everybody], "ports": [{"port": 443}, {"port": "http"}]}]), false),
        (json!([{"to": [everybody]}]), true),
    ] {
        apply(&mut state, "x/p", json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": rules}));
        let is_admitted =
            state.admits_client(Some(host), "10.1.0.1".parse().unwrap(), "192.0.2.7:80".parse().unwrap());
        assert_eq!(is_admitted, expected, "{rules}");

        let packet = Packet { from: "10.1.0.1", to: "192.0.2.7", protocol: "tcp", port: 80 };
        assert_eq!(Filter::of(&mut state).passes(packet), expected, "{rules}");
    }

    let ssh = Packet { from: "10.1.0.1", to: "192.0.2.7", protocol: "tcp", port: 22 };
    assert!(!Filter::of(&mut state).passes(ssh), "a selector opens no other port of the node");
}
