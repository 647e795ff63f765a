//! A dual-stack cluster behind host firewalls. The master's proxy uses iptables, and the worker's uses nftables.

use super::pod_on;
use crate::doctor::{finds, is_well, sh};
use crate::traffic::machines::WEB;
use anyhow::{Context, Result, ensure};
use orlop_tests::{Machines, eventually};
use serde_json::Value;
use std::collections::BTreeSet;
use std::net::TcpListener;

/// The port of a server on the master's host that is not Orlop's.
const FOREIGN_PORT: u16 = 5432;

/// The master's chains end in REJECT, and the worker's have a policy of DROP. Only the API is open.
fn close(m: &Machines, at: u8) -> Result<()> {
    let (policy, end) =
        if at == 0 { ("ACCEPT", "-A INPUT -j REJECT\n-A FORWARD -j REJECT") } else { ("DROP", "") };
    let rules = format!(
        "*filter\n:INPUT {policy}\n:FORWARD {policy}\n-A INPUT -i lo -j ACCEPT\n\
         -A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT\n\
         -A INPUT -i eth0 -p tcp --dport 6443 -j ACCEPT\n{end}\nCOMMIT"
    );
    sh(m, at, &format!("for program in iptables ip6tables; do echo '{rules}' | $program-restore; done"))
        .map(drop)
}

/// Waits until the doctor names `chain`, runs the commands that it suggests, and waits until it is satisfied.
fn follow_advice(m: &Machines, at: u8, chain: &str) -> Result<()> {
    let findings = || -> Result<Vec<Value>> {
        let report: Value = serde_json::from_str(&m.orlop(at, &["doctor", "--json"])?.stdout)?;
        let findings = report["findings"].as_array().context("no findings")?;
        Ok(findings.iter().filter(|it| it["code"] == "firewall-blocks").cloned().collect())
    };
    let names_chain = |finding: &Value| finding["cause"].as_str().is_some_and(|it| it.contains(chain));

    let found = eventually(chain, || Ok(Some(findings()?).filter(|all| all.iter().any(names_chain))))?;
    for finding in &found {
        sh(m, at, finding["remedy"].as_str().and_then(|it| it.split('`').nth(1)).context("no command")?)?;
    }

    let left = findings()?;
    ensure!(left.is_empty(), "{left:#?} after {found:#?}");
    Ok(())
}

fn succeeds(m: &Machines, at: u8, script: &str) -> Result<bool> {
    Ok(m.try_kubectl(0, &["exec", &pod_on(m, at)?, "--", "timeout", "5", "sh", "-ec", script])?.success)
}

/// Checks DNS, the API, the node's port, and in both families the pods of both nodes and their Service.
fn pods_have_their_network(m: &Machines) -> Result<()> {
    let path = r#"--output=jsonpath={..podIPs[*].ip} {.items[?(@.metadata.name=="web")].spec.clusterIPs[*]}"#;
    let addresses = m.kubectl(0, &["get", "pods,services", path])?;
    ensure!(addresses.split_whitespace().count() == 6, "{addresses}");

    for at in 0..2 {
        let mut script = format!(
            "nslookup kubernetes.default.svc.cluster.local; nc -w 1 10.96.0.1 443; nc -w 1 {} 10250",
            m.address(at)
        );
        for address in addresses.split_whitespace() {
            let host = if address.contains(':') { format!("[{address}]") } else { address.to_owned() };
            script += &format!("; wget -qO- http://{host}/");
        }
        eventually(&format!("{script} on {}", m.name(at)), || Ok(succeeds(m, at, &script)?.then_some(())))?;
    }
    Ok(())
}

/// Connects to the master from an address on the worker's host that is no node's.
fn node_ports_work(m: &Machines) -> Result<()> {
    let node_port =
        m.kubectl(0, &["get", "service", "web", "--output=jsonpath={.spec.ports[0].nodePort}"])?;
    let master = m.address(0);

    sh(m, 0, "ip address replace 192.0.2.1/24 dev eth0")?;
    sh(m, 1, "ip address replace 192.0.2.9/24 dev eth0")?;
    let fetch =
        |to: &str| sh(m, 1, &format!("curl -sf --noproxy '*' -m 1 --interface 192.0.2.9 http://{to}/"));

    let mut servers = BTreeSet::new();
    eventually("the pods of both nodes behind the node port", || {
        servers.extend(fetch(&format!("{master}:{node_port}")).ok());
        Ok((servers.len() == 2).then_some(()))
    })?;
    ensure!(fetch(&format!("192.0.2.1:{node_port}")).is_err(), "--nodeport-addresses excludes this address");
    Ok(())
}

