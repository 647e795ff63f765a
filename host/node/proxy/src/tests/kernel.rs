//! Tests Services on a real kernel. A host, its pods and an external host each have a network namespace.

use crate::{Config, Mode, NodePortAddresses, Proxy};
use orlop_apimachinery::Gvr;
use orlop_client::{DeleteOptions, ResourceRef};
use orlop_testkit::MemoryApi;
use orlop_testkit::netns::{Host, Netns, at, wait_until};
use orlop_types::resources::{ENDPOINT_SLICES, EVENTS, NODES, SERVICES};
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashSet};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// A host with three pods and a proxy, and an external host.
struct World {
    mode: Mode,
    canary: Duration,
    node_port_addresses: NodePortAddresses,
    host: Host,
    pods: BTreeMap<&'static str, Netns>,
    outside: Netns,
    api: MemoryApi,
    cancel: CancellationToken,
}

impl World {
    fn new(mode: Mode) -> Self {
        let host = Host::new();
        let outside = Netns::new();
        host.netns.connect("uplink", "192.0.2.1/24", &outside, "192.0.2.9/24");
        host.netns.ip("route add default via 192.0.2.9");
        let mut pods = BTreeMap::new();
        for (n, name) in ["a", "b", "c"].into_iter().enumerate() {
            let pod = host.netns.routed(&format!("pod-{name}"), &format!("10.88.{n}"));
            pod.serve(name, 8080);
            pods.insert(name, pod);
        }
        let api = MemoryApi::new();
        api.put(&NODES, json!({"metadata": {"name": "here"}, "spec": {"podCIDR": "10.88.0.0/16"}})).unwrap();
        Self {
            mode,
            canary: Duration::from_millis(300),
            node_port_addresses: NodePortAddresses::default(),
            host,
            pods,
            outside,
            api,
            cancel: CancellationToken::new(),
        }
    }

    fn start(&mut self) {
        self.cancel = CancellationToken::new();
        let (cancel, client) = (self.cancel.clone(), self.api.client());
        let config = Config {
            canary: self.canary,
            node_port_addresses: self.node_port_addresses.clone(),
            mode: Some(self.mode),
            service_cidr: "10.96.0.0/16".into(),
            ..Config::new("here", None)
        };
        let mut informers = orlop_client::ServiceInformers::new(client.clone());
        let proxy = Proxy::new(client, config, &mut informers);
        self.host
            .spawn(async move { tokio::join!(informers.run(cancel.clone()), proxy.run(cancel)).1.unwrap() });
        // Wait for the last of the jump rules.
        self.wait_for_rule(if self.mode == Mode::Iptables {
            "-j KUBE-POSTROUTING"
        } else {
            "nat-postrouting"
        });
    }

    /// Creates an object, or replaces everything but its metadata.
    fn set(&self, gvr: &Gvr, object: Value) {
        let name = object["metadata"]["name"].as_str().unwrap();
        let change = |now: &mut Value| {
            for (field, value) in object.as_object().unwrap().iter().filter(|(field, _)| *field != "metadata")
            {
                now[field] = value.clone();
            }
        };
        if self.api.modify(gvr, "default", name, change).is_none() {
            self.api.put(gvr, object).unwrap();
        }
    }

    fn delete(&self, gvr: &'static Gvr, name: &'static str) {
        let client = self.api.client();
        self.host.block(async move {
            client.delete(ResourceRef::new(gvr, "default", name), &DeleteOptions::default()).await.unwrap();
        });
    }

