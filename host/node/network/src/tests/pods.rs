//! Tests the pod network on a real kernel: bridge, addresses, masquerading and host ports.

use crate::{Attachment, Config, HostPort, Ipv4Net, Network, NetworkError, Protocol};
use orlop_testkit::netns::{Host, Netns, at, wait_until};
use std::collections::HashSet;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

trait Operate {
    fn open(&self, config: &Config) -> Network;
    fn attach(&self, network: &Network, pod: &str, netns: &Netns) -> Result<Attachment, NetworkError>;
    fn detach(&self, network: &Network, pod: &str);
    fn host_ports(&self, network: &Network, pod: &str, ports: &[HostPort]) -> Result<(), NetworkError>;
}

impl Operate for Host {
    fn open(&self, config: &Config) -> Network {
        let config = config.clone();
        self.block(async move { Network::open(config).await }).unwrap()
    }

    fn attach(&self, network: &Network, pod: &str, netns: &Netns) -> Result<Attachment, NetworkError> {
        let (network, pod, path) = (network.clone(), pod.to_owned(), netns.path());
        self.block(async move { network.attach(&pod, &path).await })
    }

    fn detach(&self, network: &Network, pod: &str) {
        let (network, pod) = (network.clone(), pod.to_owned());
        self.block(async move { network.detach(&pod).await }).unwrap();
    }

    fn host_ports(&self, network: &Network, pod: &str, ports: &[HostPort]) -> Result<(), NetworkError> {
        let (network, pod, ports) = (network.clone(), pod.to_owned(), ports.to_vec());
        self.block(async move { network.set_host_ports(&pod, ports).await })
    }
}

/// A host port that is forwarded to port 8080 of a pod.
const fn port(protocol: Protocol, host_port: u16) -> HostPort {
    HostPort { protocol, host_ip: None, host_port, container_port: 8080 }
}

fn config(state: &Path, cidr: &str) -> Config {
    Config::new(cidr.parse::<Ipv4Net>().unwrap(), state.join("network"))
}

#[test]
fn pods_reach_each_other_and_the_outside() {
    let temp = tempfile::tempdir().unwrap();
    let host = Host::new();
    let outside = Netns::new();
    host.netns.connect("uplink", "192.0.2.1/24", &outside, "192.0.2.9/24");
    host.netns.ip("route add default via 192.0.2.9");
    let config = config(temp.path(), "10.77.0.0/24");
    let network = host.open(&config);
    assert_eq!(network.gateway().unwrap().to_string(), "10.77.0.1");
    let (a, b) = (Netns::new(), Netns::new());
    let ip = |attachment: Attachment| attachment.addresses[0].to_string();
    let a_ip = ip(host.attach(&network, "ns/a", &a).unwrap());
    let b_ip = ip(host.attach(&network, "ns/b", &b).unwrap());
    assert_eq!((a_ip.as_str(), b_ip.as_str()), ("10.77.0.2", "10.77.0.3"));
    a.serve("a", 8080);
    b.serve("b", 8080);
    outside.serve("outside", 9090);
    host.netns.serve("host", 7070);

    let found = a.dial(at(&b_ip, 8080)).unwrap();
    assert_eq!(
        (found.server.as_str(), found.seen.as_str()),
        ("b", a_ip.as_str()),
        "no address is changed between pods"
    );
    assert_eq!(a.ask_udp(5353, at(&b_ip, 8080), 3).as_deref(), Some("b"));
    let found = host.netns.dial(at(&a_ip, 8080)).unwrap();
    assert_eq!((found.server.as_str(), found.seen.as_str()), ("a", "10.77.0.1"));
    assert_eq!(a.dial(at("10.77.0.1", 7070)).unwrap().server, "host");
    // The outside has no route to pods, so outgoing traffic is masqueraded with the host's address.
    let found = a.dial(at("192.0.2.9", 9090)).unwrap();
    assert_eq!((found.server.as_str(), found.seen.as_str()), ("outside", "192.0.2.1"));

    host.host_ports(&network, "ns/a", &[port(Protocol::Tcp, 80)]).unwrap();
    assert_eq!(outside.dial(at("192.0.2.1", 80)).unwrap().server, "a");
    assert_eq!(host.netns.dial(at("127.0.0.1", 80)).unwrap().server, "a");
    assert_eq!(b.dial(at("192.0.2.1", 80)).unwrap().server, "a");
    assert_eq!(
        a.dial(at("192.0.2.1", 80)).unwrap().server,
        "a",
        "a pod reaches itself through the host's port"
    );
    let refused = host.host_ports(&network, "ns/x", &[]);
    assert!(matches!(refused, Err(NetworkError::NotAttached { .. })));
    host.detach(&network, "ns/a");
    assert!(outside.dial(at("192.0.2.1", 80)).is_err(), "the port went with the pod");
    drop(network);
    // Cleanup removes everything and is idempotent.
    for _ in 0..2 {
        let config = config.clone();
        host.block(async move { Network::cleanup_all(config).await }).unwrap();
    }
    assert!(!host.netns.command("iptables-save").contains("ORLOP"));
    let links = host.netns.ip("-brief link");
    assert!(!links.contains("orlop0") && !links.contains("veth"), "{links}");
    assert!(!config.state.exists());
    assert!(b.ip("-brief link").lines().count() == 1, "only the loopback interface is left");
}

