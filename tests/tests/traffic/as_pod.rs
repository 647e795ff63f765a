//! The built-in ingress has what a pod has: an identity, a readiness, host ports and an orderly stop.

use super::machines::on;
use super::says;
use anyhow::{Context, Result, ensure};
use orlop_tests::{Machines, Running, eventually, succeed};
use std::process::Stdio;

const MASTER: u8 = 0;
const WORKER: u8 = 1;
const CLIENT: u8 = 2;

const INGRESS: &str = "{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}, \
                       podSelector: {matchLabels: {app.kubernetes.io/name: orlop-ingress}}}";
const DUAL_STACK: [&str; 2] =
    ["--cluster-cidr=10.244.0.0/16,fd00:244::/56", "--service-cidr=10.96.0.0/16,fd00:96::/112"];
const OPEN: &str = "shop is open";
const CLOSED: &str = "no NetworkPolicy admits the ingress";

/// A pod on the master. `/cgi-bin/slow` responds once the file `/finish` exists.
const SHOP: &str = r"
apiVersion: v1
kind: Pod
metadata: {name: shop, labels: {app: shop}}
spec:
  nodeName: master-1
  containers:
  - name: shop
    image: busybox
    imagePullPolicy: Never
    ports: [{name: web, containerPort: 8080}]
    readinessProbe: {httpGet: {port: web}, periodSeconds: 1}
    command:
    - sh
    - -c
    - |
      echo shop is open >/index.html; mkdir /cgi-bin
      printf '#!/bin/sh\ntouch /begun; until test -e /finish; do sleep 0.1; done; echo; echo finished' >/cgi-bin/slow
      chmod +x /cgi-bin/slow; exec httpd -f -p 8080 -h /
";

struct Site {
    m: Machines,
    /// The IP families, each with a Service and an Ingress of that name.
    families: &'static [&'static str],
}

impl Site {
    fn start(flags: &[&str], families: &'static [&'static str]) -> Result<Self> {
        let mut m = Machines::new(1, 2)?;
        m.bootstrap_args = flags.iter().map(|flag| (*flag).to_owned()).collect();
        m.bootstrap()?;
        m.join_worker(WORKER, &m.token(&[])?)?;
        m.import(MASTER)?;
        m.import(WORKER)?;
        m.wait_ready(WORKER)?;

        eventually("the shop to be created", || Ok(m.apply(MASTER, SHOP).ok()))?;
        Ok(Self { m, families })
    }

    fn say(&self, at: u8, script: &str, wanted: &str) -> Result<String> {
        says(&mut on(&self.m, at, script), wanted)
            .with_context(|| self.m.log_tail(MASTER) + &self.m.log_tail(WORKER))
    }

    fn apply(&self, kind: &str, metadata: &str, spec: &str) -> Result<()> {
        let (version, kind) = kind.split_once(' ').context("a version and a kind")?;
        self.m.apply(
            MASTER,
            &format!("apiVersion: {version}\nkind: {kind}\nmetadata: {metadata}\nspec: {spec}"),
        )
    }

    fn create_routes(&self) -> Result<()> {
        for family in self.families {
            let name = family.to_lowercase();
            let spec = format!(
                "{{selector: {{app: shop}}, ipFamilies: [{family}], ports: [{{port: 80, targetPort: web}}]}}"
            );
            self.apply("v1 Service", &format!("{{name: {name}}}"), &spec)?;
            self.m.kubectl(MASTER, &["create", "ingress", &name, &format!("--rule={name}/*={name}:80")])?;
        }
        Ok(())
    }

    fn expect(&self, node: u8, family: &str, wanted: &str) -> Result<()> {
        let script = format!("curl -sS --max-time 2 -H 'Host: {family}' {}", self.m.address(node));
        self.say(CLIENT, &script, wanted).map(drop)
    }

    fn expect_everywhere(&self, wanted: &str) -> Result<()> {
        let mut ways = self.families.iter().flat_map(|family| [(MASTER, family), (WORKER, family)]);
        ways.try_for_each(|(node, family)| self.expect(node, family, wanted))
    }

    fn policy(&self, rules: &str) -> Result<()> {
        self.apply(
            "networking.k8s.io/v1 NetworkPolicy",
            "{name: p}",
            &format!("{{podSelector: {{}}, ingress: [{rules}]}}"),
        )
    }

    /// Runs a pod that asks for the host port 80.
    fn claim_port(&self, metadata: &str, placement: &str) -> Result<()> {
        let container = "{name: c, image: busybox, imagePullPolicy: Never, command: [sleep, '900'], \
                         ports: [{containerPort: 80, hostPort: 80}]}";
        let spec = format!("{{{placement} terminationGracePeriodSeconds: 0, containers: [{container}]}}");
        self.apply("v1 Pod", metadata, &spec)
    }

    fn expect_endpoints(&self, nodes: &str) -> Result<()> {
        let slice = ["-n", "kube-system", "endpointslice", "orlop-ingress"];
        self.m.wait_for(MASTER, &slice, "{.endpoints[*].nodeName}", nodes)
    }
}