    fn service(&self, name: &str, mut spec: Value) {
        if spec.get("ports").is_none() {
            spec["ports"] = json!([{"name": "web", "port": 80}]);
        }
        self.set(&SERVICES, json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec}));
    }

    /// Sets a Service's endpoints: pods with flags `t`erminating, `r`emote.
    fn endpoints(&self, service: &str, protocol: &str, pods: &[(&str, &str)]) {
        let endpoints: Vec<Value> = pods
            .iter()
            .map(|(pod, flags)| {
                let n = ["a", "b", "c"].iter().position(|p| p == pod).unwrap();
                let node = if flags.contains('r') { "there" } else { "here" };
                let gone = flags.contains('t');
                json!({
                    "addresses": [format!("10.88.{n}.2")], "nodeName": node,
                    "conditions": {"ready": !gone, "serving": true, "terminating": gone},
                })
            })
            .collect();
        let labels = json!({"kubernetes.io/service-name": service});
        self.set(
            &ENDPOINT_SLICES,
            json!({
                "metadata": {"name": format!("{service}-1"), "namespace": "default", "labels": labels},
                "addressType": "IPv4", "endpoints": endpoints,
                "ports": [{"name": "web", "port": 8080, "protocol": protocol}],
            }),
        );
    }

    fn rules(&self) -> String {
        self.host.netns.command(if self.mode == Mode::Iptables {
            "iptables-save"
        } else {
            "nft list ruleset"
        })
    }

    /// Returns the servers that respond on an address, each with the client address that it sees.
    fn servers(&self, from: &Netns, ip: &str, port: u16) -> HashSet<(String, String)> {
        (0..48)
            .map(|_| from.dial(at(ip, port)).unwrap())
            .map(|c| (c.server.clone(), c.seen.clone()))
            .collect()
    }

    fn wait_for_rule(&self, text: &str) {
        wait_until(&format!("there is a rule {text}"), || self.rules().contains(text));
    }

    fn wait_for_no_rule(&self, text: &str) {
        wait_until(&format!("there is no rule {text}"), || !self.rules().contains(text));
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

fn set(pairs: &[(&str, &str)]) -> HashSet<(String, String)> {
    pairs.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect()
}

fn names(found: HashSet<(String, String)>) -> HashSet<String> {
    found.into_iter().map(|(server, _)| server).collect()
}

fn tcp_services(mode: Mode) {
    let mut world = World::new(mode);
    let ports = json!([{"name": "web", "port": 80, "nodePort": 30080}]);
    world.service("web", json!({"type": "NodePort", "clusterIP": "10.96.0.10", "ports": ports}));
    world.endpoints("web", "TCP", &[("a", ""), ("b", "")]);
    world.start();
    world.wait_for_rule("default/web:web cluster IP");
    let (a, c) = (&world.pods["a"], &world.pods["c"]);
    // From the host, from another pod (whose address is kept), from an endpoint itself (hairpin).
    let both: HashSet<String> = HashSet::from(["a".to_owned(), "b".to_owned()]);
    assert_eq!(names(world.servers(&world.host.netns, "10.96.0.10", 80)), both);
    assert_eq!(world.servers(c, "10.96.0.10", 80), set(&[("a", "10.88.2.2"), ("b", "10.88.2.2")]));
    assert_eq!(world.servers(a, "10.96.0.10", 80), set(&[("a", "10.88.0.1"), ("b", "10.88.0.2")]));
    // The node port from outside is masqueraded, and works on every address of the host.
    assert_eq!(
        world.servers(&world.outside, "192.0.2.1", 30080),
        set(&[("a", "10.88.0.1"), ("b", "10.88.1.1")])
    );
    assert_eq!(names(world.servers(&world.host.netns, "127.0.0.1", 30080)), both);
    assert_eq!(names(world.servers(c, "10.88.2.1", 30080)), both);

    // Connections survive every rule change. New connections use the new rules.
    let mut connections: Vec<_> = (0..8).map(|_| c.dial(at("10.96.0.10", 80)).unwrap()).collect();
    world.endpoints("web", "TCP", &[("b", "")]);
    world.wait_for_no_rule("10.88.0.2:8080");
    assert_eq!(world.servers(c, "10.96.0.10", 80), set(&[("b", "10.88.2.2")]));
    world.endpoints("web", "TCP", &[]);
    world.wait_for_rule("default/web:web has no endpoints");
    world.wait_for_no_rule("KUBE-SEP-");
    let refused = c.dial(at("10.96.0.10", 80)).err().unwrap();
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused, "{refused}");
    let refused = world.outside.dial(at("192.0.2.1", 30080)).err().unwrap();
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused, "{refused}");
    for connection in &mut connections {
        assert!(connection.echo("still there").unwrap(), "a connection to {} broke", connection.server);
    }
    // Terminating endpoints are used if there are no others.
    world.endpoints("web", "TCP", &[("a", "t")]);
    world.wait_for_rule("10.88.0.2:8080");
    assert_eq!(world.servers(c, "10.96.0.10", 80), set(&[("a", "10.88.2.2")]));
    world.delete(&ENDPOINT_SLICES, "web-1");
    world.delete(&SERVICES, "web");
    world.wait_for_no_rule("default/web");
    assert!(c.dial(at("10.96.0.10", 80)).is_err());
}

