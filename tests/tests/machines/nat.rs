//! A WireGuard cluster that outgrows its pod CIDR, with workers behind NAT at two sites.

use crate::doctor::{finds, is_well, sh};
use crate::traffic::machines::WEB;
use crate::traffic::says;
use anyhow::{Context, Result, ensure};
use orlop_tests::{Machines, Running, artifact};

/// The hosts behind NAT, each with its router. Both have the address 192.168.1.10.
const SITES: [(u8, u8); 2] = [(2, 4), (3, 5)];
const BEHIND_NAT: [&str; 3] = ["--behind-nat", "--node-ip", "192.168.1.10"];
const DELETE_DEVICE: &str = "ip link delete $(ip -oneline link | grep -o 'orlop-wg-[0-9a-f]*')";

const POLICY: &str = "
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: p}
spec: {podSelector: {}, ingress: [{from: [{podSelector: {matchLabels: {allowed: 'yes'}}}]}]}
";

/// Moves a host behind a router, from where only the master's public address 203.0.113.1 is reachable.
fn move_behind(m: &Machines, host: u8, router: u8) -> Result<()> {
    let (netns, master) = (m.lan().netns(host), m.address(0));
    let routing = format!(
        "ip link add site up type veth peer name eth1 netns {}
         ip address add 192.168.1.1/24 dev site
         echo 1 >/proc/sys/net/ipv4/ip_forward
         iptables -t raw -A PREROUTING -i site ! -d 203.0.113.1 -j DROP
         iptables -t nat -A PREROUTING -d 203.0.113.1 -j DNAT --to-destination {master}
         iptables -t nat -A POSTROUTING -o eth0 -j MASQUERADE --random-fully",
        netns.display()
    );
    sh(m, router, &routing)?;
    let moving = "ip link delete eth0; ip link set eth1 up; ip address add 192.168.1.10/24 dev eth1
                  ip route add default via 192.168.1.1";
    sh(m, host, moving).map(drop)
}

fn kubectl_says(m: &Machines, line: &str, wanted: &str) -> Result<()> {
    says(m.kubectl_command(0).args(line.split(' ')), wanted)
        .map(drop)
        .with_context(|| m.log_tail(0) + &m.log_tail(2))
}

/// Returns the name and both addresses of a node's pod.
fn pod(m: &Machines, at: u8) -> Result<[String; 3]> {
    let on_node = format!("--field-selector=spec.nodeName={}", m.name(at));
    let found =
        m.kubectl(0, &["get", "pods", &on_node, "-ojsonpath={.items[0].metadata.name} {..podIPs[*].ip}"])?;
    found.split(' ').map(str::to_owned).collect::<Vec<_>>().try_into().ok().context(found)
}

/// Connects two pods in both families. The server must see the client's own address.
fn connect(m: &Machines, from: u8, to: u8) -> Result<()> {
    let ([client, own, own6], [_, server, server6]) = (pod(m, from)?, pod(m, to)?);
    let fetch = format!("exec {client} -- timeout 3 wget -qO- http://{server} http://[{server6}]");
    kubectl_says(m, &fetch, &format!("{own}]\n{} for [{own6}]", m.name(to)))
}