fn policies_have_the_same_result_on_every_node(site: &Site) -> Result<()> {
    let m = &site.m;
    site.expect_everywhere(OPEN)?;
    site.policy("")?;
    site.expect_everywhere(CLOSED)?;

    // The node itself, and so its probes, still reach the pod.
    let pod = "curl -sS --max-time 2 $(kubectl get pod shop -o jsonpath={.status.podIP}):8080";
    site.say(MASTER, pod, OPEN)?;

    for command in [&["doctor"][..], &["cluster", "warnings"]] {
        let said = m.orlop(MASTER, command)?.stdout;
        let parts = ["Ingress default/ipv4", "default/p", "master-1, worker-1", "orlop-ingress", "8080"];
        ensure!(parts.iter().all(|part| said.contains(part)), "{said}");
    }

    // A policy in its own namespace does not isolate the ingress.
    let deny_all = "{podSelector: {}, policyTypes: [Ingress, Egress]}";
    site.apply("networking.k8s.io/v1 NetworkPolicy", "{name: p, namespace: kube-system}", deny_all)?;
    site.policy(&format!("{{from: [{INGRESS}], ports: [{{port: web}}]}}"))?;
    site.expect_everywhere(OPEN)?;
    site.say(WORKER, pod, "timed out")?;
    ensure!(m.orlop(MASTER, &["cluster", "warnings"])?.stdout.trim() == "[]");

    // A tenant's pod could have the label too.
    site.policy("{from: [{podSelector: {matchLabels: {app.kubernetes.io/name: orlop-ingress}}}]}")?;
    site.expect_everywhere(CLOSED)?;

    let pod_cidr = m.kubectl(MASTER, &["get", "node", "worker-1", "-o", "jsonpath={.spec.podCIDR}"])?;
    let (first_address, _) = pod_cidr.split_once('/').context("a CIDR")?;
    for (address, admitted, other) in [
        (first_address.to_owned(), WORKER, MASTER),
        (m.address(MASTER).to_string(), MASTER, WORKER),
        (m.address(WORKER).to_string(), WORKER, MASTER),
    ] {
        site.policy(&format!("{{from: [{{ipBlock: {{cidr: {address}/32}}}}]}}"))?;
        site.expect(admitted, "ipv4", OPEN)?;
        site.expect(other, "ipv4", CLOSED)?;
    }

    site.policy("{from: [{namespaceSelector: {}}]}")?;
    site.expect_everywhere(OPEN)
}

#[test]
fn policies_see_the_ingress_in_both_families() -> Result<()> {
    let site = Site::start(&DUAL_STACK, &["IPv4", "IPv6"])?;
    site.create_routes()?;
    policies_have_the_same_result_on_every_node(&site)
}

#[test]
fn policies_see_the_ingress_without_a_tunnel() -> Result<()> {
    let site = Site::start(&["--network=host-gw"], &["IPv4"])?;
    site.create_routes()?;
    policies_have_the_same_result_on_every_node(&site)?;
    the_reported_entry_opens_a_closed_http_route(&site)
}

fn the_reported_entry_opens_a_closed_http_route(site: &Site) -> Result<()> {
    site.m.apply(MASTER, &super::gateway::definitions().to_string())?;
    site.m.kubectl(MASTER, &["wait", "crd", "--all", "--for=condition=Established"])?;
    for (kind, spec) in [
        ("GatewayClass", "{controllerName: orlop.dev/ingress}"),
        (
            "Gateway",
            "{gatewayClassName: it, listeners: [{name: a, port: 80, protocol: HTTP, hostname: gate}]}",
        ),
        ("HTTPRoute", "{parentRefs: [{name: it}], rules: [{backendRefs: [{name: ipv4, port: 80}]}]}"),
    ] {
        site.apply(&format!("gateway.networking.k8s.io/v1 {kind}"), "{name: it}", spec)?;
    }
    site.policy("")?;
    site.expect(WORKER, "gate", CLOSED)?;

    let warnings: Vec<String> =
        serde_json::from_str(&site.m.orlop(MASTER, &["cluster", "warnings"])?.stdout)?;
    let warning = warnings.iter().find(|warning| warning.starts_with("HTTPRoute default/it"));
    let (_, entry) =
        warning.and_then(|it| it.split_once("spec.ingress: ")).with_context(|| warnings.join("\n"))?;
    site.policy(entry)?;
    site.expect(WORKER, "gate", OPEN)
}

#[test]
fn policies_see_the_ingress_through_wireguard() -> Result<()> {
    let site = Site::start(&[&DUAL_STACK[..], &["--network=wireguard"]].concat(), &["IPv4", "IPv6"])?;
    site.create_routes()?;
    policies_have_the_same_result_on_every_node(&site)
}