#[test]
fn only_the_host_and_its_pods_reach_its_dns() {
    let temp = tempfile::tempdir().unwrap();
    let host = Host::new();
    let outside = Netns::new();
    host.netns.connect("uplink", "192.0.2.1/24", &outside, "192.0.2.9/24");
    // The host's firewall drops all incoming traffic.
    host.netns.command("iptables -A INPUT -i lo -j ACCEPT");
    host.netns.command("iptables -P INPUT DROP");
    let dns = Some("10.96.0.10:10053".parse().unwrap());
    let network = host.open(&Config { dns, ..config(temp.path(), "10.79.0.0/24") });
    let pod = Netns::new();
    host.attach(&network, "pod", &pod).unwrap();
    host.netns.serve("dns", 10053);

    let found = pod.dial(at("10.96.0.10", 53)).unwrap();
    assert_eq!((found.server.as_str(), found.seen.as_str()), ("dns", "10.79.0.2"));
    assert_eq!(host.netns.dial(at("10.96.0.10", 53)).unwrap().server, "dns");
    host.netns.command("iptables -P INPUT ACCEPT");
    assert_eq!(outside.dial(at("192.0.2.1", 10053)).unwrap().server, "dns", "it listens everywhere here");
    outside.ip("route add 10.96.0.10 via 192.0.2.1");
    for port in [53, 10053] {
        assert!(outside.dial(at("10.96.0.10", port)).is_err(), "{port}");
    }
}