fn node_ports_are_open_only_on_the_chosen_addresses(mode: Mode) {
    let mut world = World::new(mode);
    world.node_port_addresses =
        ["192.0.2.1/31", "2001:db8::/64"].iter().map(|range| range.parse().unwrap()).collect();
    world.host.netns.ip("addr add 192.0.2.2/24 dev uplink");
    let spec = json!({
        "type": "LoadBalancer", "clusterIP": "10.96.0.10", "externalTrafficPolicy": "Local",
        "healthCheckNodePort": 30081, "ports": [{"name": "web", "port": 80, "nodePort": 30080}],
    });
    world.service("web", spec);
    world.endpoints("web", "TCP", &[("a", "")]);
    world.start();
    world.wait_for_rule("default/web:web node port");

    assert_eq!(world.outside.dial(at("192.0.2.1", 30080)).unwrap().server, "a");
    assert!(world.outside.dial(at("192.0.2.2", 30080)).is_err());
    assert!(world.host.netns.dial(at("127.0.0.1", 30080)).is_err());

    let is_healthy = |ip: &'static str| {
        let mut response = String::new();
        let asked = world.outside.run(move || TcpStream::connect(at(ip, 30081))).and_then(|mut stream| {
            stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
            stream.read_to_string(&mut response)
        });
        asked.is_ok() && response.contains("200 OK")
    };
    wait_until("the health check node port answers", || is_healthy("192.0.2.1"));
    assert!(!is_healthy("192.0.2.2"));
}

fn affinity_and_traffic_policies(mode: Mode) {
    let mut world = World::new(mode);
    world.start();
    world.service("sticky", json!({"clusterIP": "10.96.0.11", "sessionAffinity": "ClientIP"}));
    world.endpoints("sticky", "TCP", &[("a", ""), ("b", ""), ("c", "")]);
    world.wait_for_rule(if mode == Mode::Iptables { "--rcheck --seconds 10800" } else { "timeout 3h" });
    for from in [&world.host.netns, &world.pods["a"], &world.pods["b"]] {
        let found = names(world.servers(from, "10.96.0.11", 80));
        assert_eq!(found.len(), 1, "a client stays with its endpoint: {found:?}");
    }
    // Only this node's endpoints are used, and the client address is preserved.
    let ports = json!([{"name": "web", "port": 80, "nodePort": 30081}]);
    let spec = json!({"type": "NodePort", "clusterIP": "10.96.0.12", "externalTrafficPolicy": "Local", "ports": ports});
    world.service("local", spec);
    world.endpoints("local", "TCP", &[("a", "r"), ("b", ""), ("c", "r")]);
    world.wait_for_rule("default/local:web node port");
    assert_eq!(world.servers(&world.outside, "192.0.2.1", 30081), set(&[("b", "192.0.2.9")]));
    assert_eq!(names(world.servers(&world.pods["b"], "10.96.0.12", 80)).len(), 3, "inside, all endpoints");
    world.endpoints("local", "TCP", &[("a", "r")]);
    world.wait_for_rule("default/local:web has no local endpoints");
    let dropped = world.outside.dial(at("192.0.2.1", 30081)).err().unwrap();
    assert_eq!(dropped.kind(), std::io::ErrorKind::TimedOut, "{dropped}");
    assert_eq!(names(world.servers(&world.pods["c"], "10.96.0.12", 80)).len(), 1);
    let spec =
        json!({"clusterIP": "10.96.0.13", "internalTrafficPolicy": "Local", "externalIPs": ["198.51.100.5"]});
    world.service("inner", spec);
    world.endpoints("inner", "TCP", &[("a", "r"), ("b", "")]);
    world.wait_for_rule("default/inner:web external IP");
    assert_eq!(world.servers(&world.pods["c"], "10.96.0.13", 80), set(&[("b", "10.88.2.2")]));
    world.outside.ip("route add 198.51.100.5 via 192.0.2.1");
    let found = names(world.servers(&world.outside, "198.51.100.5", 80));
    assert_eq!(found.len(), 2, "an external IP takes all endpoints: {found:?}");
}

