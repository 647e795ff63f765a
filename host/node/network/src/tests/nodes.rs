//! Tests pods on several nodes with a real kernel. The hosts are joined by a switch or a router, and each has its
//! network, a route controller and a proxy.

use super::source_ports::seen;
use crate::{Config, Mode, Network, NetworkError, Peer, RouteController};
use orlop_apimachinery::Gvr;
use orlop_client::{DeleteOptions, ResourceRef};
use orlop_proxy::Proxy;
use orlop_testkit::MemoryApi;
use orlop_testkit::netns::{Connection, Host, Netns, at, wait_until};
use orlop_types::resources::{ENDPOINT_SLICES, NODES, SERVICES};
use serde_json::{Value, json};
use std::net::UdpSocket;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// A node with one pod, `10.244.N.2`.
struct Node {
    name: String,
    host: Host,
    pod: Netns,
    config: Config,
    network: Option<Network>,
    cancel: CancellationToken,
}

impl Node {
    /// Creates only the host, so that its links can be set up before its network.
    fn new(n: usize, address: &str, mode: Mode, temp: &tempfile::TempDir) -> Self {
        let mut config = Config::new(None, temp.path().join(n.to_string()));
        config.direct = vec!["10.244.0.0/16".parse().unwrap()];
        config.mode = mode;
        config.wireguard_device = format!("wg{n}{}", temp.path().file_name().unwrap().display());
        config.node_address = Some(address.parse().unwrap());
        config.check = Duration::from_millis(200);
        let (host, pod, cancel) = (Host::new(), Netns::new(), CancellationToken::new());
        // The strictest host: it drops forwarded packets by default and uses strict reverse path filtering.
        host.netns.command("iptables -P FORWARD DROP");
        host.netns.run(|| std::fs::write("/proc/sys/net/ipv4/conf/all/rp_filter", "1").unwrap());
        Self { name: format!("node-{n}"), host, pod, config, network: None, cancel }
    }

    fn open(&mut self) {
        let config = self.config.clone();
        self.network = Some(self.host.block(async move { Network::open(config).await }).unwrap());
    }

    fn follow(&mut self, api: &MemoryApi) {
        self.cancel = CancellationToken::new();
        let cidrs = tokio::sync::watch::channel(self.config.direct.clone()).1;
        let controller = RouteController::new(api.client(), self.network.clone().unwrap(), &self.name, cidrs);
        let cancel = self.cancel.clone();
        self.host.spawn(async move { controller.run(cancel).await });
    }

    fn attach(&self, name: &str, pod: &Netns) -> Result<String, NetworkError> {
        let (network, name, path) = (self.network.clone().unwrap(), name.to_owned(), pod.path());
        let attached = self.host.block(async move { network.attach(&name, &path).await });
        attached.map(|attachment| attachment.addresses[0].to_string())
    }

    /// Simulates the exit of the process.
    fn stop(&mut self) {
        self.cancel.cancel();
        // The next process finds the podCIDR in its saved Node.
        if let Some(network) = self.network.take() {
            self.config.pod_cidr = network.pod_cidr();
        }
    }

    /// Returns the entries that lead to other nodes.
    fn routes(&self) -> String {
        let mut all = self.host.netns.ip("route show proto 79");
        if self.config.mode == Mode::Vxlan {
            all += &self.host.netns.ip("neigh show nud permanent dev orlop-vxlan");
            all += &self.host.netns.command("bridge fdb show dev orlop-vxlan");
        }
        let mut lines: Vec<&str> = all.lines().collect();
        lines.sort_unstable();
        lines.join("\n")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.stop();
        // wireguard-go would keep the namespace alive.
        if self.config.mode == Mode::WireGuard {
            let config = self.config.clone();
            self.host.block(async move { Network::cleanup_all(config).await }).unwrap();
        }
    }
}

fn register(api: &MemoryApi, n: usize, address: &str) {
    api.put(
        &NODES,
        json!({
            "metadata": {"name": format!("node-{n}")},
            "spec": {"podCIDR": format!("10.244.{n}.0/24")},
            "status": {"addresses": [{"type": "InternalIP", "address": address}]},
        }),
    )
    .unwrap();
}