#[test]
fn pods_are_recovered_after_a_crash() {
    let temp = tempfile::tempdir().unwrap();
    let host = Host::new();
    let config = config(temp.path(), "10.78.0.0/29");
    let network = host.open(&config);
    let pods: Vec<Netns> = (0..5).map(|_| Netns::new()).collect();
    let mut addresses = Vec::new();
    for (n, netns) in pods.iter().enumerate() {
        addresses.push(host.attach(&network, &format!("p{n}"), netns).unwrap());
    }
    let sixth = Netns::new();
    let error = host.attach(&network, "p5", &sixth).unwrap_err();
    assert_eq!(error.to_string(), "no IP addresses available in the pod network 10.78.0.0/29");
    pods[0].serve("zero", 80);
    let mut open = pods[1].dial(at("10.78.0.2", 80)).unwrap();
    // The process crashes. Meanwhile, the sandbox of p3 dies and that of p4 is recreated.
    drop(network);
    let mut pods = pods;
    pods.remove(3);
    wait_until("the interface of a dead sandbox is gone", || {
        host.netns.ip("-brief link show type veth").lines().count() == 4
    });
    let network = host.open(&config);
    assert!(open.echo("still here").unwrap(), "connections go on");
    let net = network.clone();
    let known: Vec<String> =
        host.block(async move { net.attached().await }).unwrap().into_iter().map(|(pod, _)| pod).collect();
    assert_eq!(known, ["p0", "p1", "p2", "p4"]);
    for n in [0, 1, 2] {
        assert_eq!(
            host.attach(&network, &format!("p{n}"), &pods[n]).unwrap(),
            addresses[n],
            "attaching again changes nothing"
        );
    }
    assert!(open.echo("and here").unwrap());
    let recreated = Netns::new();
    assert_eq!(
        host.attach(&network, "p4", &recreated).unwrap(),
        addresses[4],
        "a new sandbox keeps the pod's address"
    );
    recreated.serve("recreated", 80);
    assert_eq!(pods[0].dial(at(&addresses[4].addresses[0].to_string(), 80)).unwrap().server, "recreated");
    // The dead pod's address is free.
    assert_eq!(host.attach(&network, "p5", &sixth).unwrap().addresses, addresses[3].addresses);
    let net = network.clone();
    let keep = HashSet::from(["p0".to_owned(), "p1".to_owned()]);
    let gone = host.block(async move { net.retain(keep).await }).unwrap();
    assert_eq!(gone, ["p2", "p5", "p4"]);
    assert_eq!(host.netns.ip("-brief link show type veth").lines().count(), 2);
    host.detach(&network, "never attached");
    // Attaching a missing sandbox leaves nothing behind.
    let net = network.clone();
    let failed = host.block(async move { net.attach("ghost", Path::new("/proc/1/ns/nothing")).await });
    assert!(matches!(failed, Err(NetworkError::Link(_))));
    assert_eq!(host.netns.ip("-brief link show type veth").lines().count(), 2);
}

#[test]
fn attaching_is_quick() {
    let temp = tempfile::tempdir().unwrap();
    let host = Host::new();
    let service_cidr = Some("10.96.0.0/12".parse().unwrap());
    let check = Duration::from_millis(100);
    let network = host.open(&Config { service_cidr, check, ..config(temp.path(), "10.79.0.0/24") });
    // This host has no default route.
    let leads_to_services = || host.netns.ip("route").contains("10.96.0.0/12 dev orlop0");
    assert!(leads_to_services());
    host.netns.ip("route del 10.96.0.0/12");
    wait_until("the route to Services is back", leads_to_services);
    let pods: Vec<Netns> = (0..20).map(|_| Netns::new()).collect();
    let started = Instant::now();
    for (n, pod) in pods.iter().enumerate() {
        host.attach(&network, &format!("pod-{n}"), pod).unwrap();
    }
    println!("{:?} for each pod", started.elapsed() / 20);
    let error = {
        let (mut other, bridge) = (config(temp.path(), "10.80.0.0/24"), "lo".to_owned());
        other.bridge = bridge;
        other.state = temp.path().join("other");
        host.block(async move { Network::open(other).await }).err().unwrap()
    };
    assert!(error.to_string().contains("exists and is not a bridge"), "{error}");
}

/// Runs a test of this file in a child process, with `programs` first on its `PATH`.
fn run_with(programs: &Path, test: &str) {
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    let status = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", &format!("tests::pods::{test}"), "--nocapture", "--test-threads=1"])
        .env("PATH", path)
        .env(PROGRAMS, programs)
        // Otherwise the legacy backend uses a host-wide lock file.
        .env("XTABLES_LOCKFILE", programs.join("lock"))
        .status()
        .unwrap();
    assert!(status.success(), "{test}: {status}");
}