fn start() -> Result<Machines> {
    let mut m = Machines::new(1, 1)?;
    close(&m, 0)?;
    close(&m, 1)?;

    let check = m.orlop(0, &["check"])?.stdout;
    ensure!(check.contains("ok       host firewall"), "{check}");
    ensure!(
        check.contains("iptables -I INPUT -s NODE_CIDR -p udp -m multiport --dports 8473 -j ACCEPT"),
        "{check}"
    );

    let flags = "--cluster-cidr=10.244.0.0/16,fd00:244::/56 --service-cidr=10.96.0.0/16,fd00:96::/112 \
                 --proxy-mode=iptables --nodeport-addresses=primary";
    m.bootstrap_args = flags.split(' ').map(str::to_owned).collect();
    m.bootstrap()?;
    m.spawn(1, "agent", &["--server", &m.url(0), "--token", &m.token(&[])?, "--proxy-mode=nftables"])?;
    m.import(1)?;

    m.apply(0, &WEB.replace("type: LoadBalancer, externalTrafficPolicy: Local", "type: NodePort"))?;
    m.wait_for(0, &["daemonset", "web"], "{.status.numberReady}", "2")?;
    Ok(m)
}

#[test]
fn orlop_opens_what_it_can_and_names_the_rules_for_the_rest() -> Result<()> {
    let mut m = start()?;
    follow_advice(&m, 0, "iptables chain INPUT")?;
    follow_advice(&m, 1, "iptables chain INPUT")?;
    pods_have_their_network(&m)?;
    is_well(&m, 0)?;

    m.kubectl(0, &["create", "ingress", "web", "--rule=/*=web:80"])?;
    let to_ingress = format!("wget -qO- http://{}/", m.address(0));
    eventually("the ingress", || Ok(succeeds(&m, 0, &to_ingress)?.then_some(())))?;

    // The ingress listens only while it has routes, and the host's firewall does not admit its clients yet.
    follow_advice(&m, 0, "clients to the ingress on 80/tcp")?;
    sh(
        &m,
        0,
        "iptables -A OUTPUT -o lo -j ACCEPT; iptables -A OUTPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT",
    )?;
    sh(&m, 0, "iptables -P OUTPUT DROP")?;
    follow_advice(&m, 0, "chain OUTPUT")?;
    let from_worker = format!("curl -sf --noproxy '*' --max-time 2 http://{}/", m.address(0));
    eventually("the ingress to serve clients", || Ok(sh(&m, 1, &from_worker).ok()))?;
    // `kubectl exec` needs the worker's port.
    sh(&m, 0, "iptables -A OUTPUT -p tcp --dport 10250 -j ACCEPT")?;

    let listener = m.on(0, async || Ok(TcpListener::bind(("0.0.0.0", FOREIGN_PORT))?))?;
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let to_foreign_port = format!("nc -w 1 {} {FOREIGN_PORT}", m.address(0));
    ensure!(!succeeds(&m, 0, &to_foreign_port)?);

    // Orlop cannot open a table of nftables, nor the other backend of iptables.
    let table = "nft 'table inet strict {
        chain in { type filter hook input priority 0; policy drop; iif lo accept; ct state established accept
                   meta l4proto icmpv6 accept; }
        chain through { type filter hook forward priority 0; reject; }; }'";
    sh(&m, 0, table)?;
    let check = m.orlop(0, &["check"])?.stdout;
    ensure!(check.contains("chain inet strict in") && check.contains("chain inet strict through"), "{check}");
    follow_advice(&m, 0, "nftables chain inet strict through")?;
    sh(&m, 1, "iptables-legacy -P FORWARD DROP")?;
    follow_advice(&m, 1, "iptables-legacy chain FORWARD")?;

    pods_have_their_network(&m)?;
    node_ports_work(&m)?;
    ensure!(!succeeds(&m, 0, &to_foreign_port)?);
    let check = m.orlop(0, &["check"])?.stdout;
    ensure!(check.contains("ok       host firewall") && check.contains("ok       ports between"), "{check}");

    // The manual's rules are equivalent to the doctor's.
    let manual = include_str!("../../../docs/operating/firewalls.md");
    let rules = manual.split("```").find_map(|block| block.strip_prefix("nft")).context("no rules")?;
    let closed = "table inet filter { chain forward { type filter hook forward priority 0; policy drop; }; }";
    sh(&m, 0, &format!("nft delete table inet strict; nft -f - <<'END'\n{closed}\n{rules}\nEND"))?;
    node_ports_work(&m)?;
    let check = m.orlop(0, &["check"])?.stdout;
    ensure!(check.contains("ok       host firewall"), "{check}");

    // The worker's pod reaches the API through FORWARD, where its policy applies.
    let policy = "---\n{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: closed},
                   spec: {podSelector: {}, policyTypes: [Egress]}}";
    m.apply(0, policy)?;
    eventually("the policy", || Ok((!succeeds(&m, 1, "nc -w 1 10.96.0.1 443")?).then_some(())))?;

    // A rule of the administrator takes precedence.
    sh(&m, 0, "iptables -I INPUT -s 10.244.0.0/16 -p tcp --dport 6443 -j DROP")?;
    finds(&m, 0, &["chain INPUT of the host firewall drops traffic from pods to 6443/tcp"])?;

    m.kill(0)?;
    ensure!(m.orlop(0, &["reset", "--kill"])?.success);
    let rules = sh(&m, 0, "iptables-save; ip6tables-save")?;
    ensure!(!rules.contains("ORLOP") && rules.contains("-A INPUT -j REJECT"), "{rules}");
    Ok(())
}
