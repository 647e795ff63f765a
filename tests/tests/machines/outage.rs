//! What pods keep while their node's process is stopped, and what a worker does after a restart without a master.
//!
//! Without a master there is no `kubectl exec`, so each pod runs the scripts that its node posts to it.

use crate::services::dns::outside;
use crate::traffic::{certificate, says};
use anyhow::{Context, Result, ensure};
use orlop_tests::{Machines, capture, eventually, succeed};
use std::fs;
use std::process::Command;

const MASTER: u8 = 0;
const OTHER_MASTER: u8 = 1;
const WORKER: u8 = 2;
/// A host on the same link that is not a node.
const CLIENT: u8 = 3;
const DUAL_STACK: [&str; 2] =
    ["--cluster-cidr=10.244.0.0/16,fd00:244::/56", "--service-cidr=10.96.0.0/16,fd00:96::/112"];

/// A pod that uses every kind of input from the API. A policy closes its port 81 and all its connections but those to
/// port 80 and to the API.
const POD: &str = r#"
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: NAME}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: NAME}
spec: {selector: {app: NAME}, ipFamilyPolicy: RequireDualStack, ports: [{port: 80}]}
---
apiVersion: v1
kind: Pod
metadata: {name: NAME, labels: {app: NAME}}
spec:
  nodeSelector: {kubernetes.io/hostname: NAME}
  terminationGracePeriodSeconds: 0
  volumes:
  - {name: map, configMap: {name: settings}}
  - {name: secret, secret: {secretName: settings}}
  - {name: data, persistentVolumeClaim: {claimName: NAME}}
  containers:
  - name: c
    image: busybox
    imagePullPolicy: Never
    ports: [{containerPort: 80, hostPort: 8080}]
    envFrom: [{configMapRef: {name: settings}}, {secretRef: {name: settings}}]
    volumeMounts: [{name: map, mountPath: /map}, {name: secret, mountPath: /secret}, {name: data, mountPath: /data}]
    command:
    - sh
    - -ec
    - |
      mkdir -p /www/cgi-bin; cd /www; echo "served by NAME" >index.html
      printf '#!/bin/sh\necho; eval "$(head -c $CONTENT_LENGTH)" 2>&1' >cgi-bin/sh; chmod +x cgi-bin/sh
      echo "$MAP $SECRET" >>/data/starts
      httpd -p 80; httpd -p 81
      until [ -e /www/crash ]; do sleep 0.2; done; exit 1
"#;