fn delete(api: &MemoryApi, node: &Node, name: &'static str) {
    let client = api.client();
    node.host.block(async move {
        client.delete(ResourceRef::new(&NODES, "", name), &DeleteOptions::default()).await.unwrap();
    });
}

/// Nodes 1 and 2 on a switch, and node 3 behind a router, each with a pod.
struct Cluster {
    api: MemoryApi,
    nodes: Vec<Node>,
    /// A host on the switch, which is also the router.
    outside: Netns,
    _links: Netns,
    temp: tempfile::TempDir,
}

/// Packets between namespaces are handled within the system call that sends them.
const SHORT: Duration = Duration::from_millis(200);

/// All ordered pairs of nodes.
const PAIRS: [(usize, usize); 6] = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];

const ADDRESSES: [&str; 3] = ["192.0.2.1", "192.0.2.2", "198.51.100.3"];

impl Cluster {
    /// Creates the hosts without their networks.
    fn new(mode: Mode) -> Self {
        let temp = tempfile::tempdir().unwrap();
        let nodes: Vec<Node> =
            ADDRESSES.iter().enumerate().map(|(n, address)| Node::new(n + 1, address, mode, &temp)).collect();
        let outside = Netns::new();
        let [one, two, three] = [0, 1, 2].map(|n: usize| &nodes[n].host.netns);
        let links =
            Netns::switch(&[(one, "192.0.2.1/24"), (two, "192.0.2.2/24"), (&outside, "192.0.2.9/24")]);
        outside.connect("far", "198.51.100.9/24", three, "198.51.100.3/24");
        outside.run(|| std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap());
        one.ip("route add default via 192.0.2.9");
        two.ip("route add default via 192.0.2.9");
        three.ip("route add default via 198.51.100.9");
        outside.serve("outside", 8080);
        let api = MemoryApi::new();
        // A node that has only started to join.
        api.put(&NODES, json!({"metadata": {"name": "node-0"}})).unwrap();
        Self { api, nodes, outside, _links: links, temp }
    }

    /// Creates and starts the whole cluster.
    fn start(mode: Mode) -> Self {
        let mut cluster = Self::new(mode);
        for (n, address) in ADDRESSES.iter().enumerate() {
            register(&cluster.api, n + 1, address);
        }
        for node in &mut cluster.nodes {
            node.open();
            node.follow(&cluster.api);
        }
        for n in 0..3 {
            cluster.attach(n);
        }
        cluster
    }

    fn attach(&self, n: usize) {
        let node = &self.nodes[n];
        assert_eq!(node.attach("pod", &node.pod).unwrap(), pod_ip(n));
        node.pod.serve(&node.name, 8080);
    }

    /// Connects two pods as soon as there is a route. Each sees the other's real address.
    fn connect(&self, from: usize, to: usize) -> Connection {
        let mut connection = None;
        wait_until(&format!("a pod of node {} reaches one of node {}", from + 1, to + 1), || {
            connection = self.nodes[from].pod.dial(at(&pod_ip(to), 8080)).ok();
            connection.is_some()
        });
        let connection = connection.unwrap();
        assert_eq!(
            (connection.server.as_str(), connection.seen.as_str()),
            (&*self.nodes[to].name, &*pod_ip(from))
        );
        connection
    }
}

fn pod_ip(node: usize) -> String {
    format!("10.244.{}.2", node + 1)
}

/// Sends one packet of the full MTU that must not be fragmented. Returns whether it was answered.
fn ask_in_full(pod: &Netns, to: &str) -> bool {
    let mtu: usize = pod.run(|| {
        let link = std::process::Command::new("ip").args(["link", "show", "eth0"]).output().unwrap();
        let text = String::from_utf8(link.stdout).unwrap();
        text.split(" mtu ").nth(1).unwrap().split(' ').next().unwrap().parse().unwrap()
    });
    let to = at(to, 8080);
    pod.run(move || {
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
        // Linux sets the Don't Fragment bit on datagrams that fit.
        socket.send_to(&vec![0; mtu - 28], to).unwrap();
        socket.recv_from(&mut [0; 64]).is_ok()
    })
}

