//! Clusters of several machines: network namespaces on one link, with real containers on each.

mod addresses;
mod configuration;
mod data_disk;
mod disk;
mod eviction;
mod joining;
mod kept_data;
mod losses;
mod manifests;
mod nat;
mod outage;
mod policies;
mod seeded;
mod space;
mod stopping;
mod store;
mod volumes;

use anyhow::{Result, ensure};
use orlop_tests::{Machines, capture, eventually};

/// One pod on each node, which responds with its name, behind a Service.
const WEB: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}
      containers:
      - name: web
        image: busybox
        imagePullPolicy: Never
        command: [sh, -c, 'mkdir /www && hostname > /www/index.html && exec httpd -f -p 80 -h /www']
        readinessProbe: {httpGet: {port: 80}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: NodePort
  selector: {app: web}
  ports: [{port: 80}]
"#;

fn lines(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

#[test]
fn pods_and_services_are_reached_from_everywhere() -> Result<()> {
    let machines = Machines::start(1, 2)?;
    machines.apply(0, WEB)?;
    machines.kubectl(0, &["rollout", "status", "deployment/web", "--timeout=120s"])?;
    let get = |path: &str| {
        machines.kubectl(0, &["get", "pods", "-l", "app=web", "-o", &format!("jsonpath={path}")])
    };
    let (names, ips) = (lines(&get("{.items[*].metadata.name}")?), lines(&get("{.items[*].status.podIP}")?));
    ensure!(names.len() == 3 && ips.len() == 3, "{names:?} {ips:?}");
    // Each pod reaches every pod, which sees the source address that the API reports.
    for from in &names {
        for (to, ip) in names.iter().zip(&ips) {
            let ask = format!("printf 'GET / HTTP/1.0\\r\\n\\r\\n' | nc -w 5 {ip} 80 | tail -n 1");
            let said = machines.kubectl(0, &["exec", from, "--", "sh", "-c", &ask])?;
            ensure!(said.trim() == to, "{from} asked {to} at {ip}: {said}");
        }
        ensure!(machines.try_kubectl(0, &["logs", from])?.success, "no logs of {from}");
    }
    policies::keep_strangers_out(&machines, &names, &ips)?;
    let service =
        |path: &str| machines.kubectl(0, &["get", "service", "web", "-o", &format!("jsonpath={path}")]);
    let (cluster, port) = (service("{.spec.clusterIP}")?, service("{.spec.ports[0].nodePort}")?);
    for host in 0..3 {
        let mut urls = vec![format!("http://{cluster}/")];
        urls.extend((0..3).map(|node| format!("http://{}:{port}/", machines.address(node))));
        for url in urls {
            eventually(&format!("{url} to answer on {}", machines.name(host)), || {
                let out =
                    capture(machines.lan().command(host, "curl").args(["-s", "--max-time", "3", &url]))?;
                Ok(names.contains(&out.stdout.trim().to_owned()).then_some(()))
            })?;
        }
    }
    let nodes: Vec<String> = (0..3).map(|node| machines.name(node).to_owned()).collect();
    for (what, of) in [("nodes", &nodes), ("pods", &names)] {
        eventually(&format!("kubectl top {what} to know all"), || {
            let out = machines.try_kubectl(0, &["top", what, "--no-headers"])?.stdout;
            Ok(of.iter().all(|name| out.contains(name)).then_some(()))
        })?;
    }
    // These masters have no policy files, but their built-in plugins are still restored.
    machines.kubectl(0, &["delete", "plugin", "priority"])?;
    eventually("a built-in plugin to be there again", || {
        Ok(machines.try_kubectl(0, &["get", "plugin", "priority"])?.success.then_some(()))
    })
}
