//! Names of Services and pods, as the resolvers of pods find them.

use anyhow::{Context, Result, ensure};
use orlop_tests::{Cluster, Machines, capture, eventually};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

const SHOP: &str = "apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: none}, ports: [{name: http, port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {clusterIP: None, selector: {app: db}, publishNotReadyAddresses: true, ports: [{name: sql, port: 5432}]}
---
apiVersion: v1
kind: Service
metadata: {name: alias}
spec: {type: ExternalName, externalName: web.NAMESPACE.svc.cluster.local}
---
apiVersion: v1
kind: Pod
metadata: {name: db-0, labels: {app: db}}
spec:
  hostname: db-0
  subdomain: db
  terminationGracePeriodSeconds: 0
  containers:
  - name: c
    image: busybox
    imagePullPolicy: Never
    command: [sleep, '3600']
    readinessProbe: {exec: {command: ['false']}}
";

/// The addresses that `nslookup` printed, in order; empty if there is no answer.
fn answers(said: &str) -> String {
    // The server comes first.
    let answers = said.split_once("\n\n").map_or("", |(_, answers)| answers);
    let found = |line: &str| {
        let parts = ["Address: ", "\tname = ", "service = "].map(|part| line.split_once(part));
        parts.into_iter().flatten().next().map(|(_, found)| found.trim().to_owned())
    };
    let mut found: Vec<String> = answers.lines().filter_map(found).collect();
    found.sort_unstable();
    found.dedup();
    found.join(", ")
}

/// Waits until a lookup from a pod returns `expected`.
fn finds(c: &Cluster, question: &str, expected: &str) -> Result<()> {
    let (mut last, command) = (String::new(), format!("nslookup {question} 2>&1"));
    let found = eventually(&format!("{question} to be {expected}"), || {
        last = c.try_kubectl(&["exec", "db-0", "--", "sh", "-c", &command])?.stdout;
        Ok((answers(&last) == expected).then_some(()))
    });
    found.with_context(|| format!("it was {last}\n{}", c.log_tail()))
}

/// Starts an upstream DNS server that resolves every name to one address. It runs until the test process exits.
pub(crate) fn outside(at: Ipv4Addr) -> Result<SocketAddr> {
    let socket = UdpSocket::bind((at, 0))?;
    let address = socket.local_addr()?;
    std::thread::spawn(move || {
        let mut message = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut message) {
            let Some(question) = message.get(12..length) else { continue };
            let Some(end) = question.iter().position(|byte| *byte == 0) else { continue };
            let asks_v4 = question.get(end + 2) == Some(&1);
            // A response with one question, and one address if the query was for an A record.
            let header = [&message[..2], &[0x81, 0x80, 0, 1, 0, u8::from(asks_v4), 0, 0, 0, 0]].concat();
            let address: &[u8] = &[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 9, 0, 4, 192, 0, 2, 80];
            let question = question.get(..end + 5).unwrap_or_default();
            let answer = [&header[..], question, if asks_v4 { address } else { &[] }].concat();
            let _ = socket.send_to(&answer, client);
        }
    });
    Ok(address)
}

