//! Compares the throughput of one TCP connection between pods on two hosts through the pod network with a connection
//! between the same pods over a plain VXLAN or WireGuard device created by `ip` and `wg`.
//!
//! Run by `cargo xtask bench network`, as root. The measurements alternate, because the host's speed varies.

#![allow(clippy::unwrap_used, reason = "a bench fails by panicking")]

use orlop_network::{Config, Ipv4Net, Mode, Network, Peer};
use orlop_testkit::netns::{Host, Netns, at, wait_until};
use orlop_testkit::noise::noise;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

const ROUNDS: usize = 40;
const ROUND: Duration = Duration::from_millis(200);
const PORT: u16 = 5001;

fn main() {
    if !orlop_tests::is_wanted("network") {
        return;
    }
    println!("machine noise: {}", noise());
    compare(Mode::Vxlan);
    compare(Mode::WireGuard);
}

fn compare(mode: Mode) {
    let world = World::new(mode);
    let rounds: Vec<(f64, f64)> = (0..ROUNDS)
        .map(|_| (throughput(&world.pods, "10.244.2.2"), throughput(&world.pods, "10.9.2.2")))
        .collect();
    println!(
        "pod → pod on another host: {:.2} Gbit/s; by plain {mode} {:.2} Gbit/s; ratio {:.2}",
        median(rounds.iter().map(|(ours, _)| *ours)),
        median(rounds.iter().map(|(_, plain)| *plain)),
        median(rounds.iter().map(|(ours, plain)| ours / plain)),
    );
}

/// Two hosts, each with a pod that has two routes to the other pod.
struct World {
    pods: [Netns; 2],
    networks: Vec<Network>,
    hosts: [Host; 2],
    _state: tempfile::TempDir,
}

impl World {
    fn new(mode: Mode) -> Self {
        let state = tempfile::tempdir().unwrap();
        let (hosts, pods) = ([Host::new(), Host::new()], [Netns::new(), Netns::new()]);
        hosts[0].netns.connect("eth0", "192.0.2.1/24", &hosts[1].netns, "192.0.2.2/24");
        let networks = [1, 2].map(|n| {
            let (host, pod) = (&hosts[n - 1], &pods[n - 1]);
            let mut config = Config::new(range(n), state.path().join(n.to_string()));
            config.direct = vec!["10.244.0.0/16".parse().unwrap()];
            config.mode = mode;
            config.wireguard_device = format!("bench{n}");
            config.node_address = Some(at(&format!("192.0.2.{n}"), 0).ip());
            join_by_hand(&host.netns, pod, n, mode);
            host.block(async move { Network::open(config).await.unwrap() })
        });
        for (n, other) in [(1, 2), (2, 1)] {
            let peer = Peer {
                public_key: networks[other - 1].wireguard().borrow().public_key.clone(),
                ..Peer::new("other", format!("192.0.2.{other}").parse().unwrap(), vec![range(other)])
            };
            let (network, path) = (networks[n - 1].clone(), pods[n - 1].path());
            hosts[n - 1].block(async move {
                network.update_peers(vec![(peer.name.clone(), Some(peer))], true).await.unwrap();
                network.attach("pod", &path).await.unwrap();
            });
            if mode == Mode::WireGuard {
                let key = hosts[other - 1].netns.command(&format!("wg show plain{other} public-key"));
                let peer =
                    format!("peer {} endpoint 192.0.2.{other}:51820 allowed-ips 10.9.0.0/16", key.trim());
                hosts[n - 1].netns.command(&format!("wg set plain{n} {peer}"));
            }
        }
        Self { pods, networks: networks.into(), hosts, _state: state }
    }
}

impl Drop for World {
    /// Ends the processes of wireguard-go.
    fn drop(&mut self) {
        self.networks.clear();
        for (host, n) in self.hosts.iter().zip(1..) {
            sh(&host.netns, format!("ip link delete bench{n}; ip link delete plain{n}"));
        }
    }
}

fn sh(host: &Netns, script: String) {
    host.run(move || orlop_tests::succeed(std::process::Command::new("sh").args(["-c", &script])).unwrap());
}

fn range(n: usize) -> Ipv4Net {
    format!("10.244.{n}.0/24").parse().unwrap()
}

/// Sets up the reference route: `10.9.N.0/24`, a veth pair to the pod, a tunnel device and a route.
fn join_by_hand(host: &Netns, pod: &Netns, n: usize, mode: Mode) {
    let other = 3 - n;
    let mtu = if mode == Mode::Vxlan {
        host.ip(&format!(
            "link add plain{n} type vxlan id 7 dstport 4789 local 192.0.2.{n} remote 192.0.2.{other}"
        ));
        1450
    } else {
        sh(host, format!("ip link add plain{n} type wireguard || wireguard-go plain{n}"));
        sh(host, format!("wg genkey | wg set plain{n} listen-port 51820 private-key /dev/stdin"));
        1420
    };
    host.cable("plain-pod", pod, "eth1");
    for command in [
        format!("addr add 10.9.{n}.1/24 dev plain-pod"),
        format!("addr add 10.9.0.{n}/24 dev plain{n}"),
        format!("link set plain{n} mtu {mtu} up"),
        format!("route add 10.9.{other}.0/24 via 10.9.0.{other}"),
    ] {
        host.ip(&command);
    }
    pod.ip(&format!("addr add 10.9.{n}.2/24 dev eth1"));
    pod.ip(&format!("link set eth1 mtu {mtu}"));
    pod.ip(&format!("route add 10.9.{other}.0/24 via 10.9.{n}.1"));
}

/// Measures the throughput from the first pod to the second, in Gbit/s.
fn throughput([from, to]: &[Netns; 2], address: &str) -> f64 {
    let server = to.run(|| {
        let listener = TcpListener::bind(("0.0.0.0", PORT)).unwrap();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let (mut buffer, mut received) = (vec![0; 1 << 18], 0);
            let started = Instant::now();
            while let Ok(n @ 1..) = stream.read(&mut buffer) {
                received += n;
            }
            received as f64 * 8.0 / started.elapsed().as_secs_f64() / 1e9
        })
    });
    let to = at(address, PORT);
    let mut stream = None;
    wait_until("the pods reach each other", || {
        stream = from.run(move || TcpStream::connect_timeout(&to, Duration::from_secs(1)).ok());
        stream.is_some()
    });
    let mut stream = stream.unwrap();
    let (buffer, started) = (vec![0; 1 << 17], Instant::now());
    while started.elapsed() < ROUND {
        stream.write_all(&buffer).unwrap();
    }
    drop(stream);
    server.join().unwrap()
}

fn median(samples: impl Iterator<Item = f64>) -> f64 {
    let mut samples: Vec<f64> = samples.collect();
    samples.sort_by(f64::total_cmp);
    samples[samples.len() / 2]
}