#[test]
fn pods_reach_pods_on_all_nodes_without_nat() {
    let mut cluster = Cluster::new(Mode::Vxlan);
    for node in &mut cluster.nodes {
        node.open();
        node.follow(&cluster.api);
    }
    let early = cluster.nodes[0].attach("pod", &cluster.nodes[0].pod).unwrap_err();
    assert!(matches!(early, NetworkError::NoPodCidr), "{early}");
    for (n, address) in ADDRESSES.iter().enumerate() {
        register(&cluster.api, n + 1, address);
        cluster.attach(n);
    }
    for (from, to) in PAIRS {
        cluster.connect(from, to);
        assert!(ask_in_full(&cluster.nodes[from].pod, &pod_ip(to)), "{from} → {to}");
    }
    let pieces =
        cluster.nodes[0].host.netns.run(|| std::fs::read_to_string("/proc/thread-self/net/snmp").unwrap());
    let pieces: Vec<&str> = pieces.lines().filter(|l| l.starts_with("Ip:")).collect();
    let column = pieces[0].split(' ').position(|name| name == "FragCreates").unwrap();
    assert_eq!(pieces[1].split(' ').nth(column), Some("0"), "nothing was fragmented");
    // The host uses a source address that every node can route to.
    let found = cluster.nodes[0].host.netns.dial(at(&pod_ip(2), 8080)).unwrap();
    assert_eq!((found.server.as_str(), found.seen.as_str()), ("node-3", "10.244.1.0"));
    let is_answered = cluster.nodes[0].host.netns.run(|| {
        let socket = UdpSocket::bind("192.0.2.1:0").unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
        socket.send_to(b"?", "10.244.3.2:8080").unwrap();
        socket.recv_from(&mut [0; 64]).is_ok()
    });
    assert!(is_answered, "whatever address it chose");
    // Traffic that leaves the cluster is masqueraded with the node's address.
    assert_eq!(cluster.nodes[0].pod.dial(at("192.0.2.9", 8080)).unwrap().seen, "192.0.2.1");
    assert_eq!(
        cluster.nodes[0].pod.dial(at("192.0.2.2", 8080)).err().map(|e| e.kind()),
        Some(std::io::ErrorKind::ConnectionRefused)
    );

    // One node leaves, and another changes its address.
    let one = &cluster.nodes[0];
    assert_eq!(one.routes().lines().count(), 6, "{}", one.routes());
    delete(&cluster.api, one, "node-2");
    wait_until("there is no route to the node that left", || one.routes().lines().count() == 3);
    assert!(!one.routes().contains("10.244.2.0") && !one.routes().contains("192.0.2.2"), "{}", one.routes());
    cluster.connect(0, 2);
}