fn external_ips_shadow_nothing(mode: Mode) {
    let mut world = World::new(mode);
    world.host.netns.serve("node", 80);
    world.outside.serve("other-node", 80);
    let addresses = json!([{"type": "InternalIP", "address": "192.0.2.9"}]);
    world.api.put(&NODES, json!({"metadata": {"name": "there"}})).unwrap();
    world.api.modify(&NODES, "", "there", |node| node["status"] = json!({"addresses": addresses})).unwrap();
    let ports = json!([{"name": "web", "port": 80, "nodePort": 30080}]);
    world.service("z", json!({"type": "LoadBalancer", "clusterIP": "10.96.0.20", "ports": ports}));
    let balancer = json!({"loadBalancer": {"ingress": [{"ip": "198.51.100.7"}]}});
    world.api.modify(&SERVICES, "default", "z", |service| service["status"] = balancer).unwrap();
    world.endpoints("z", "TCP", &[("b", "")]);
    let taken = ["10.96.0.20", "198.51.100.7", "192.0.2.1", "192.0.2.9"];
    for (n, port) in [80, 30080, 81].into_iter().enumerate() {
        let (name, ports) = (format!("a{n}"), json!([{"name": "web", "port": port}]));
        world.service(
            &name,
            json!({"clusterIP": format!("10.96.0.3{n}"), "externalIPs": taken, "ports": ports}),
        );
        world.endpoints(&name, "TCP", &[("a", "")]);
    }
    // Without endpoints, its rule would reject the connections to this pod.
    let ports = json!([{"name": "web", "port": 8080}]);
    world.service("empty", json!({"clusterIP": "10.96.0.40", "externalIPs": ["10.88.1.2"], "ports": ports}));
    world.start();
    world.wait_for_rule("default/a2:web external IP");
    for from in [&world.pods["c"], &world.host.netns] {
        for (ip, port, server) in [
            ("10.96.0.20", 80, "b"),
            ("198.51.100.7", 80, "b"),
            ("192.0.2.1", 80, "node"),
            ("192.0.2.1", 30080, "b"),
            ("192.0.2.1", 81, "a"),
        ] {
            assert_eq!(from.dial(at(ip, port)).unwrap().server, server, "{ip}:{port}");
        }
    }
    assert_eq!(world.host.netns.dial(at("192.0.2.9", 80)).unwrap().server, "other-node");
    wait_until("the conflict is reported", || {
        let events = world.api.peek_all(&EVENTS);
        events.iter().any(|event| event.to_value()["reason"] == "ExternalIPConflict")
    });
    world.host.netns.serve("later", 81);
    world.wait_for_no_rule("default/a2:web external IP");
}