/// This must be the only case in its cluster that uses DNS.
pub(crate) fn pods_resolve_services_pods_and_external_names(c: &Cluster) -> Result<()> {
    let namespace = c.namespace();
    let name = |prefix: &str| format!("{prefix}.{namespace}.svc.cluster.local");
    c.apply(&SHOP.replace("NAMESPACE", namespace))?;
    c.wait_for(&["pod", "db-0"], "{.status.phase}", "Running")?;
    let resolver = c.kubectl(&["exec", "db-0", "--", "cat", "/etc/resolv.conf"])?;
    let searches = format!("search {namespace}.svc.cluster.local svc.cluster.local cluster.local");
    ensure!(resolver.starts_with(&searches) && resolver.contains("\nnameserver 10.96.0.10\n"), "{resolver}");

    let (web, pod) = (
        c.jsonpath(&["service", "web"], "{.spec.clusterIP}")?,
        c.jsonpath(&["pod", "db-0"], "{.status.podIP}")?,
    );
    finds(c, "web", &web)?;
    finds(c, &name("web"), &web)?;
    finds(c, &name("alias"), &web)?;
    // The pod is not ready, but its address is published anyway.
    finds(c, &name("db-0.db"), &pod)?;
    finds(c, &format!("{}.{namespace}.pod.cluster.local", pod.replace('.', "-")), &pod)?;
    finds(c, &format!("-type=ptr {}.in-addr.arpa", backwards(&pod)), &name("db-0.db"))?;
    let record = format!("0 100 80 {}", name("web"));
    finds(c, &format!("-type=srv {}", name("_http._tcp.web")), &record)?;

    // Other names are forwarded as the ConfigMap specifies.
    let outside = outside(c.netns().gateway())?;
    c.apply(&format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: kube-dns, namespace: kube-system}}\n\
         data: {{stubDomains: '{{\"example.org\": [\"{outside}\"]}}'}}\n"
    ))?;
    finds(c, "www.example.org", "192.0.2.80")?;

    // A Service can change to ExternalName and back.
    let become_one =
        |spec: &str| c.kubectl(&["patch", "service", "alias", "-p", &format!("{{\"spec\":{spec}}}")]);
    become_one(r#"{"type":"ClusterIP","externalName":"","ports":[{"port":80}]}"#)?;
    let own = c.jsonpath(&["service", "alias"], "{.spec.clusterIP}")?;
    ensure!(own.starts_with("10.96."), "{own}");
    finds(c, &name("alias"), &own)?;
    become_one(r#"{"type":"ExternalName","externalName":"www.example.org"}"#)?;
    finds(c, &name("alias"), "192.0.2.80")?;

    // With a selector, the Service sends queries to the user's own DNS server. Here there is none.
    let selector = r#"{"spec":{"selector":{"k8s-app":"kube-dns"}}}"#;
    c.kubectl(&["-n", "kube-system", "patch", "service", "kube-dns", "-p", selector])?;
    finds(c, &name("web"), "")?;
    c.kubectl(&["-n", "kube-system", "delete", "service", "kube-dns"])?;
    finds(c, &name("web"), &web)
}

fn backwards(address: &str) -> String {
    address.rsplit('.').collect::<Vec<_>>().join(".")
}

#[test]
fn names_outlive_the_masters() -> Result<()> {
    let mut machines = Machines::start(1, 1)?;
    machines
        .apply(0, "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec: {ports: [{port: 80}]}\n")?;
    let web = machines.kubectl(0, &["get", "service", "web", "-o", "jsonpath={.spec.clusterIP}"])?;
    let finds = |machines: &Machines, at: u8| {
        eventually(&format!("{} to know web", machines.name(at)), || {
            let mut command = machines.lan().command(at, "busybox");
            let said = capture(command.args(["nslookup", "web.default.svc.cluster.local", "10.96.0.10"]))?;
            Ok((answers(&said.stdout) == web).then_some(()))
        })
    };
    finds(&machines, 0)?;
    finds(&machines, 1)?;
    let known = machines.data(1).join("node/last-known");
    eventually("the worker to write down what it knows", || {
        let mut files =
            std::fs::read_dir(&known)?.flatten().flat_map(|file| std::fs::read_to_string(file.path()));
        Ok(files.any(|text| text.contains(&web)).then_some(()))
    })?;
    machines.kill(0)?;
    finds(&machines, 1)?;
    // As after a reboot: there are no Service rules, because no master is reachable.
    machines.kill(1)?;
    let flushed = capture(machines.lan().command(1, "iptables").args(["-t", "nat", "-F"]))?;
    ensure!(flushed.success, "{}", flushed.stderr);
    machines.restart(&[1])?;
    finds(&machines, 1)
}