const SHARED: &str = r#"
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {MAP: plain}
---
apiVersion: v1
kind: Secret
metadata: {name: settings}
stringData: {SECRET: hidden}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: all}
spec:
  podSelector: {}
  policyTypes: [Ingress, Egress]
  ingress: [{ports: [{port: 80}]}]
  egress: [{ports: [{port: 80}, {port: 6443}]}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec:
  tls: [{hosts: [shop.test], secretName: shop}]
  rules:
  - host: shop.test
    http: {paths: [{path: /, pathType: Exact, backend: {service: {name: worker-1, port: {number: 80}}}}]}
---
apiVersion: orlop.dev/v1
kind: AddressPool
metadata: {name: lan}
spec: {addresses: [FLOATING]}
---
apiVersion: v1
kind: Service
metadata: {name: floating}
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  healthCheckNodePort: 30999
  selector: {app: worker-1}
  ports: [{port: 8000, targetPort: 80}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: kube-dns, namespace: kube-system}
data: {stubDomains: '{"example.org": ["UPSTREAM"]}'}
"#;

/// A query for the address of `worker-1.default.svc.cluster.local` over TCP, whose answer contains the name again.
const TCP_QUERY: &str = r"printf '\0\064\0\1\1\0\0\1\0\0\0\0\0\0\10worker-1\7default\3svc\7cluster\5local\0\0\1\0\1' |
    nc -w 5 10.96.0.10 53 | od -An -tu1 -v | tr -s ' \n' .";

/// Makes the container exit after it has responded.
const CRASH: &str = "echo crashing; (sleep 0.5; touch /www/crash) >/dev/null 2>&1 &";

struct Site {
    machines: Machines,
    /// The addresses of the pods on the master and on the worker.
    master_pod: String,
    worker_pod: String,
}

impl Site {
    fn start(network: &str) -> Result<Self> {
        let mut machines = Machines::new(2, 2)?;
        machines.bootstrap_args = Vec::from(DUAL_STACK.map(str::to_owned));
        machines.bootstrap_args.push(format!("--network={network}"));
        machines.bootstrap()?;
        machines.join_master(OTHER_MASTER)?;
        machines.join_worker(WORKER, &machines.token(&[])?)?;

        let upstream = machines.on(CLIENT, async || outside(machines.address(CLIENT)))?;
        let shared = SHARED.replace("UPSTREAM", &upstream.to_string());
        machines.wait_for(0, &["serviceaccount", "default"], "{.metadata.name}", "default")?;
        machines.apply(0, &shared.replace("FLOATING", &machines.address(9).to_string()))?;

        succeed(
            Command::new("sh").args(["-c", &certificate("shop", "shop.test")]).current_dir(machines.dir()),
        )?;
        let secret = ["create", "secret", "tls", "shop", "--cert=shop.crt", "--key=shop.key"];
        succeed(machines.kubectl_command(0).args(secret).current_dir(machines.dir()))?;

        for node in [MASTER, WORKER] {
            machines.apply(0, &POD.replace("NAME", machines.name(node)))?;
        }
        let address = |node| {
            let pod = ["pod", machines.name(node)];
            machines.wait_for(0, &pod, "{.status.phase}", "Running")?;
            machines.kubectl(0, &["get", pod[0], pod[1], "-o=jsonpath={.status.podIP}"])
        };
        Ok(Self { master_pod: address(MASTER)?, worker_pod: address(WORKER)?, machines })
    }

    fn pod(&self, node: u8) -> &str {
        if node == MASTER { &self.master_pod } else { &self.worker_pod }
    }

    fn curl(&self, host: u8, args: &[&str]) -> Command {
        let mut curl = self.machines.lan().command(host, "curl");
        curl.args(["-sS", "--connect-timeout", "2", "--max-time", "30"])
            .args(args)
            .current_dir(self.machines.dir());
        curl
    }

    fn in_pod(&self, node: u8, script: &str) -> Command {
        self.curl(node, &["--data-binary", script, &format!("http://{}/cgi-bin/sh", self.pod(node))])
    }

    fn expect(&self, node: u8, script: &str, wanted: &str) -> Result<String> {
        says(&mut self.in_pod(node, script), wanted).with_context(|| self.machines.log_tail(node))
    }

    /// Checks names, Services of both families, routes, policies and the host port, for the pod on `node`.
    fn network_works(&self, node: u8) -> Result<()> {
        let peer = if node == MASTER { WORKER } else { MASTER };
        let name = format!("{}.default.svc.cluster.local", self.machines.name(peer));
        let served = format!("served by {}", self.machines.name(peer));

        self.expect(node, "nslookup -type=a www.example.org", "192.0.2.80")?;
        self.expect(node, TCP_QUERY, ".0.4.10.96.")?;
        for (record, url) in [("a", "$ip"), ("aaaa", "[$ip]")] {
            let lookup =
                format!("ip=$(nslookup -type={record} {name} | sed -n '$!s/^Address: //p' | tail -n 1)");
            self.expect(node, &format!("{lookup}; timeout 2 wget -qO- http://{url}/"), &served)?;
        }

        // Only the pod's own node can close the way from this host.
        let closed = capture(&mut self.curl(peer, &[&format!("http://{}:81/", self.pod(node))]))?;
        ensure!(!closed.success, "the policy is not enforced: {}", closed.stdout);

        let host_port = format!("http://{}:8080/", self.machines.address(node));
        says(&mut self.curl(CLIENT, &[&host_port]), "served by").map(drop)
    }

    /// Checks the worker's ingress with its certificate, its floating address and its health check node port.
    fn worker_serves_clients(&self) -> Result<()> {
        let worker = self.machines.address(WORKER);
        let resolve = format!("shop.test:443:{worker}");
        let floating = format!("http://{}:8000/", self.machines.address(9));
        let health = format!("http://{worker}:30999/");

        for (args, wanted) in [
            (
                &["--cacert", "shop.crt", "--resolve", &resolve, "https://shop.test/"][..],
                "served by worker-1",
            ),
            (&[&floating], "served by worker-1"),
            (&["--fail", &health], r#""localEndpoints": 1"#),
        ] {
            says(&mut self.curl(CLIENT, args), wanted).with_context(|| self.machines.log_tail(WORKER))?;
        }
        Ok(())
    }

    fn token_is_accepted(&self, node: u8) -> Result<()> {
        let token =
            succeed(&mut self.in_pod(node, "cat /var/run/secrets/kubernetes.io/serviceaccount/token"))?;
        let header = format!("Authorization: Bearer {}", token.trim());
        let url = format!("{}/api", self.machines.url(MASTER));
        says(&mut self.curl(CLIENT, &["-k", "-H", &header, &url]), "APIVersions").map(drop)
    }

    /// Waits until the files of a node contain what it has last seen.
    fn has_saved(&self, node: u8, path: &str, text: &str) -> Result<()> {
        let mut grep = Command::new("grep");
        says(grep.args(["-rlF", text]).arg(self.machines.data(node).join(path)), path).map(drop)
    }

    fn standbys(&self) -> Result<usize> {
        let directory = self.machines.data(WORKER).to_string_lossy().into_owned();
        let is_standby = |process: &fs::DirEntry| {
            let environment = fs::read(process.path().join("environ")).unwrap_or_default();
            let environment = String::from_utf8_lossy(&environment);
            environment.contains("ORLOP_DNS_STANDBY=") && environment.contains(&directory)
        };
        Ok(fs::read_dir("/proc")?.flatten().filter(is_standby).count())
    }

    fn pods_outlive_the_process(&mut self) -> Result<()> {
        let lookups = "(while [ ! -e /www/enough ]; do
                nslookup -type=a master-1.default.svc.cluster.local >/www/last 2>&1 && echo ok || cat /www/last; sleep 0.02
            done; echo done) >/www/lookups 2>&1 </dev/null &
            echo started";
        self.expect(WORKER, lookups, "started")?;

        for stop in [Machines::terminate, Machines::kill] {
            stop(&mut self.machines, WORKER)?;
            self.network_works(WORKER)?;
            self.token_is_accepted(WORKER)?;

            // A load balancer must not choose a node that has stopped following its pods.
            let health = format!("http://{}:30999/", self.machines.address(WORKER));
            ensure!(!capture(&mut self.curl(CLIENT, &[&health]))?.success, "a stopped node is healthy");

            // This is more than a pipe holds.
            self.expect(WORKER, "seq 100000 >/proc/1/fd/1 && echo written", "written")?;

            self.machines.restart(&[WORKER])?;
            self.worker_serves_clients()?;
            eventually("the previous standby to exit", || Ok((self.standbys()? == 1).then_some(())))?;
        }

        let results = self.expect(WORKER, "touch /www/enough; sort -u /www/lookups", "done")?;
        ensure!(results.trim() == "done\nok", "lookups have failed: {results}");
        let log = self.machines.kubectl(0, &["logs", "worker-1"])?;
        ensure!(log.lines().count() == 200_000, "the log has {} lines", log.lines().count());
        Ok(())
    }

    fn pods_of_a_master_reach_the_others(&mut self) -> Result<()> {
        self.machines.kill(MASTER)?;
        self.network_works(MASTER)?;

        let connect = "for i in $(seq 20); do nc -w 2 10.96.0.1 443 </dev/null >/dev/null || echo refused; done; echo done";
        let output = succeed(&mut self.in_pod(MASTER, connect))?;
        ensure!(output.trim() == "done", "{output}");
        Ok(())
    }

    fn a_worker_restarts_without_masters(&mut self) -> Result<()> {
        self.machines.kill(OTHER_MASTER)?;
        self.machines.kill(WORKER)?;

        // A reboot would remove these too. A new WireGuard device has a new key, which only a master can publish.
        let wipe = "nft flush ruleset; if ip link show orlop-vxlan; then ip link delete orlop-vxlan; fi";
        succeed(self.machines.lan().command(WORKER, "sh").args(["-ec", wipe]))?;
        self.machines.restart(&[WORKER])?;
        self.worker_serves_clients()?;
        self.network_works(WORKER)?;

        self.expect(WORKER, CRASH, "crashing")?;
        self.expect(WORKER, "cat /data/starts", "plain hidden\nplain hidden\n")?;
        let files =
            "cat /map/MAP /secret/SECRET; head -c 3 /var/run/secrets/kubernetes.io/serviceaccount/token";
        self.expect(WORKER, files, "plainhiddeneyJ")?;

        // `aGlkZGVu` is the Secret's value in the API.
        let mut grep = Command::new("grep");
        let found =
            capture(grep.args(["-rl", "aGlkZGVu"]).arg(self.machines.data(WORKER).join("node/last-known")))?;
        ensure!(found.stdout.is_empty(), "a Secret is on disk: {}", found.stdout);
        Ok(())
    }

    fn the_worker_catches_up(&mut self) -> Result<()> {
        self.machines.restart(&[MASTER, OTHER_MASTER])?;
        self.machines.kubectl(0, &["delete", "networkpolicy", "all"])?;
        let url = format!("http://{}:81/", self.pod(WORKER));
        says(&mut self.curl(MASTER, &[&url]), "served by worker-1")?;

        // A container that crashes while the process is stopped starts again with the process.
        self.machines.terminate(WORKER)?;
        self.expect(WORKER, CRASH, "crashing")?;
        says(&mut self.curl(WORKER, &[&url]), "Failed to connect")?;
        self.machines.restart(&[WORKER])?;
        self.expect(WORKER, "echo $(wc -l </data/starts) starts", "3 starts")?;

        let stopped = self.machines.orlop(WORKER, &["stop"])?;
        ensure!(stopped.success, "{stopped:?}");
        eventually("the standby to end with the pods", || Ok((self.standbys()? == 0).then_some(())))
    }
}

fn survive_outages(network: &str) -> Result<()> {
    let mut site = Site::start(network)?;
    site.worker_serves_clients()?;
    for node in [MASTER, WORKER] {
        site.network_works(node)?;
        for pod in [MASTER, WORKER] {
            site.has_saved(node, "node/last-known", site.pod(pod))?;
        }
        site.has_saved(node, "node/last-known", "example.org")?;
    }

    site.pods_outlive_the_process().context("with a stopped worker")?;
    site.pods_of_a_master_reach_the_others().context("with a killed master")?;
    site.a_worker_restarts_without_masters().context("without masters")?;
    site.the_worker_catches_up()
}

#[test]
fn pods_lose_nothing_with_vxlan() -> Result<()> {
    survive_outages("vxlan")
}

#[test]
fn pods_lose_nothing_with_wireguard() -> Result<()> {
    survive_outages("wireguard")
}