#[test]
fn removed_routes_are_restored() {
    let mut cluster = Cluster::start(Mode::Vxlan);
    let mut open = cluster.connect(0, 1);
    cluster.connect(0, 2);
    let routes = cluster.nodes[0].routes();
    let damage = |cluster: &Cluster, all: &[&str]| {
        for damage in all {
            cluster.nodes[0].host.netns.command(damage);
            wait_until(&format!("all is as before `{damage}`"), || cluster.nodes[0].routes() == routes);
            cluster.connect(0, 1);
            cluster.connect(2, 0);
        }
    };
    let flush = "ip route flush proto 79";
    damage(
        &cluster,
        &[
            flush,
            "ip route del 10.244.2.0/24",
            "ip neigh del 10.244.2.0 dev orlop-vxlan",
            "ip neigh replace 10.244.2.0 lladdr 0a:6f:01:02:03:04 dev orlop-vxlan nud permanent",
            "bridge fdb del 0a:6f:c0:00:02:02 dev orlop-vxlan dst 192.0.2.2",
            "ip addr flush dev orlop-vxlan",
            "ip link set orlop-vxlan down",
            "ip link del orlop-vxlan",
            "ip link set orlop0 down",
            "ip addr flush dev orlop0",
            "ip link del orlop0",
        ],
    );
    assert!(open.echo("still there").unwrap());
    // A conflicting route is left in place, and ours is added once it is removed.
    let netns = &cluster.nodes[0].host.netns;
    netns.ip("route replace 10.244.2.0/24 via 192.0.2.2");
    netns.ip("link set orlop-vxlan down");
    wait_until("the other route is restored", || netns.ip("route").contains("10.244.3.0/24"));
    assert!(netns.ip("route").contains("10.244.2.0/24 via 192.0.2.2"));
    netns.ip("route del 10.244.2.0/24");
    wait_until("ours is back", || cluster.nodes[0].routes() == routes);

    // The process restarts without a control plane. Traffic continues, and the routes are still repaired.
    cluster.nodes[0].stop();
    assert!(open.echo("and without a process").unwrap());
    cluster.nodes[0].open();
    assert!(open.echo("and with the next one").unwrap());
    assert_eq!(cluster.nodes[0].routes(), routes);
    damage(&cluster, &[flush, "ip link set orlop-vxlan down"]);
    // A node that left meanwhile is removed as soon as the control plane is back.
    delete(&cluster.api, &cluster.nodes[1], "node-3");
    let api = cluster.api.clone();
    cluster.nodes[0].follow(&api);
    wait_until("only the way to node 2 is left", || cluster.nodes[0].routes().lines().count() == 3);
    assert!(open.echo("and for the last time").unwrap());

    let node = &mut cluster.nodes[0];
    node.stop();
    for _ in 0..2 {
        let config = node.config.clone();
        node.host.block(async move { Network::cleanup_all(config).await }).unwrap();
    }
    assert_eq!(node.host.netns.ip("route show proto 79"), "");
    assert!(!node.host.netns.ip("link").contains("orlop"));
    assert!(!node.host.netns.command("iptables-save").contains("ORLOP"));
}

#[test]
fn host_gw_routes_between_nodes_on_one_link() {
    let mut cluster = Cluster::start(Mode::HostGw);
    cluster.connect(0, 1);
    cluster.connect(1, 0);
    assert!(ask_in_full(&cluster.nodes[0].pod, &pod_ip(1)));
    assert_eq!(
        cluster.nodes[0].routes(),
        "10.244.2.0/24 via 192.0.2.2 dev eth0 ",
        "there is none behind a router"
    );
    assert!(!cluster.nodes[0].host.netns.ip("link").contains("vxlan"));
    // The kernel removes the routes of a link that goes down, without a notification.
    for command in ["link set eth0 down", "link set eth0 up", "route add default via 192.0.2.9"] {
        cluster.nodes[0].host.netns.ip(command);
    }
    cluster.connect(0, 1);
    // It still works if the routers have the routes.
    cluster.outside.ip("route add 10.244.1.0/24 via 192.0.2.1");
    cluster.outside.ip("route add 10.244.3.0/24 via 198.51.100.3");
    cluster.connect(0, 2);
    cluster.connect(2, 0);
    // The firewall forwards the traffic of nodes to pods, but not that of other hosts.
    assert_eq!(cluster.nodes[1].host.netns.dial(at(&pod_ip(0), 8080)).unwrap().seen, "192.0.2.2");
    assert!(!cluster.outside.reaches(at(&pod_ip(0), 8080), SHORT));
    // All nodes switch to VXLAN, one after the other.
    for n in 0..2 {
        let api = cluster.api.clone();
        let node = &mut cluster.nodes[n];
        node.stop();
        node.config.mode = Mode::Vxlan;
        node.open();
        node.follow(&api);
        wait_until("the routes have changed over", || {
            node.routes().contains("10.244.3.0/24 via 10.244.3.0 dev orlop-vxlan onlink")
        });
    }
    cluster.connect(0, 1);
    let mut config = cluster.nodes[0].config.clone();
    config.node_address = Some("fd00::1".parse().unwrap());
    config.state = cluster.temp.path().join("other");
    config.pod_cidr = "10.244.7.0/24".parse().ok();
    let error = cluster.nodes[0].host.block(async move { Network::open(config).await }).unwrap_err();
    assert!(
        error.to_string().contains("requires an IPv4 node address, but the node's address is fd00::1"),
        "{error}"
    );
}

