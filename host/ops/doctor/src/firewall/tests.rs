use super::chains::{Family, Hook, Packet, Table};
use super::peers::Peer;
use super::{iptables, known_peers, nftables};
use crate::notes::{Members, Run};
use serde_json::{Value, json};

fn pod_to_api() -> Packet {
    Packet {
        hook: Hook::Input,
        family: Family::V4,
        in_interface: Some("orlop0".to_owned()),
        out_interface: None,
        source: "10.244.0.2".parse().ok(),
        destination: None,
        protocol: "tcp",
        port: 6443,
        connection: &["new", "dnat"],
    }
}

fn drops(table: &Table) -> bool {
    table.base_chains.iter().any(|base| table.drops(base, &pod_to_api()))
}

#[test]
fn an_iptables_chain_is_reported_only_if_no_path_accepts() {
    for (policy, rules, expected) in [
        ("ACCEPT", "", false),
        ("DROP", "", true),
        ("DROP", "-A INPUT -i lo -j ACCEPT\n-A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT", true),
        ("DROP", "-A INPUT -i orlop+ -j ACCEPT", false),
        ("DROP", "-A INPUT ! -s 10.244.0.0/16 -j ACCEPT", true),
        ("DROP", "-A INPUT -p tcp -m multiport --dports 22,6000:7000 -j ACCEPT", false),
        ("DROP", "-A INPUT -p udp -m udp --dport 6443 -j ACCEPT", true),
        ("DROP", r#"-A INPUT -m comment --comment "a \" -j ACCEPT b" -j LOG"#, true),
        ("DROP", "-A INPUT -m set --match-set nodes src -j ACCEPT", false),
        ("ACCEPT", "-A INPUT -m set --match-set banned src -j DROP", false),
        ("ACCEPT", "-A INPUT -p tcp -j REJECT --reject-with tcp-reset\n-A INPUT -j ACCEPT", true),
        ("ACCEPT", "-A INPUT -j A\n-A A -m addrtype --dst-type LOCAL -j RETURN\n-A A -j DROP", false),
        ("ACCEPT", "-A INPUT -j A\n-A INPUT -j DROP\n-A A -j RETURN\n-A A -j ACCEPT", true),
        ("ACCEPT", "-A INPUT -g A\n-A INPUT -j DROP", false),
    ] {
        let saved = format!("*filter\n:INPUT {policy} [0:0]\n{rules}\nCOMMIT\n");
        assert_eq!(drops(&iptables::parse("iptables", Family::V4, &saved)), expected, "{saved}");
        assert!(!drops(&iptables::parse("ip6tables", Family::V6, &saved)));
    }
}

fn listing(flags: &[&str], statements: &Value) -> nftables::Listing {
    let listing = json!({"nftables": [
        {"table": {"family": "inet", "name": "t", "flags": flags}},
        {"set": {"name": "pods", "elem": [{"prefix": {"addr": "10.244.0.0", "len": 16}}]}},
        {"set": {"name": "empty"}},
        {"chain": {"family": "inet", "table": "t", "name": "in", "type": "filter", "hook": "input", "policy": "drop"}},
        {"rule": {"chain": "in", "expr": statements}},
    ]});
    serde_json::from_value(listing).unwrap()
}

#[test]
fn an_nftables_chain_is_reported_only_if_no_path_accepts() {
    let accept = json!({"accept": null});
    let header = |protocol, field| json!({"payload": {"protocol": protocol, "field": field}});
    let accept_if = |left, op, right| json!([{"match": {"left": left, "op": op, "right": right}}, accept]);
    let by_state =
        |state| json!([{"vmap": {"key": {"ct": {"key": "state"}}, "data": {"set": [[state, accept]]}}}]);

    for (statements, expected) in [
        (accept_if(header("ip", "saddr"), "==", json!("@pods")), false),
        (accept_if(header("ip", "saddr"), "==", json!("@empty")), true),
        (accept_if(header("ip6", "saddr"), "!=", json!("::1")), true),
        (accept_if(header("tcp", "dport"), "==", json!({"set": [22, {"range": [6000, 7000]}]})), false),
        (accept_if(header("udp", "dport"), "==", json!(6443)), true),
        (accept_if(header("icmp", "type"), "==", json!("echo-request")), true),
        (accept_if(json!({"meta": {"key": "iifname"}}), "==", json!("orlop*")), false),
        (accept_if(json!({"meta": {"key": "mark"}}), "==", json!(1)), false),
        (accept_if(json!({"ct": {"key": "status"}}), "in", json!("dnat")), false),
        (by_state("established"), true),
        (by_state("new"), false),
    ] {
        assert_eq!(drops(&nftables::parse(&listing(&[], &statements)).unwrap()), expected, "{statements}");
    }
    assert!(nftables::parse(&listing(&["dormant"], &json!([]))).is_none());
}

#[test]
fn peers_are_the_other_nodes_whose_source_address_is_known() {
    let run = Run { address: "10.0.0.1".parse().ok(), ..Run::default() };
    let record =
        json!({"virtualIp": "10.0.0.9", "masters": ["https://10.0.0.9:6443", "https://10.0.0.2:6443"]});
    let node = |addresses: &[(&str, &str)]| {
        let addresses: Value =
            addresses.iter().map(|(kind, ip)| json!({"type": kind, "address": ip})).collect();
        json!({"status": {"addresses": addresses}})
    };
    let nodes = [
        node(&[("InternalIP", "10.0.0.1")]),
        node(&[("InternalIP", "10.0.0.2")]),
        node(&[("InternalIP", "10.0.0.3")]),
        node(&[("InternalIP", "10.0.0.4"), ("ExternalIP", "192.0.2.4")]),
    ];

    let peer = |ip: &str, is_master| Peer { address: ip.parse().ok(), is_master };
    let peers = known_peers(
        &run,
        &Members::default(),
        &serde_json::from_value(record).unwrap(),
        &nodes.map(crate::read::decoded),
    );
    assert_eq!(peers, [peer("10.0.0.2", true), peer("10.0.0.3", false)]);
}
