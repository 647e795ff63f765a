//! Tests the pod network on a host with a firewall.

use crate::{Config, Ipv4Net, Network};
use orlop_testkit::netns::{Host, Netns, at, wait_until};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;

const API: u16 = 6443;
const INGRESS: u16 = 80;
const SSH: u16 = 22;

/// The ways in which firewalls end their chains.
const FIREWALLS: [&[&str]; 3] = [
    &["-A INPUT -j REJECT", "-A FORWARD -j REJECT"],
    &["-P INPUT DROP", "-P FORWARD DROP"],
    &["-N last", "-A last -j REJECT", "-A INPUT -j last", "-A FORWARD -j last"],
];

struct World {
    host: Host,
    outside: Netns,
    pod: Netns,
    own_ports: watch::Sender<BTreeSet<u16>>,
    _network: Network,
    _state: tempfile::TempDir,
}

impl World {
    fn new(rules: &[&str]) -> Self {
        let host = Host::new();
        let outside = Netns::new();
        host.netns.connect("uplink", "192.0.2.1/24", &outside, "192.0.2.9/24");
        for rule in rules {
            host.netns.command(&format!("iptables {rule}"));
        }
        for port in [API, INGRESS, SSH] {
            host.netns.serve("host", port);
        }

        let state = tempfile::tempdir().unwrap();
        let own_ports = watch::Sender::new(BTreeSet::from([API]));
        let config = Config {
            dns: "10.96.0.10:10053".parse().ok(),
            own_ports: own_ports.subscribe(),
            check: Duration::from_millis(100),
            ..Config::new("10.80.0.0/24".parse::<Ipv4Net>().unwrap(), state.path().join("network"))
        };

        let pod = Netns::new();
        let path = pod.path();
        let network = host.block(async move {
            let network = Network::open(config).await.unwrap();
            network.attach("pod", &path).await.unwrap();
            network
        });
        Self { host, outside, pod, own_ports, _network: network, _state: state }
    }
}

fn is_closed(from: &Netns, ip: &str, port: u16) -> bool {
    !from.reaches(at(ip, port), Duration::from_millis(300))
}

#[test]
fn pods_reach_the_ports_of_the_node_and_no_others() {
    for rules in FIREWALLS {
        let World { host, outside, pod, .. } = &World::new(rules);
        outside.serve("outside", 9090);
        pod.serve("pod", 8080);

        assert_eq!(pod.dial(at("192.0.2.1", API)).unwrap().server, "host", "{rules:?}");
        assert_eq!(pod.dial(at("192.0.2.9", 9090)).unwrap().server, "outside", "{rules:?}");
        assert_eq!(host.netns.dial(at("10.80.0.2", 8080)).unwrap().server, "pod", "{rules:?}");

        for address in ["192.0.2.1", "10.80.0.1", "10.96.0.10"] {
            assert!(is_closed(pod, address, SSH), "{address} {rules:?}");
        }
        assert!(is_closed(outside, "192.0.2.1", API), "{rules:?}");
    }
}

#[test]
fn an_address_of_the_pod_network_is_not_admitted_from_the_link() {
    let World { host, outside, .. } = &World::new(FIREWALLS[0]);
    outside.ip("addr add 10.80.0.77/32 dev eth0");
    outside.ip("route add 192.0.2.1/32 dev eth0 src 10.80.0.77");
    host.netns.ip("route add 10.80.0.77/32 dev uplink");
    assert!(is_closed(outside, "192.0.2.1", API));

    host.netns.command("iptables -I INPUT -s 10.80.0.77 -j ACCEPT");
    assert_eq!(outside.dial(at("192.0.2.1", API)).unwrap().seen, "10.80.0.77");
}

#[test]
fn a_port_is_open_while_the_node_serves_it_and_no_rule_denies_it() {
    let World { host, pod, own_ports, .. } = &World::new(FIREWALLS[0]);
    assert!(is_closed(pod, "192.0.2.1", INGRESS));

    own_ports.send_replace(BTreeSet::from([API, INGRESS]));
    wait_until("the port is admitted", || !is_closed(pod, "192.0.2.1", INGRESS));
    own_ports.send_replace(BTreeSet::from([API]));
    wait_until("the port is closed again", || is_closed(pod, "192.0.2.1", INGRESS));

    // A reload of the firewall, with a rule of its own against pods.
    own_ports.send_replace(BTreeSet::from([API, INGRESS]));
    host.netns.run(|| {
        let rules = "*filter\n:INPUT DROP\n-A INPUT -s 10.80.0.0/24 -p tcp --dport 80 -j REJECT\nCOMMIT\n";
        let script = format!("printf '{rules}' | iptables-restore");
        assert!(std::process::Command::new("sh").args(["-c", &script]).status().unwrap().success());
    });
    wait_until("the rules are restored", || !is_closed(pod, "192.0.2.1", API));
    assert!(is_closed(pod, "192.0.2.1", INGRESS));
}