fn udp_clients_follow_the_endpoints(mode: Mode) {
    let mut world = World::new(mode);
    world.start();
    let ports = json!([{"name": "web", "port": 53, "protocol": "UDP", "nodePort": 30053}]);
    world.service("dns", json!({"type": "NodePort", "clusterIP": "10.96.0.14", "ports": ports}));
    world.wait_for_rule("default/dns:web has no endpoints");
    let c = &world.pods["c"];
    assert_eq!(c.ask_udp(4001, at("10.96.0.14", 53), 1), None);
    // The client keeps its source port, so its flow must be redirected after each change.
    for (pod, before) in [("a", "-"), ("b", "a"), ("a", "b")] {
        world.endpoints("dns", "UDP", &[(pod, "")]);
        wait_until(&format!("the client is led from {before} to {pod}"), || {
            c.ask_udp(4001, at("10.96.0.14", 53), 1).as_deref() == Some(pod)
        });
        wait_until("the client outside too", || {
            world.outside.ask_udp(4002, at("192.0.2.1", 30053), 1).as_deref() == Some(pod)
        });
    }
    assert_eq!(c.ask_udp(4003, at("10.96.0.14", 53), 3).as_deref(), Some("a"));
    // As with TCP, a client stays with its endpoint while that serves. New clients get one that is not terminating.
    world.endpoints("dns", "UDP", &[("a", "t"), ("b", "")]);
    let mut new_clients = 4100..;
    wait_until("new clients go to the remaining endpoint", || {
        let port = new_clients.next().unwrap();
        c.ask_udp(port, at("10.96.0.14", 53), 1).as_deref() == Some("b")
    });
    assert_eq!(c.ask_udp(4001, at("10.96.0.14", 53), 1).as_deref(), Some("a"));
    assert_eq!(world.outside.ask_udp(4002, at("192.0.2.1", 30053), 1).as_deref(), Some("a"));
    // An unrelated flow to the same port of another host.
    world.outside.serve("far", 30053);
    world.outside.ip("route add 10.88.0.0/16 via 192.0.2.1");
    assert_eq!(c.ask_udp(4005, at("192.0.2.9", 30053), 3).as_deref(), Some("far"));
    let flows = || world.host.netns.command("conntrack -L -p udp --orig-port-src 4005");
    assert!(flows().contains("sport=4005"));
    world.endpoints("dns", "UDP", &[("b", "")]);
    wait_until("its clients are redirected when it is removed", || {
        c.ask_udp(4001, at("10.96.0.14", 53), 1).as_deref() == Some("b")
            && world.outside.ask_udp(4002, at("192.0.2.1", 30053), 1).as_deref() == Some("b")
    });
    assert!(flows().contains("sport=4005"), "only the affected flows are deleted");
    // A terminating endpoint is used if there is no other. A deleted Service has no endpoints.
    world.endpoints("dns", "UDP", &[("c", "t")]);
    wait_until("the last endpoint is used while it terminates", || {
        world.pods["a"].ask_udp(4006, at("10.96.0.14", 53), 1).as_deref() == Some("c")
    });
    world.delete(&SERVICES, "dns");
    wait_until("the Service's clients see no answer", || {
        world.pods["a"].ask_udp(4006, at("10.96.0.14", 53), 1).is_none()
    });
}

