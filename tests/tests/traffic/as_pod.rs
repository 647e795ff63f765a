//! The built-in ingress has what a pod has: an identity, a readiness, host ports and an orderly stop.

use super::machines::on;
use super::says;
use anyhow::{Context, Result, ensure};
use orlop_tests::{Machines, Running, eventually, succeed, wait_for_crds};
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

/// Returns the spec of a pod that asks for the host port 80.
fn with_host_port(placement: &str) -> String {
    let container = "{name: c, image: busybox, imagePullPolicy: Never, command: [sleep, '900'], \
                     ports: [{containerPort: 80, hostPort: 80}]}";
    format!("{{{placement} terminationGracePeriodSeconds: 0, containers: [{container}]}}")
}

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
        self.apply("v1 Pod", metadata, &with_host_port(placement))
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

    let said = m.orlop(MASTER, &["doctor"])?.stdout;
    let parts = ["Ingress default/ipv4", "default/p", "master-1, worker-1", "orlop-ingress", "8080"];
    ensure!(parts.iter().all(|part| said.contains(part)), "{said}");

    // A policy in its own namespace does not isolate the ingress.
    let deny_all = "{podSelector: {}, policyTypes: [Ingress, Egress]}";
    site.apply("networking.k8s.io/v1 NetworkPolicy", "{name: p, namespace: kube-system}", deny_all)?;
    site.policy(&format!("{{from: [{INGRESS}], ports: [{{port: web}}]}}"))?;
    site.expect_everywhere(OPEN)?;
    site.say(WORKER, pod, "timed out")?;
    ensure!(!m.orlop(MASTER, &["doctor"])?.stdout.contains("route-closed"));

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
    policies_have_the_same_result_on_every_node(&site)?;
    no_address_leads_past_a_policy(&site)?;
    egress_rules_see_every_ingress(&site)?;
    a_closed_route_is_reported_without_a_ready_pod(&site)
}

/// Another namespace points an `auth-url` or an EndpointSlice at the shop.
fn no_address_leads_past_a_policy(site: &Site) -> Result<()> {
    let m = &site.m;
    let cluster_ip = |name| m.kubectl(MASTER, &["get", "service", name, "-o", "jsonpath={.spec.clusterIP}"]);
    let pod_ip = m.kubectl(MASTER, &["get", "pod", "shop", "-o", "jsonpath={.status.podIP}"])?;
    let service_ip = cluster_ip("ipv4")?;
    m.kubectl(MASTER, &["create", "namespace", "other"])?;
    site.apply("v1 Service", "{name: alias, namespace: other}", "{ports: [{port: 80}]}")?;
    m.apply(
        MASTER,
        &format!(
            "---\n{{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{{port: 80}}], \
             metadata: {{name: alias, namespace: other, labels: {{kubernetes.io/service-name: alias}}}}, \
             endpoints: [{{addresses: [{service_ip}]}}]}}"
        ),
    )?;
    m.kubectl(MASTER, &["create", "ingress", "alias", "-n", "other", "--rule=alias/*=alias:80"])?;

    // Once the shop has authenticated a request, it gets status 503 from a Service without endpoints.
    site.apply("v1 Service", "{name: empty, namespace: other}", "{ports: [{port: 80}]}")?;
    let urls =
        [("pod", format!("{pod_ip}:8080")), ("v4", service_ip), ("v6", format!("[{}]", cluster_ip("ipv6")?))];
    for (name, url) in &urls {
        let rule = format!("--rule={name}/*=empty:80");
        let annotation = format!("--annotation=nginx.ingress.kubernetes.io/auth-url=http://{url}/");
        m.kubectl(MASTER, &["create", "ingress", name, "-n", "other", &rule, &annotation])?;
    }

    let expect = |statuses: &str| {
        let ask = |node| {
            let curl = format!(
                "curl -s -m 20 -o /dev/null -w \"$host=%{{http_code}}\\n\" -H \"Host: $host\" {}",
                m.address(node)
            );
            let script = format!("echo $({{ for host in alias pod v4 v6; do {curl} & done; wait; }} | sort)");
            site.say(CLIENT, &script, statuses).map(drop)
        };
        ask(MASTER).and_then(|()| ask(WORKER))
    };
    site.policy("{}")?;
    expect("alias=200 pod=503 v4=503 v6=503")?;
    site.policy(&format!("{{from: [{INGRESS}]}}"))?;
    expect("alias=502 pod=500 v4=500 v6=500")?;
    site.expect_everywhere(OPEN)?;

    let tunnel = m.kubectl(MASTER, &["get", "node", "master-1", "-o", "jsonpath={.spec.podCIDR}"])?;
    site.policy(&format!("{{from: [{{ipBlock: {{cidr: {tunnel}}}}}]}}"))?;
    site.expect(MASTER, "alias", OPEN)?;
    m.kubectl(MASTER, &["delete", "ingress", "--all", "-n", "other"]).map(drop)
}