#[test]
fn pods_keep_their_addresses_when_the_node_gets_another_pod_cidr() {
    let mut cluster = Cluster::start(Mode::Vxlan);
    let mut open = cluster.connect(0, 1);
    cluster
        .api
        .modify(&NODES, "", "node-1", |node| node["spec"]["podCIDR"] = json!("10.244.9.0/24"))
        .unwrap();
    let new = Netns::new();
    wait_until("the node follows", || {
        cluster.nodes[0].network.as_ref().unwrap().pod_cidr() == "10.244.9.0/24".parse().ok()
    });
    assert_eq!(cluster.nodes[0].attach("new", &new).unwrap(), "10.244.9.2");
    wait_until("the new pod reaches other nodes", || {
        new.dial(at(&pod_ip(1), 8080)).is_ok_and(|found| found.seen == "10.244.9.2")
    });
    // The old pod stays reachable from its node, also after a restart.
    cluster.nodes[0].stop();
    cluster.nodes[0].open();
    assert_eq!(new.dial(at(&pod_ip(0), 8080)).unwrap().seen, "10.244.9.2");
    assert_eq!(cluster.nodes[0].pod.dial(at("192.0.2.9", 8080)).unwrap().seen, "192.0.2.1");
    assert_eq!(cluster.nodes[0].attach("pod", &cluster.nodes[0].pod).unwrap(), pod_ip(0));
    drop(open.echo("nobody leads answers there"));
    let network = cluster.nodes[0].network.clone().unwrap();
    cluster.nodes[0].host.block(async move { network.detach("pod").await }).unwrap();
    let bridge = cluster.nodes[0].host.netns.ip("addr show orlop0");
    assert!(bridge.contains("10.244.9.1/24") && !bridge.contains("10.244.1.1"), "{bridge}");
}

#[test]
fn services_work_between_all_nodes() {
    let cluster = Cluster::start(Mode::Vxlan);
    let put = |gvr: &Gvr, object: Value| cluster.api.put(gvr, object).unwrap();
    for n in 0..3 {
        let name = format!("on-{}", n + 1);
        put(
            &SERVICES,
            json!({
                "metadata": {"name": name, "namespace": "default"},
                "spec": {
                    "type": "NodePort", "clusterIP": format!("10.96.0.{}", n + 1),
                    "ports": [{"name": "web", "port": 80, "nodePort": 30001 + n}],
                },
            }),
        );
        put(
            &ENDPOINT_SLICES,
            json!({
                "metadata": {
                    "name": name, "namespace": "default", "labels": {"kubernetes.io/service-name": name},
                },
                "addressType": "IPv4", "ports": [{"name": "web", "port": 8080, "protocol": "TCP"}],
                "endpoints": [{"addresses": [pod_ip(n)], "nodeName": format!("node-{}", n + 1)}],
            }),
        );
    }
    for node in &cluster.nodes {
        let config = orlop_proxy::Config::new(node.name.clone(), Some("10.244.0.0/16".to_owned()));
        let mut informers = orlop_client::ServiceInformers::new(cluster.api.client());
        let (proxy, cancel) = (Proxy::new(cluster.api.client(), config, &mut informers), node.cancel.clone());
        node.host.spawn(informers.run(cancel.clone()));
        node.host.spawn(async move { proxy.run(cancel).await.unwrap() });
    }
    for node in &cluster.nodes {
        // The last rule that a proxy creates.
        let are_there = || node.host.netns.command("iptables-save").contains("-j KUBE-POSTROUTING");
        wait_until("the rules of Services are there", are_there);
    }
    for (from, to) in PAIRS {
        cluster.connect(from, to);
    }
    for (n, node) in cluster.nodes.iter().enumerate() {
        for to in 0..3 {
            let service = at(&format!("10.96.0.{}", to + 1), 80);
            let port = 30001 + u16::try_from(to).unwrap();
            let expected = format!("node-{}", to + 1);
            // A pod's source address is preserved, unless it connects to itself.
            let found = node.pod.dial(service).unwrap_or_else(|e| panic!("{service} on {}: {e}", node.name));
            assert_eq!(found.server, expected);
            assert_eq!(found.seen, if to == n { format!("10.244.{}.1", n + 1) } else { pod_ip(n) });
            for (from, to) in [
                (&node.host.netns, service),
                (&node.host.netns, at("127.0.0.1", port)),
                (&node.pod, at(ADDRESSES[n], port)),
                (&node.pod, at(ADDRESSES[(n + 1) % 3], port)),
                (&cluster.outside, at(ADDRESSES[n], port)),
            ] {
                let found = from.dial(to).unwrap_or_else(|e| panic!("{to} on {}: {e}", node.name));
                assert_eq!(found.server, expected, "{to} on {}", node.name);
            }
        }
    }

    // A host on the link reaches what is not published only if the host's firewall forwards it.
    cluster.outside.ip("route add 10.0.0.0/8 via 192.0.2.1");
    let unpublished = [at(&pod_ip(0), 8080), at(&pod_ip(1), 8080), at("10.96.0.1", 80), at("10.96.0.2", 80)];
    for to in unpublished {
        assert!(!cluster.outside.reaches(to, SHORT), "{to}");
    }
    cluster.nodes[0].host.netns.command("iptables -A FORWARD -s 192.0.2.9 -j ACCEPT");
    for to in unpublished {
        assert!(cluster.outside.dial(to).is_ok(), "{to}");
    }

    // Another node is a host like any other for the source port of a pod.
    let gateway = at("10.244.2.1", 2049);
    let sources = seen(&cluster.nodes[0].pod, 900, gateway, &cluster.nodes[1].host.netns, gateway);
    assert!(sources.iter().all(|source| source.port() > 1023), "{sources:?}");
}

