//! What a tenant could create in the previous release: a privileged DaemonSet, a shared host and an external IP.

use crate::fleet::hosts::Hosts;
use anyhow::{Result, ensure};
use orlop_tests::eventually;
use std::fs;

/// Each namespace serves its own name, at its own path of one host.
const SITES: [(&str, &str); 2] = [("shop", "192.0.2.77"), ("blog", "192.0.2.78")];

fn site(name: &str, external_ip: &str) -> String {
    format!(
        "
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: site}}
spec:
  selector: {{matchLabels: {{app: site}}}}
  template:
    metadata: {{labels: {{app: site}}}}
    spec:
      nodeSelector: {{kubernetes.io/hostname: node-3}}
      terminationGracePeriodSeconds: 0
      containers:
        - name: c
          image: busybox
          imagePullPolicy: Never
          securityContext: {{privileged: true}}
          command: [sh, -c, 'mkdir /www; echo {name} >/www/{name}; exec httpd -f -h /www']
---
apiVersion: v1
kind: Service
metadata: {{name: site}}
spec: {{selector: {{app: site}}, ports: [{{port: 80}}], externalIPs: [{external_ip}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: site}}
spec:
  rules:
    - host: www.example
      http: {{paths: [{{path: /{name}, pathType: Prefix, backend: {{service: {{name: site, port: {{number: 80}}}}}}}}]}}
"
    )
}

pub(crate) fn install(hosts: &Hosts) -> Result<()> {
    for (name, external_ip) in SITES {
        hosts.kubectl(&format!("create namespace {name}"))?;
        hosts.kubectl(&format!("-n {name} create rolebinding jane --clusterrole=edit --user=jane"))?;

        fs::write(hosts.path("site.yaml"), site(name, external_ip))?;
        let apply = format!("-n {name} apply -f site.yaml --as=jane");
        eventually("jane's role", || Ok(hosts.kubectl(&apply).ok()))?;
    }
    check_served(hosts)
}

/// Checks that the sites still work with new pods, and that the tenant cannot add a privileged pod.
pub(crate) fn check_upgraded(hosts: &Hosts) -> Result<()> {
    check_served(hosts)?;

    for (name, _) in SITES {
        hosts.kubectl(&format!("-n {name} delete pods --all"))?;
        hosts.kubectl(&format!("-n {name} label service site upgraded=true --as=jane"))?;
    }
    check_served(hosts)?;

    let created = hosts.kubectl("-n shop run root --image=busybox --privileged --as=jane");
    ensure!(format!("{created:?}").contains("violates PodSecurity"), "{created:?}");
    Ok(())
}

fn check_served(hosts: &Hosts) -> Result<()> {
    for (name, external_ip) in SITES {
        let wget = "exec -n kept keeper -- timeout 3 wget -qO-";
        let ingress = format!("curl -sf -m 3 -H 'Host: www.example' http://{}/{name}", hosts.lan.address(0));
        let is_served = |page: Result<String>| Ok(page.ok().filter(|page| page.trim() == name));

        eventually("the external IP", || is_served(hosts.kubectl(&format!("{wget} {external_ip}/{name}"))))?;
        eventually("the shared host", || is_served(hosts.on(0, &ingress)))?;
    }
    Ok(())
}