#[test]
fn the_address_follows_the_readiness_of_the_ingress() -> Result<()> {
    let mut site = Site::start(&[], &["IPv4"])?;
    let address = site.m.address(100);
    site.apply("orlop.dev/v1 AddressPool", "{name: lan}", &format!("{{addresses: [{address}]}}"))?;
    let front = "{type: LoadBalancer, externalTrafficPolicy: Local, ports: [{name: http, port: 80}]}";
    site.apply("v1 Service", "{name: orlop-ingress, namespace: kube-system}", front)?;
    let ask = format!("curl -sS --max-time 20 -H 'Host: ipv4' {address}");

    a_node_whose_port_is_taken_is_no_endpoint(&site, &ask)?;
    a_clean_stop_loses_no_request(&site, &ask)?;

    // The worker's saved EndpointSlice lacks the worker, and no master can correct it.
    site.m.kill(WORKER)?;
    site.m.kill(MASTER)?;
    site.m.restart(&[WORKER])?;
    site.say(CLIENT, &format!("{ask} --max-time 2"), OPEN)?;

    site.m.restart(&[MASTER])?;
    site.expect_endpoints("master-1 worker-1")?;
    the_ingress_occupies_its_ports_unless_they_are_shared(&site)
}

fn a_node_whose_port_is_taken_is_no_endpoint(site: &Site, ask: &str) -> Result<()> {
    let server = "exec node -e \"require('http').createServer((_, to) => to.end('the host')).listen(80)\"";
    let server = Running(on(&site.m, WORKER, server).spawn()?);
    site.expect(WORKER, "ipv4", "the host")?;

    site.create_routes()?;
    site.say(MASTER, "kubectl get events -A", "PortUnavailable")?;
    site.expect_endpoints("master-1")?;
    site.say(CLIENT, ask, OPEN)?;

    drop(server);
    site.expect_endpoints("master-1 worker-1")
}

fn a_clean_stop_loses_no_request(site: &Site, ask: &str) -> Result<()> {
    let m = &site.m;
    let exclude = "kubectl label node master-1 node.kubernetes.io/exclude-from-external-load-balancers";
    site.say(MASTER, &format!("{exclude}=true"), "labeled")?;
    site.say(MASTER, "kubectl get events -n kube-system", "worker-1 announces")?;
    site.say(MASTER, &format!("{exclude}-"), "unlabeled")?;

    let load = format!("until test -e ~/end; do {ask} 2>&1; done >~/responses");
    let mut load = Running(on(m, CLIENT, &load).spawn()?);
    let slow = on(m, CLIENT, &format!("{ask}/cgi-bin/slow 2>&1")).stdout(Stdio::piped()).spawn()?;
    site.say(MASTER, "kubectl exec shop -- ls /", "begun")?;

    let pid = m.pid(WORKER).context("the worker runs")?;
    succeed(&mut on(m, WORKER, &format!("kill {pid}")))?;
    eventually("the worker to begin its stop", || {
        Ok(m.log_tail(WORKER).contains("shutting down").then_some(()))
    })?;
    m.kubectl(MASTER, &["exec", "shop", "--", "touch", "/finish"])?;
    let slow = String::from_utf8(slow.wait_with_output()?.stdout)?;
    ensure!(slow.trim() == "finished", "{slow}");

    site.expect_endpoints("master-1")?;
    site.say(WORKER, &format!("grep State: /proc/{pid}/status"), "zombie")?;
    site.say(CLIENT, ask, OPEN)?;
    std::fs::write(m.dir().join("end"), "")?;
    load.0.wait()?;

    let responses = std::fs::read_to_string(m.dir().join("responses"))?;
    let failures: Vec<_> = responses.lines().filter(|line| *line != OPEN).collect();
    ensure!(responses.contains(OPEN) && failures.is_empty(), "{failures:?}");
    Ok(())
}

fn the_ingress_occupies_its_ports_unless_they_are_shared(site: &Site) -> Result<()> {
    let m = &site.m;
    site.claim_port("{name: bound}", "nodeName: worker-1,")?;
    m.wait_for(MASTER, &["pod", "bound"], "{.status.reason}", "NodePorts")?;

    let uid = m.kubectl(MASTER, &["get", "pod", "shop", "-o", "jsonpath={.metadata.uid}"])?;
    let owner = format!("{{apiVersion: v1, kind: Pod, name: shop, uid: {uid}, controller: true}}");
    let on_worker = "nodeSelector: {kubernetes.io/hostname: worker-1},";
    site.claim_port(&format!("{{name: first, ownerReferences: [{owner}]}}"), on_worker)?;
    site.say(MASTER, "kubectl describe pod first", "didn't have free ports")?;

    // Without routes the port is free, and another controller keeps it when they come back.
    m.kubectl(MASTER, &["delete", "ingress", "--all"])?;
    m.wait_for(MASTER, &["pod", "first"], "{.status.phase}", "Running")?;
    site.create_routes()?;
    site.say(MASTER, "kubectl get ingressclass orlop -o yaml", "orlop.dev/shared-ports: \"80\"")?;
    site.expect_endpoints("master-1")?;

    m.kubectl(MASTER, &["delete", "pod", "first"])?;
    site.expect_endpoints("master-1 worker-1")?;
    site.claim_port("{name: second}", on_worker)?;
    m.wait_for(MASTER, &["pod", "second"], "{.status.phase}", "Running")?;
    site.expect_endpoints("master-1")
}