#[test]
fn vxlan_accepts_only_the_packets_of_nodes() {
    let mut cluster = Cluster::start(Mode::Vxlan);
    cluster.connect(1, 0);
    let receiver = cluster.nodes[0].pod.run(|| UdpSocket::bind("0.0.0.0:7000").unwrap());
    receiver.set_read_timeout(Some(SHORT)).unwrap();

    // A datagram from 10.244.2.9 to that socket, in a frame for the first node's VXLAN device.
    let packet = [
        &[8, 0, 0, 0, 0, 0x19, 0x2b, 0][..],
        &[0x0a, 0x6f, 192, 0, 2, 1, 0x0a, 0x6f, 192, 0, 2, 2, 8, 0],
        &[0x45, 0, 0, 29, 0, 0, 0, 0, 64, 17, 0x61, 0xde, 10, 244, 2, 9, 10, 244, 1, 2],
        &[0x1b, 0x58, 0x1b, 0x58, 0, 9, 0, 0, b'?'],
    ]
    .concat();
    let arrives = |from: &Netns| {
        let socket = from.run(|| UdpSocket::bind("0.0.0.0:0").unwrap());
        socket.send_to(&packet, "192.0.2.1:8473").unwrap();
        receiver.recv(&mut [0]).is_ok()
    };
    wait_until("a node's packet arrives", || arrives(&cluster.nodes[1].host.netns));
    assert!(!arrives(&cluster.outside));
    assert!(!arrives(&cluster.nodes[0].pod));
    assert!(!arrives(&cluster.nodes[1].pod), "its node would masquerade it");

    // A restart without a master keeps the nodes.
    cluster.nodes[0].stop();
    cluster.nodes[0].open();
    wait_until("a node's packet still arrives", || arrives(&cluster.nodes[1].host.netns));

    // The outside host joins a large cluster, and leaves it.
    let update = |peers: Vec<(String, Option<Peer>)>| {
        let network = cluster.nodes[0].network.clone().unwrap();
        cluster.nodes[0].host.block(async move { network.update_peers(peers, false).await }).unwrap();
    };
    let peer = |n: u16, address: &str| {
        let pods = format!("10.244.{}.{}/26", 10 + n / 4, n % 4 * 64).parse().unwrap();
        (n.to_string(), Some(Peer::new(&n.to_string(), address.parse().unwrap(), vec![pods])))
    };
    update((1..600).map(|n| peer(n, &format!("172.16.{}.{}", n / 200, n % 200))).collect());
    assert!(!arrives(&cluster.outside));
    update(vec![peer(0, "192.0.2.9")]);
    wait_until("the new node's packet arrives", || arrives(&cluster.outside));
    update(vec![("0".to_owned(), None)]);
    assert!(!arrives(&cluster.outside));
}