/// The environment variable with the directory of [`run_with`].
const PROGRAMS: &str = "ORLOP_NETWORK_TEST_PROGRAMS";

/// A host with one pod, whose default forwarding policy is to drop.
struct Strict {
    host: Host,
    outside: Netns,
    pod: Netns,
    network: Network,
    _temp: tempfile::TempDir,
}

impl Strict {
    fn new() -> Self {
        let temp = tempfile::tempdir().unwrap();
        let (host, outside, pod) = (Host::new(), Netns::new(), Netns::new());
        host.netns.connect("uplink", "192.0.2.1/24", &outside, "192.0.2.9/24");
        host.netns.ip("route add default via 192.0.2.9");
        host.netns.command("iptables -P FORWARD DROP");
        host.netns.command("iptables -A FORWARD -s 203.0.113.0/24 -j DROP");
        let config = Config { check: Duration::from_millis(200), ..config(temp.path(), "10.77.0.0/24") };
        let network = host.open(&config);
        host.attach(&network, "ns/a", &pod).unwrap();
        host.host_ports(&network, "ns/a", &[port(Protocol::Tcp, 80)]).unwrap();
        pod.serve("a", 8080);
        outside.serve("outside", 9090);
        Self { host, outside, pod, network, _temp: temp }
    }

    /// Our rules, without the mark of the last write.
    fn rules(&self) -> Vec<String> {
        let saved = self.host.netns.command("iptables-save");
        let ours = |line: &&str| line.contains("ORLOP") && !line.contains("CANARY") && !line.starts_with(':');
        let mut rules: Vec<String> = saved.lines().filter(ours).map(str::to_owned).collect();
        // The order matters within a chain, but not between chains.
        rules.sort_by_key(|rule| rule.split(' ').nth(1).map(str::to_owned));
        rules
    }

    fn load(&self, rules: &str) {
        let script = format!("iptables-restore <<'END'\n{rules}\nEND");
        let done = self.host.netns.run(move || Command::new("sh").args(["-c", &script]).status().unwrap());
        assert!(done.success());
    }

    fn assert_connected(&self, host_port: u16) {
        assert_eq!(self.pod.dial(at("192.0.2.9", 9090)).unwrap().seen, "192.0.2.1");
        assert_eq!(self.outside.dial(at("192.0.2.1", host_port)).unwrap().server, "a");
    }
}

#[test]
fn removed_rules_are_restored() {
    let world = Strict::new();
    let rules = world.rules();
    assert_eq!(rules.iter().filter(|r| r.contains("-j ORLOP")).count(), 9, "{rules:?}");
    world.assert_connected(80);
    let saved = world.host.netns.command("iptables-save");
    let foreign = "-A FORWARD -s 203.0.113.0/24 -j DROP";
    for damage in [
        "iptables -F",
        "iptables -t nat -F",
        "iptables -t mangle -F",
        "iptables -F FORWARD",
        "iptables -t nat -F ORLOP-MASQUERADE",
        "iptables -t nat -D OUTPUT -m addrtype --dst-type LOCAL -j ORLOP-HOSTPORTS",
    ] {
        world.host.netns.command(damage);
        wait_until(&format!("the rules are back after {damage}"), || world.rules() == rules);
        world.assert_connected(80);
    }
    // A firewall starts and ends its chains with an unconditional reject. Our jumps go before it.
    world.load(&format!(
        "*filter\n:FORWARD DROP [0:0]\n{foreign}\n-A FORWARD -j REJECT --reject-with icmp-host-prohibited\nCOMMIT\n*nat\nCOMMIT"
    ));
    wait_until("the rules are restored after a firewall has started", || world.rules() == rules);
    world.assert_connected(80);
    let forward = world.host.netns.command("iptables -S FORWARD");
    let forward: Vec<&str> = forward.lines().skip(1).collect();
    assert_eq!(forward.len(), 3, "{forward:?}");
    assert_eq!(forward[0], foreign);
    assert!(forward[1].contains("ORLOP-FORWARD") && forward[2].contains("-j REJECT"), "{forward:?}");
    // A ruleset that was saved when the pod had another port.
    world.host.host_ports(&world.network, "ns/a", &[port(Protocol::Tcp, 81)]).unwrap();
    let rules = world.rules();
    world.load(&saved);
    wait_until("outdated rules are replaced", || world.rules() == rules);
    world.assert_connected(81);
    assert!(world.outside.dial(at("192.0.2.1", 80)).is_err());
    assert!(world.host.netns.command("iptables -S FORWARD").contains(foreign), "the rules of others stay");
}

