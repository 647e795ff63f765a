//! Addresses that fail over between nodes. The last host on each link is a client, not a node.

use crate::traffic::says;
use anyhow::{Context, Result, ensure};
use orlop_tests::{Machines, eventually, succeed};
use std::process::Command;

pub(super) fn on(m: &Machines, at: u8, script: &str) -> Command {
    let mut command = m.lan().command(at, "sh");
    command.args(["-c", script]).env("KUBECONFIG", m.data(0).join("admin.kubeconfig")).env("HOME", m.dir());
    command
}

/// A pod on each node, which responds with its node and the client's address.
pub(crate) const WEB: &str = r#"
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: busybox
        imagePullPolicy: Never
        env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
        command:
        - sh
        - -c
        - |
          mkdir /cgi-bin; printf '#!/bin/sh\necho; echo $NODE for $REMOTE_ADDR' >/cgi-bin/index.cgi
          chmod +x /cgi-bin/*; exec httpd -f -h /
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  {type: LoadBalancer, externalTrafficPolicy: Local, ipFamilyPolicy: RequireDualStack, selector: {app: web}, ports: [{port: 80}]}
"#;

#[test]
fn both_families_reach_pods_through_an_address_that_moves() -> Result<()> {
    let mut m = Machines::new(1, 2)?;
    for at in 0..3 {
        succeed(&mut on(&m, at, &format!("ip address add fd00:1::1{at}/64 dev eth0 nodad")))?;
    }
    m.bootstrap_args =
        ["--cluster-cidr=10.244.0.0/16,fd00:244::/56", "--service-cidr=10.96.0.0/16,fd00:96::/112"]
            .map(str::to_owned)
            .into();
    m.bootstrap()?;
    m.spawn(1, "agent", &["--server", &m.url(0), "--token", &m.token(&[])?, "--proxy-mode=nftables"])?;
    m.import(1)?;
    m.apply(0, WEB)?;
    m.wait_for(0, &["daemonset", "web"], "{.status.numberReady}", "2")?;
    let say = |at, script: &str, wanted: &str| {
        says(&mut on(&m, at, script), wanted).with_context(|| m.log_tail(0) + &m.log_tail(1))
    };
    say(0, "kubectl describe service web", "no AddressPool has a free")?;
    say(0, "kubectl get node worker-1 -o yaml", "00/120")?;

    // The pool begins with the addresses of both nodes and of the client.
    let (v4, v6) = (m.address(5).to_string(), "[fd00:1::99]");
    let spec = format!("{{addresses: ['{}-{v4}', 'fd00:1::99']}}", m.address(0));
    m.apply(
        0,
        &format!("kind: AddressPool\napiVersion: orlop.dev/v1\nmetadata: {{name: lan}}\nspec: {spec}"),
    )?;
    say(0, "kubectl get events", "(node worker-1)")?;
    say(0, "kubectl describe service web", "AddressInUse")?;
    m.kubectl(0, &["annotate", "service", "web", &format!("orlop.dev/load-balancer-ips={v4}")])?;
    let ask = |address: &str| format!("curl -sSg --max-time 1 {address}");
    say(2, &ask(&v4), &m.address(2).to_string())?;
    say(2, &ask(v6), "for [fd00:1::12]")?;
    let health = format!("{}:$(kubectl get service web -o jsonpath={{..healthCheckNodePort}})", m.address(1));
    say(2, &ask(&health), r#""localEndpoints": 1"#)?;

    let inside = "kubectl exec $(kubectl get pods --field-selector spec.nodeName=master-1 -o name) -- sh -c";
    say(0, &format!("{inside} 'nslookup -type=AAAA web.default.svc.cluster.local'"), "fd00:96::")?;
    say(
        0,
        &format!(
            "{inside} \"timeout 2 wget -qO- http://[$(kubectl get service web -o jsonpath={{..clusterIPs[1]}})]\""
        ),
        "worker-1 for [fd00:244::",
    )?;
    let pod = "$(kubectl get pods --field-selector spec.nodeName=worker-1 -o jsonpath={..podIPs[1].ip})";
    let across = format!("{inside} \"timeout 2 wget -qO- http://[{pod}] || echo dropped\"");
    for (rules, wanted) in [
        ("[]", "dropped"),
        ("[{from: [{podSelector: {}}]}]", "worker-1"),
        ("[{from: [{ipBlock: {cidr: 0.0.0.0/0}}]}]", "dropped"),
        ("[{}]", "worker-1"),
    ] {
        m.apply(0, &format!("kind: NetworkPolicy\napiVersion: networking.k8s.io/v1\nmetadata: {{name: p}}\nspec: {{podSelector: {{}}, ingress: {rules}}}"))?;
        say(0, &across, wanted)?;
    }
    say(0, "kubectl get events", "Traffic between a pod and its own node")?;

    // Without the master, too.
    for (gone, other) in [(1, "master-1"), (0, "worker-1")] {
        m.lan().plug(gone, false)?;
        say(2, &ask(&v4), other)?;
        say(2, &ask(v6), other)?;
        m.lan().plug(gone, true)?;
    }
    Ok(())
}

#[test]
fn the_virtual_ip_fails_over() -> Result<()> {
    let mut m = Machines::new(3, 1)?;
    let address = m.address(100);
    m.bootstrap_args = vec![format!("--virtual-ip={address}")];
    // The worker needs the controllers, which may have run on the killed master.
    m.serving = ["lease-duration=5s", "renew-deadline=4s", "retry-period=1s"]
        .map(|flag| format!("--leader-elect-{flag}"))
        .into();
    m.bootstrap()?;
    m.join_master(1)?;
    m.join_master(2)?;
    m.wait_ready(2)?;
    let holder = |m: &Machines, but: Option<u8>| {
        eventually("one holder", || {
            let has = |at: &u8| succeed(&mut on(m, *at, &format!("ip address | grep {address}/"))).is_ok();
            Ok(match (0..3).filter(has).collect::<Vec<u8>>()[..] {
                [one] if Some(one) != but => Some(one),
                _ => None,
            })
        })
    };
    ensure!(std::fs::read_to_string(m.data(2).join("admin.kubeconfig"))?.contains(&format!("//{address}:")));
    let (first, token) = (holder(&m, None)?, m.token(&[])?);
    m.kill(first)?;
    holder(&m, Some(first))?;
    says(
        &mut on(&m, 3, "kubectl create namespace after --request-timeout=5s; kubectl get namespaces"),
        "after ",
    )?;
    m.spawn(3, "agent", &["--server", &format!("https://{address}:6443"), "--token", &token])?;
    m.wait_ready(3)
}