#[test]
fn restarts_flushes_and_cleanup() {
    let mut world = World::new(Mode::Iptables);
    world.service("web", json!({"clusterIP": "10.96.0.10"}));
    world.endpoints("web", "TCP", &[("a", "")]);
    world.start();
    let mut open = world.pods["c"].dial(at("10.96.0.10", 80)).unwrap();
    // Services work while the proxy is stopped. The next proxy applies the changes made meanwhile.
    world.cancel.cancel();
    assert_eq!(names(world.servers(&world.pods["c"], "10.96.0.10", 80)).len(), 1);
    world.delete(&SERVICES, "web");
    world.service("web", json!({"clusterIP": "10.96.0.20"}));
    world.endpoints("web", "TCP", &[("b", "")]);
    world.start();
    world.wait_for_rule("10.88.1.2:8080");
    world.wait_for_no_rule("10.88.0.2:8080");
    assert!(!world.rules().contains("10.96.0.10"));
    assert_eq!(world.servers(&world.pods["c"], "10.96.0.20", 80), set(&[("b", "10.88.2.2")]));
    assert!(open.echo("still there").unwrap());
    // Flushed rules are restored without duplicates.
    let jumps = |world: &World| world.rules().lines().filter(|l| l.contains("-j KUBE-")).count();
    let before = jumps(&world);
    for damage in ["iptables -F", "iptables -t nat -F", "iptables -t nat -F KUBE-SERVICES"] {
        world.host.netns.command(damage);
        wait_until(&format!("the rules are back after {damage}"), || {
            jumps(&world) == before && world.rules().contains("default/web:web cluster IP")
        });
    }
    // Flush atomically, or the proxy would start restoring the rules halfway.
    world.host.netns.run(|| {
        let empty = "printf '*nat\\nCOMMIT\\n*filter\\nCOMMIT\\n*mangle\\nCOMMIT\\n' | iptables-restore";
        assert!(std::process::Command::new("sh").args(["-c", empty]).status().unwrap().success());
    });
    wait_until("the rules are back", || jumps(&world) == before);
    assert_eq!(world.servers(&world.pods["c"], "10.96.0.20", 80), set(&[("b", "10.88.2.2")]));
    assert!(!world.host.netns.command("ip6tables-save").contains("KUBE"), "no IPv6 Service, no IPv6 rule");
    world.cancel.cancel();
    world.host.netns.command("iptables -N MINE");
    world.host.netns.command("iptables -A INPUT -j MINE");
    wait_until("everything is removed", || {
        world.host.block(async { Proxy::cleanup().await.unwrap() });
        !world.rules().contains("KUBE")
    });
    world.host.block(async { Proxy::cleanup().await.unwrap() });
    assert!(world.rules().contains("-A INPUT -j MINE"), "the rules of others stay");
    assert_eq!(world.host.netns.command("cat /proc/sys/net/ipv4/conf/all/route_localnet"), "0\n");
}

fn many_services_and_none(mode: Mode) {
    let mut world = World::new(mode);
    for n in 1..=100 {
        let ports = json!([{"name": "web", "port": 80, "nodePort": 30000 + n * 27}]);
        world.service(
            &format!("s{n}"),
            json!({"type": "NodePort", "clusterIP": format!("10.96.1.{}", n * 2), "ports": ports}),
        );
        world.endpoints(&format!("s{n}"), "TCP", &[(["a", "b"][n % 2], "r")]);
    }
    world.start();
    world.wait_for_rule("KUBE-PART-");
    for n in 1..=100_u16 {
        let wanted = ["a", "b"][usize::from(n % 2)];
        assert_eq!(world.pods["c"].dial(at(&format!("10.96.1.{}", n * 2), 80)).unwrap().server, wanted);
        assert_eq!(world.outside.dial(at("192.0.2.1", 30000 + n * 27)).unwrap().server, wanted);
        for (from, to) in [(&world.pods["c"], at("10.96.1.3", 80)), (&world.host.netns, at("10.96.1.2", 81))]
        {
            assert_eq!(from.dial(to).err().unwrap().kind(), std::io::ErrorKind::ConnectionRefused);
        }
    }
}