#[test]
fn rules_are_restored_with_the_legacy_backend() {
    let programs = tempfile::tempdir().unwrap();
    for name in ["iptables", "iptables-save", "iptables-restore"] {
        let legacy = name.replace("iptables", "iptables-legacy");
        let found = ["/usr/sbin", "/sbin", "/usr/bin"].map(|directory| Path::new(directory).join(&legacy));
        let found =
            found.iter().find(|file| file.exists()).expect("the package iptables brings both backends");
        symlink(found, programs.path().join(name)).unwrap();
    }
    run_with(programs.path(), "removed_rules_are_restored");
}

/// Simulates another process that holds the xtables lock. It only runs as a child of the next test, with an
/// `iptables-restore` that is busy while a marker file exists.
#[test]
fn waits_while_the_ruleset_is_busy() {
    let Some(programs) = std::env::var_os(PROGRAMS) else { return };
    let busy = Path::new(&programs).join("busy");
    let world = Strict::new();
    let rules = world.rules();
    std::fs::write(&busy, "").unwrap();
    let refused = world.host.host_ports(&world.network, "ns/a", &[port(Protocol::Tcp, 81)]).unwrap_err();
    assert!(refused.to_string().contains("changing the firewall rules: the lock is held"), "{refused}");
    assert_eq!(world.rules(), rules, "the rules are unchanged");
    std::fs::remove_file(&busy).unwrap();
    wait_until("the port is there without a further request", || {
        world.rules().iter().any(|rule| rule.contains("--dport 81"))
    });
    assert_eq!(world.rules().len(), rules.len());
    world.assert_connected(81);
}

#[test]
fn a_busy_ruleset_is_not_mistaken_for_a_missing_rule() {
    let programs = tempfile::tempdir().unwrap();
    let file = programs.path().join("iptables-restore");
    let script = format!(
        "#!/bin/sh\n[ ! -e {0}/busy ] || {{ echo 'the lock is held' >&2; exit 4; }}\nPATH=${{PATH#*:}} exec iptables-restore \"$@\"\n",
        programs.path().display()
    );
    std::fs::write(&file, script).unwrap();
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o755)).unwrap();
    run_with(programs.path(), "waits_while_the_ruleset_is_busy");
}

#[test]
fn udp_clients_of_host_ports_follow_the_pods() {
    let temp = tempfile::tempdir().unwrap();
    let (host, outside) = (Host::new(), Netns::new());
    host.netns.connect("uplink", "192.0.2.1/24", &outside, "192.0.2.9/24");
    let network = host.open(&config(temp.path(), "10.77.0.0/24"));
    // The client keeps its source port, so its flow must be redirected after each change.
    let ask = || outside.ask_udp(4001, at("192.0.2.1", 5353), 1);
    assert_eq!(ask(), None);
    for name in ["a", "b"] {
        let pod = Netns::new();
        pod.serve(name, 8080);
        host.attach(&network, name, &pod).unwrap();
        host.host_ports(&network, name, &[port(Protocol::Udp, 5353)]).unwrap();
        wait_until(&format!("the client is led to {name}"), || ask().as_deref() == Some(name));
        host.detach(&network, name);
        assert_eq!(ask(), None, "the port went with {name}");
    }
}