#[test]
fn wireguard_repairs_itself_and_never_sends_plaintext() {
    let mut cluster = Cluster::start(Mode::WireGuard);
    cluster.outside.command("iptables -A FORWARD -p udp --dport 8474 -j ACCEPT");
    cluster.outside.command("iptables -P FORWARD DROP");
    for (from, to) in PAIRS {
        cluster.connect(from, to);
    }
    assert!(ask_in_full(&cluster.nodes[0].pod, &pod_ip(2)));

    // A neighbour cannot pose as a pod, even without reverse path filtering. Its own address is the control.
    cluster.nodes[1].host.netns.command("iptables -P FORWARD ACCEPT");
    cluster.nodes[1].host.netns.run(|| std::fs::write("/proc/sys/net/ipv4/conf/all/rp_filter", "2").unwrap());
    cluster.outside.ip("address add 10.244.3.2/32 dev lo");
    cluster.outside.ip("route add 10.244.2.0/24 via 192.0.2.2");
    let receiver = cluster.nodes[1].pod.run(|| UdpSocket::bind("0.0.0.0:9000").unwrap());
    for source in ["10.244.3.2", "192.0.2.9"] {
        cluster
            .outside
            .run(move || UdpSocket::bind(at(source, 0)).unwrap().send_to(b"", "10.244.2.2:9000").unwrap());
    }
    receiver.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    assert_eq!(receiver.recv_from(&mut []).unwrap().1.ip().to_string(), "192.0.2.9");

    let device = cluster.nodes[0].config.wireguard_device.clone();
    let show =
        |cluster: &Cluster, what| cluster.nodes[0].host.netns.command(&format!("wg show {device} {what}"));
    let (key, mut connection) = (show(&cluster, "public-key"), cluster.connect(0, 2));

    // A restart without a control plane keeps the key and the peers.
    cluster.nodes[0].stop();
    cluster.nodes[0].open();
    assert!(connection.echo("after a restart").unwrap());
    assert_eq!(show(&cluster, "public-key"), key);

    cluster.nodes[0].stop();
    let host = &cluster.nodes[0].host.netns;
    wait_until("packets have no route", || {
        let device = device.clone();
        host.run(move || {
            std::process::Command::new("ip").args(["link", "delete", &device]).output().unwrap()
        });
        host.dial(at(&pod_ip(2), 8080))
            .is_err_and(|error| error.kind() == std::io::ErrorKind::HostUnreachable)
    });
    let occupied = host.run(|| {
        let mut socket = None;
        wait_until("the port is free", || {
            socket = UdpSocket::bind("0.0.0.0:8474").ok();
            socket.is_some()
        });
        socket
    });
    cluster.nodes[0].open();
    cluster.nodes[0].follow(&cluster.api);
    let status = cluster.nodes[0].network.as_ref().unwrap().wireguard();
    wait_until("the port is reported", || {
        format!("{:?}", *status.borrow()).contains("UDP port 8474 is free")
    });
    drop(occupied);
    cluster.connect(0, 2);
    assert_ne!(show(&cluster, "public-key"), key);

    for peer in show(&cluster, "peers").lines() {
        cluster.nodes[0].host.netns.command(&format!("wg set {device} peer {peer} remove"));
    }
    cluster.connect(0, 1);
    delete(&cluster.api, &cluster.nodes[0], "node-3");
    wait_until("the deleted node's key is revoked", || show(&cluster, "peers").lines().count() == 1);
}