#[test]
fn workers_behind_nat_are_full_members() -> Result<()> {
    let mut m = Machines::new(1, 5)?;
    let flags = "--network=wireguard --node-external-ip=203.0.113.1 --cluster-cidr=10.244.0.0/23,fd00:244::/56 \
                 --service-cidr=10.96.0.0/16,fd00:96::/112";
    m.bootstrap_args = flags.split(' ').map(str::to_owned).collect();
    m.bootstrap()?;
    let token = m.token(&[])?;
    m.spawn(1, "agent", &["--server", &m.url(0), "--token", &token])?;
    m.wait_for(0, &["node", "worker-1"], "{.spec.podCIDR}", "10.244.1.0/24")?;
    for (host, router) in SITES {
        move_behind(&m, host, router)?;
        m.spawn(
            host,
            "agent",
            &[&BEHIND_NAT[..], &["--server", "https://203.0.113.1:6443", "--token", &token]].concat(),
        )?;
    }

    let range = |name: &str, cidr: &str| {
        format!(
            "apiVersion: orlop.dev/v1\nkind: ClusterCIDR\nmetadata: {{name: {name}}}\nspec: {{ipv4: {cidr}}}"
        )
    };
    m.apply(0, &range("services", "10.96.0.0/12"))?;
    finds(
        &m,
        0,
        &["pod-cidr-missing node worker-2", "pod-cidr-missing node worker-3", "ServiceCIDR kubernetes"],
    )?;
    m.kubectl(0, &["delete", "clustercidr", "services"])?;
    m.apply(0, &range("more", "10.77.0.0/16"))?;
    kubectl_says(&m, "get clustercidr more", "2/256")?;
    is_well(&m, 0)?;

    let image = artifact("ORLOP_TEST_IMAGE", "orlop/busybox.tar")?;
    let import = |m: &Machines| m.orlop(0, &["image", "import", "--all-nodes", &image.to_string_lossy()]);
    let imported = import(&m)?;
    ensure!(imported.success && imported.stdout.matches("busybox").count() == 4, "{imported:?}");
    m.apply(0, &WEB.replace("type: LoadBalancer, externalTrafficPolicy: Local, ", ""))?;
    m.wait_for(0, &["daemonset", "web"], "{.status.numberReady}", "4")?;
    for (from, to) in [(0, 1), (0, 2), (2, 0), (1, 2), (3, 1), (2, 3)] {
        connect(&m, from, to)?;
    }
    let [name, address, _] = pod(&m, 2)?;
    let in_pod = format!("exec {name} -- timeout 3");
    kubectl_says(&m, &format!("{in_pod} wget -qO- http://web"), " for ")?;
    let service = m.kubectl(0, &["get", "service", "web", "-ojsonpath={.spec.clusterIP}"])?;
    kubectl_says(
        &m,
        &format!("{in_pod} wget -qO- http://{service}"),
        &format!("worker-1 for [::ffff:{address}]"),
    )?;
    let to_api = "timeout 10 nc 10.96.0.1 443 -e true && echo reached the API >/proc/1/fd/1";
    m.kubectl(0, &["exec", &name, "--", "sh", "-c", to_api])?;
    kubectl_says(&m, &format!("logs {name}"), "reached the API")?;
    kubectl_says(&m, "get --raw /apis/metrics.k8s.io/v1beta1/nodes/worker-2", "usage")?;
    let forwarding = Running(m.kubectl_command(0).args(["port-forward", &name, "8080:80"]).spawn()?);
    says(m.lan().command(0, "curl").args(["-s", "http://127.0.0.1:8080"]), "worker-2 for")?;
    drop(forwarding);

    // NetworkPolicies see the pod behind the relay.
    let ([allowed, ..], [denied, ..]) = (pod(&m, 3)?, pod(&m, 1)?);
    m.kubectl(0, &["label", "pod", &allowed, "allowed=yes"])?;
    m.apply(0, POLICY)?;
    kubectl_says(&m, &format!("exec {denied} -- timeout 3 wget -qO- {address}"), "exit code")?;
    connect(&m, 3, 2)?;
    m.kubectl(0, &["delete", "networkpolicy", "p"])?;
    connect(&m, 1, 2)?;

    // The range outlives its deletion, and pod traffic the processes. A master with a new key is found again.
    m.kubectl(0, &["delete", "clustercidr", "more", "--wait=false"])?;
    m.kill(0)?;
    m.kill(3)?;
    m.spawn(3, "agent", &BEHIND_NAT)?;
    says(m.lan().command(3, "curl").args(["-sm3", &address]), "worker-2 for")?;
    sh(&m, 0, DELETE_DEVICE)?;
    m.restart(&[0])?;
    connect(&m, 3, 2)?;

    sh(&m, 4, "iptables -A FORWARD -p udp -j DROP")?;
    sh(&m, 2, DELETE_DEVICE)?;
    finds(
        &m,
        0,
        &["pod-network-blocked node worker-2", "no WireGuard handshake with master-1 at 203.0.113.1:8474"],
    )?;
    m.kill(3)?;
    finds(&m, 0, &["tunnel-down node worker-3"])?;
    let imported = import(&m)?;
    ensure!(!imported.success && imported.stderr.contains("in (worker-3)"), "{imported:?}");
    Ok(())
}
