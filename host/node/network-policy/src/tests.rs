//! Tests policies on a real kernel, with the pods `a` and `b` in namespace `x` and `c` in `y`, all on one host.

use crate::{Isolation, PolicyController};
use orlop_client::{DeleteOptions, ResourceRef};
use orlop_testkit::MemoryApi;
use orlop_testkit::netns::{Host, Netns, at, wait_until};
use orlop_types::resources::{NAMESPACES, NETWORK_POLICIES, PODS};
use serde_json::{Value, json};
use socket2::{Domain, Protocol, Socket, Type};
use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const NAMES: [&str; 3] = ["a", "b", "c"];
/// Local packets are handled within the system call that sends them.
const SHORT: Duration = Duration::from_millis(20);

fn address(pod: usize, port: u16) -> SocketAddr {
    at(&format!("10.88.{pod}.2"), port)
}

fn pods(name: &str) -> Value {
    json!({"podSelector": {"matchLabels": {"is": name}}})
}

struct World {
    host: Host,
    pods: [Netns; 3],
    api: MemoryApi,
    isolation: Isolation,
    cancel: CancellationToken,
}

impl World {
    fn new() -> Self {
        let (host, api, cancel) = (Host::new(), MemoryApi::new(), CancellationToken::new());
        for name in ["x", "y"] {
            api.put(&NAMESPACES, json!({"metadata": {"name": name, "labels": {"is": name}}})).unwrap();
        }
        let pods = [(0, "x", 80), (1, "x", 81), (2, "y", 80)].map(|(n, namespace, web)| {
            let (name, ip) = (NAMES[n], address(n, 0).ip());
            let pod = json!({
                "metadata": {"name": name, "namespace": namespace, "labels": {"is": name}},
                "spec": {"nodeName": "here", "containers": [{"ports": [{"name": "web", "containerPort": web}]}]},
                "status": {"podIP": ip, "podIPs": [{"ip": ip}]},
            });
            api.put(&PODS, pod).unwrap();
            let pod = host.netns.routed(&format!("pod-{name}"), &format!("10.88.{n}"));
            pod.serve(name, 80);
            pod.serve(name, 81);
            pod
        });
        let open = json!({"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [{}]});
        api.put(&NETWORK_POLICIES, json!({"metadata": {"name": "p", "namespace": "x"}, "spec": open}))
            .unwrap();
        let isolation = Isolation::new(Default::default());
        host.spawn(PolicyController::new(api.client(), "here", &isolation).run(cancel.clone()));
        wait_until("flows are tracked", || host.netns.command("iptables-save").contains("-j ORLOP-NETPOL"));
        Self { host, pods, api, isolation, cancel }
    }

    /// Sets the only policy, which selects `a`.
    fn allow(&self, direction: &str, rules: &Value) {
        let mut spec = pods("a");
        spec["policyTypes"] = json!([direction]);
        spec[direction.to_lowercase()] = rules.clone();
        self.api.modify(&NETWORK_POLICIES, "x", "p", |policy| policy["spec"] = spec).unwrap();
    }

    /// Returns the blocked paths, each as sender, receiver and port.
    fn closed(&self) -> String {
        let ways = [(0, 1), (0, 2), (1, 0), (1, 2), (2, 0), (2, 1)]
            .into_iter()
            .flat_map(|way| [(way, 80), (way, 81)]);
        let closed = ways.filter(|((from, to), port)| !self.pods[*from].reaches(address(*to, *port), SHORT));
        closed
            .map(|((from, to), port)| format!("{}{}{port}", NAMES[from], NAMES[to]))
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Returns whether an SCTP packet from `b` reaches `a`. It uses raw sockets, because many kernels can filter SCTP
    /// but do not implement it.
    fn passes_sctp(&self, port: u8) -> bool {
        let raw = || Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::SCTP)).unwrap();
        let mut receiver = self.pods[0].run(raw);
        receiver.set_read_timeout(Some(SHORT)).unwrap();
        let mut packet = [0; 32];
        (packet[0], packet[3], packet[12], packet[15]) = (9, port, 1, 20);
        self.pods[1].run(raw).send_to(&packet, &address(0, 0).into()).unwrap();
        receiver.read(&mut [0; 64]).is_ok()
    }
}

#[test]
fn each_policy_blocks_exactly_the_expected_paths() {
    let world = World::new();
    let y = json!({"matchLabels": {"is": "y"}});
    let block = json!({"ipBlock": {"cidr": "10.88.0.0/16", "except": ["10.88.2.0/24"]}});
    // Consecutive cases have different outcomes.
    for (direction, rules, closed) in [
        ("Ingress", json!([]), "ba80 ba81 ca80 ca81"),
        ("Ingress", json!([{"from": [{"podSelector": {}}]}]), "ca80 ca81"),
        ("Ingress", json!([{"from": [{"namespaceSelector": y}]}]), "ba80 ba81"),
        ("Ingress", json!([{"from": [{"namespaceSelector": y}, pods("b")]}]), ""),
        (
            "Ingress",
            json!([{"from": [{"namespaceSelector": y, "podSelector": pods("b")["podSelector"]}]}]),
            "ba80 ba81 ca80 ca81",
        ),
        ("Ingress", json!([{"from": [block]}]), "ca80 ca81"),
        ("Ingress", json!([{"from": [block]}, {"ports": [{"port": "web"}]}]), "ca81"),
        ("Ingress", json!([{"ports": [{"port": 70, "endPort": 80}]}]), "ba81 ca81"),
        ("Egress", json!([]), "ab80 ab81 ac80 ac81"),
        ("Egress", json!([{"ports": [{"port": "web"}]}]), "ab80 ac81"),
        ("Egress", json!([{"to": [block], "ports": [{"port": 80}]}]), "ab81 ac80 ac81"),
        ("Egress", json!([{"to": [pods("b")]}]), "ac80 ac81"),
    ] {
        world.allow(direction, &rules);
        wait_until(&format!("{direction} {rules} closes `{closed}`"), || world.closed() == closed);
    }
    world.api.modify(&PODS, "x", "b", |pod| pod["metadata"]["labels"]["is"] = "other".into());
    wait_until("the label takes effect", || world.closed() == "ab80 ab81 ac80 ac81");

    world.allow(
        "Ingress",
        &json!([{"ports": [{"protocol": "SCTP", "port": 80}, {"protocol": "UDP", "port": 81}]}]),
    );
    wait_until("TCP is closed", || world.closed() == "ba80 ba81 ca80 ca81");
    wait_until("SCTP passes", || world.passes_sctp(80));
    assert!(!world.passes_sctp(81));
    assert_eq!([80, 81].map(|port| world.pods[1].ask_udp(999, address(0, port), 3).is_some()), [false, true]);
}

/// Full networks of senders and receivers, behind an `ipBlock` with a named port, produce the longest possible path of
/// chains.
#[test]
fn the_kernel_accepts_the_rules_of_many_pods() {
    let world = World::new();
    for (net, node) in [(0, "here"), (2, "there")] {
        for n in 3..100 {
            let ip = format!("10.88.{net}.{n}");
            let pod = json!({
                "metadata": {"name": format!("{node}-{n}"), "namespace": "x", "labels": {"is": "a"}},
                "spec": {"nodeName": node, "containers": [{"ports": [{"name": "web", "containerPort": 80}]}]},
                "status": {"podIP": ip, "podIPs": [{"ip": ip}]},
            });
            world.api.put(&PODS, pod).unwrap();
        }
    }
    let block = json!({"ipBlock": {"cidr": "10.88.0.0/16", "except": ["10.88.1.0/24"]}});
    world.allow("Egress", &json!([{"to": [block], "ports": [{"port": "web"}]}]));
    wait_until("only c's port is open", || world.closed() == "ab80 ab81 ac81");
}

#[test]
fn changes_open_no_gap_and_break_no_connection() {
    let world = World::new();
    let mut established = world.pods[2].dial(address(0, 80)).unwrap();
    world.allow("Ingress", &json!([]));
    wait_until("c is kept out", || world.closed() == "ba80 ba81 ca80 ca81");
    for (peer, passes) in [("b", true), ("nobody", false)].repeat(10) {
        world.allow("Ingress", &json!([{"from": [pods(peer)]}]));
        wait_until(peer, || {
            assert!((0..30).all(|_| !world.pods[2].reaches(address(0, 80), Duration::from_millis(1))));
            world.pods[1].reaches(address(0, 80), SHORT) == passes
        });
    }
    assert!(established.echo("still there").unwrap());
    assert_eq!(world.host.netns.dial(address(0, 80)).unwrap().server, "a", "a probe of the node");
}

#[test]
fn flushed_rules_return_while_policies_keep_changing() {
    let world = World::new();
    world.host.netns.command("iptables -t mangle -F FORWARD");
    let mut ports = 1000..;
    wait_until("the policy is enforced again", || {
        world.allow("Ingress", &json!([{"ports": [{"port": ports.next()}]}]));
        world.closed() == "ba80 ba81 ca80 ca81"
    });
}

#[test]
fn a_reload_of_the_firewall_opens_no_gap() {
    let world = World::new();
    let saved = world.host.netns.command("iptables-save");
    world.allow("Ingress", &json!([{"from": [pods("b")]}]));
    let is_guarded =
        || world.host.netns.command("nft list table ip orlop-guard").contains("daddr 10.88.0.2 drop");
    wait_until("c is kept out", || world.closed() == "ca80 ca81" && is_guarded());
    let mut allowed = world.pods[1].dial(address(0, 80)).unwrap();

    for reload in ["nft flush ruleset", "iptables -t mangle -F"] {
        world.host.netns.command(reload);
        assert!(world.pods[2].reaches(address(1, 80), Duration::from_secs(1)), "b is not isolated");
        assert!(allowed.echo("during the reload").unwrap());
        wait_until("the rules are back", || {
            assert!(!world.pods[2].reaches(address(0, 80), SHORT), "{reload}");
            world.pods[1].reaches(address(0, 80), SHORT)
        });
    }

    // An outdated copy of the rules satisfies the guard. The connections that it admits end with it.
    let restore = format!("iptables-restore <<'END'\n{saved}\nEND");
    let mut forbidden = None;
    wait_until("c gets in", || {
        let restore = restore.clone();
        world.host.netns.run(move || Command::new("sh").args(["-c", &restore]).status().unwrap());
        forbidden = world.pods[2].dial(address(0, 80)).ok();
        forbidden.is_some()
    });
    wait_until("its connection is cut", || forbidden.as_mut().unwrap().echo("still there?").is_err());
    assert!(allowed.echo("after the reload").unwrap());
}

#[test]
fn the_guard_ends_with_the_last_policy_after_a_reload() {
    let world = World::new();
    world.allow("Ingress", &json!([]));
    let is_guarded = || world.host.netns.command("nft list ruleset").contains("daddr 10.88.0.2 drop");
    wait_until("a is guarded", is_guarded);

    world.host.netns.command("nft flush ruleset");
    let client = world.api.client();
    world.host.block(async move {
        client
            .delete(ResourceRef::new(&NETWORK_POLICIES, "x", "p"), &DeleteOptions::default())
            .await
            .unwrap();
    });
    wait_until("a is open", || world.closed().is_empty());
}

#[test]
fn a_pod_does_not_start_without_its_rules() {
    let world = World::new();
    let starts = |namespace: &'static str, name: &'static str| {
        let isolation = world.isolation.clone();
        world.host.block(async move {
            isolation.attached(namespace, name, "s", Ipv4Addr::new(10, 88, 9, 2)).await.is_ok()
        })
    };
    wait_until("the rules are written", || starts("x", "a"));
    assert!(!starts("x", "unknown"), "its labels decide which policies apply");
    world.cancel.cancel();
    wait_until("the rules are not written", || !starts("x", "b"));
    assert!(starts("y", "c"), "its namespace has no policy");

    let policy = json!({"metadata": {"name": "p", "namespace": "y"}, "spec": {"podSelector": {}}});
    world.api.put(&NETWORK_POLICIES, policy).unwrap();
    assert!(!starts("y", "c"), "the watch has not delivered the new policy");

    world
        .api
        .intercept(|_| Err(orlop_client::ApiError::Transport { message: "connection refused".to_owned() }));
    assert!(starts("y", "c"), "without a master, the last known policies count");

    let isolation = Isolation::new(Default::default());
    world
        .host
        .spawn(PolicyController::new(world.api.client(), "here", &isolation).run(CancellationToken::new()));
    let attached = async move { isolation.attached("y", "c", "s", Ipv4Addr::new(10, 88, 9, 2)).await };
    assert!(world.host.block(attached).is_err(), "no policies are known");
}

#[test]
fn a_restart_keeps_the_rules_until_the_pods_are_known() {
    let world = World::new();
    world.allow("Ingress", &json!([]));
    wait_until("the policy is enforced", || world.closed() == "ba80 ba81 ca80 ca81");
    world.cancel.cancel();

    let (attempt, attempts) = std::sync::mpsc::channel();
    world.api.intercept(move |call| {
        if call.gvr != PODS {
            return Ok(());
        }
        _ = attempt.send(());
        Err(orlop_client::ApiError::Transport { message: "connection refused".to_owned() })
    });
    let controller = PolicyController::new(world.api.client(), "here", &Isolation::new(Default::default()));
    world.host.spawn(controller.run(CancellationToken::new()));

    // The informer's pauses between these attempts add up to more than the controller's timeout for a list.
    for _ in 0..8 {
        attempts.recv().unwrap();
        assert_eq!(world.closed(), "ba80 ba81 ca80 ca81");
    }
}