fn egress_rules_see_every_ingress(site: &Site) -> Result<()> {
    let m = &site.m;
    let expect = |node, wanted| {
        let get = format!("timeout 2 wget -qO- --header 'Host: ipv4' {}", m.address(node));
        site.say(MASTER, &format!("kubectl exec shop -- {get} || echo refused"), wanted).map(drop)
    };
    let egress = |rules: &str| {
        let spec = format!("{{podSelector: {{}}, policyTypes: [Egress], egress: [{rules}]}}");
        site.apply("networking.k8s.io/v1 NetworkPolicy", "{name: egress}", &spec)
    };
    site.policy("{}")?;

    let block = |node| format!("{{to: [{{ipBlock: {{cidr: {}/32}}}}]}}", m.address(node));
    for (rules, own, other) in [
        (String::new(), "refused", "refused"),
        (format!("{{to: [{INGRESS}]}}"), OPEN, OPEN),
        (block(MASTER), OPEN, "refused"),
        (block(WORKER), "refused", OPEN),
    ] {
        egress(&rules)?;
        expect(MASTER, own)?;
        expect(WORKER, other)?;
    }
    m.kubectl(MASTER, &["delete", "networkpolicy", "egress"]).map(drop)
}

fn a_closed_route_is_reported_without_a_ready_pod(site: &Site) -> Result<()> {
    let m = &site.m;
    let warnings = || Ok::<_, anyhow::Error>(m.orlop(MASTER, &["doctor"])?.stdout);
    let slice = ["endpointslice", "-l", "kubernetes.io/service-name=ipv4"];
    site.policy("")?;
    m.kubectl(MASTER, &["exec", "shop", "--", "rm", "/index.html"])?;
    m.wait_for(MASTER, &slice, "{.items[*].endpoints[*].conditions.ready}", "false")?;
    ensure!(warnings()?.contains("{port: 8080}"), "{}", warnings()?);

    m.kubectl(MASTER, &["label", "pod", "shop", "app-"])?;
    m.wait_for(MASTER, &slice, "{.items[*].endpoints[*].conditions.ready}", "")?;
    ensure!(warnings()?.contains("{port: web}"), "{}", warnings()?);

    site.policy(&format!("{{from: [{INGRESS}], ports: [{{port: 8080}}]}}"))?;
    ensure!(!warnings()?.contains("route-closed"), "{}", warnings()?);
    Ok(())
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
    wait_for_crds(|args| site.m.kubectl(MASTER, args))?;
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

    let report = site.m.orlop(MASTER, &["doctor"])?.stdout;
    let finding =
        report.split("\n\n").find(|finding| finding.contains("HTTPRoute default/it [route-closed]"));
    let (_, entry) =
        finding.and_then(|it| it.split_once("spec.ingress: ")).with_context(|| report.clone())?;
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

    let on_worker = "nodeSelector: {kubernetes.io/hostname: worker-1},";
    let template = format!("{{metadata: {{labels: {{app: rival}}}}, spec: {}}}", with_host_port(on_worker));
    let spec = format!("{{selector: {{matchLabels: {{app: rival}}}}, template: {template}}}");
    site.apply("apps/v1 Deployment", "{name: rival}", &spec)?;
    site.say(MASTER, "kubectl describe pod -l app=rival", "didn't have free ports")?;

    // Without routes the port is free, and another controller keeps it when they come back.
    m.kubectl(MASTER, &["delete", "ingress", "--all"])?;
    m.wait_for(MASTER, &["pod", "-l", "app=rival"], "{.items[*].status.phase}", "Running")?;
    site.create_routes()?;
    site.say(MASTER, "kubectl get ingressclass orlop -o yaml", "orlop.dev/claimed-ports")?;
    site.expect_endpoints("master-1")?;
    let said = m.orlop(MASTER, &["doctor"])?.stdout;
    ensure!(said.contains("port 80, because a pod in namespace default has it"), "{said}");

    // The claim outlasts its pods.
    m.kubectl(MASTER, &["scale", "deployment", "rival", "--replicas=0"])?;
    site.expect_endpoints("master-1 worker-1")?;
    site.say(MASTER, "kubectl get node worker-1 -o yaml", r#""restricted":{"80":["default"]}"#)?;
    site.claim_port("{name: foreign, namespace: kube-public}", "nodeName: worker-1,")?;
    m.wait_for(MASTER, &["-n", "kube-public", "pod", "foreign"], "{.status.reason}", "NodePorts")?;
    m.kubectl(MASTER, &["scale", "deployment", "rival", "--replicas=1"])?;
    site.expect_endpoints("master-1")?;

    // It ends with its workload.
    m.kubectl(MASTER, &["delete", "deployment", "rival"])?;
    m.wait_for(MASTER, &["ingressclass", "orlop"], "{.metadata.annotations}", "")?;
    site.say(MASTER, "kubectl get node worker-1 -o yaml", r#""reserved":[80]"#)?;
    site.claim_port("{name: late}", on_worker)?;
    site.say(MASTER, "kubectl describe pod late", "didn't have free ports")?;

    m.kubectl(MASTER, &["annotate", "ingressclass", "orlop", "orlop.dev/shared-ports=80"])?;
    m.wait_for(MASTER, &["pod", "late"], "{.status.phase}", "Running")?;
    site.expect_endpoints("master-1")
}