fn load_balancers(mode: Mode) {
    let mut world = World::new(mode);
    world.outside.ip("route add 198.51.100.5 via 192.0.2.1");
    world.start();
    for (range, place, code, passes) in [
        ("192.0.2.9/24", "", "200", true),
        ("203.0.113.0/24", "", "200", false),
        ("192.0.2.0/25", "r", "503", false),
    ] {
        world.service(
            "lb",
            json!({
                "type": "LoadBalancer", "clusterIP": "10.96.0.9", "loadBalancerSourceRanges": [range],
                "externalTrafficPolicy": "Local", "healthCheckNodePort": 31000,
            }),
        );
        world.set(&SERVICES, json!({"metadata": {"name": "lb"}, "status": {"loadBalancer": {"ingress": [{"ip": "198.51.100.5"}]}}}));
        world.endpoints("lb", "TCP", &[("a", place)]);
        wait_until(range, || world.outside.dial(at("198.51.100.5", 80)).is_ok() == passes);
        wait_until(code, || {
            let ask =
                || std::process::Command::new("curl").args(["-si", "192.0.2.1:31000"]).output().unwrap();
            world.outside.run(ask).stdout.starts_with(format!("HTTP/1.1 {code}").as_bytes())
        });
    }
}

/// Restores saved rules as `netfilter-persistent reload` does. An update before the next check must not hide that.
fn saved_rules_are_loaded_again(mode: Mode) {
    let mut world = World::new(mode);
    world.canary = Duration::from_secs(3600);
    for (name, ip) in [("web", "10.96.0.10"), ("other", "10.96.0.11")] {
        world.service(name, json!({"clusterIP": ip}));
        world.endpoints(name, "TCP", &[("a", "")]);
    }
    world.start();
    let saved = world.rules();
    world.endpoints("web", "TCP", &[("b", "")]);
    world.wait_for_rule("10.88.1.2:8080");
    let (load, saved) = match mode {
        Mode::Iptables => ("iptables-restore", saved),
        Mode::Nftables => ("nft -f -", format!("flush ruleset\n{saved}")),
    };
    world.host.netns.run(move || {
        let script = format!("printf %s \"$0\" | {load}");
        assert!(std::process::Command::new("sh").args(["-c", &script, &saved]).status().unwrap().success());
    });
    world.endpoints("other", "TCP", &[("c", "")]);
    world.wait_for_rule("10.88.2.2:8080");
    world.wait_for_rule("10.88.1.2:8080");
}

macro_rules! in_both_modes {
    ($($test:ident),*) => {$(
        mod $test {
            #[test]
            fn iptables() {
                super::$test(super::Mode::Iptables);
            }
            #[test]
            fn nftables() {
                super::$test(super::Mode::Nftables);
            }
        }
    )*};
}
in_both_modes!(
    node_ports_are_open_only_on_the_chosen_addresses,
    tcp_services,
    affinity_and_traffic_policies,
    udp_clients_follow_the_endpoints,
    many_services_and_none,
    external_ips_shadow_nothing,
    saved_rules_are_loaded_again,
    load_balancers
);

#[test]
fn modes_replace_each_others_rules() {
    let mut world = World::new(Mode::Iptables);
    world.service("web", json!({"clusterIP": "10.96.0.10", "sessionAffinity": "ClientIP"}));
    world.endpoints("web", "TCP", &[("a", "")]);
    world.start();
    let mut open = world.pods["c"].dial(at("10.96.0.10", 80)).unwrap();
    for (mode, list, other) in
        [(Mode::Nftables, "iptables-save", "KUBE"), (Mode::Iptables, "nft list tables", "orlop")]
    {
        world.cancel.cancel();
        world.mode = mode;
        world.start();
        wait_until("the other mode's rules are gone", || !world.host.netns.command(list).contains(other));
        assert!(open.echo("still there").unwrap());
    }
    world.cancel.cancel();
    world.mode = Mode::Nftables;
    world.start();
    for damage in ["nft flush ruleset", "nft flush table ip orlop-proxy"] {
        world.host.netns.command(damage);
        world.wait_for_rule("10.88.0.2:8080");
    }
    world.endpoints("web", "TCP", &[("b", "")]);
    world.wait_for_no_rule("10.88.0.2:8080");
    assert_eq!(world.rules().matches("set KUBE-SEP-").count(), 1);
}
