//! Access to a pod through the API server: proxies and standard input.

use anyhow::{Context, Result, ensure};
use orlop_tests::{Cluster, capture, eventually};
use std::fmt::Write;
use std::fs::File;

const WEB: &str = "apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: c
    image: busybox
    imagePullPolicy: Never
    command: [sh, -c]
    args:
    - |
      mkdir -p /www/below /www/cgi-bin && echo '<a href=\"/below/\">below</a>' > /www/index.html
      echo reached > /www/below/index.html
      printf '#!/bin/sh\\necho Content-Type: text/plain; echo; echo $REQUEST_METHOD $QUERY_STRING; cat' > /www/cgi-bin/echo
      chmod +x /www/cgi-bin/echo && exec httpd -f -p 8080 -h /www
    ports: [{name: web, containerPort: 8080}]
    readinessProbe: {httpGet: {path: /, port: web}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{name: http, port: 80, targetPort: web}]}
---
apiVersion: v1
kind: Service
metadata: {name: nobody}
spec: {selector: {app: nobody}, ports: [{port: 80}]}
";

pub(super) fn proxies_lead_to_servers_and_input_to_processes(c: &Cluster) -> Result<()> {
    let namespace = format!("/api/v1/namespaces/{}", c.namespace());
    c.apply(WEB)?;
    c.kubectl(&["wait", "--for=condition=Ready", "pod/web", "--timeout=60s"])?;
    eventually("the Service's endpoint", || {
        let ip = c.jsonpath(&["endpoints", "web"], "{.subsets[0].addresses[0].ip}")?;
        Ok((!ip.is_empty()).then_some(()))
    })?;
    for place in
        ["pods/web", "pods/web:8080", "pods/http:web:web", "services/web:http", "services/http:web:80"]
    {
        let base = format!("{namespace}/{place}/proxy");
        let page = c.kubectl(&["get", "--raw", &base])?;
        ensure!(page == format!("<a href=\"{base}/below/\">below</a>\n"), "{place}: {page}");
        // The server redirects to the directory, and the client follows.
        let below = c.kubectl(&["get", "--raw", &format!("{base}/below")])?;
        ensure!(below == "reached\n", "{place}: {below}");
    }
    // curl sends a Content-Length, without which this server does not read the body.
    let admin = |kind: &str| c.dir().join(format!("data/pki/admin.{kind}"));
    let path = format!("{namespace}/services/web:http/proxy/cgi-bin/echo?a=b%20c");
    let echo = capture(
        c.command("curl")
            .args(["-sSk", "--max-time", "20", "--data", "sent"])
            .arg("--cert")
            .arg(admin("crt"))
            .arg("--key")
            .arg(admin("key"))
            .arg(format!("{}{path}", c.server_url())),
    )?;
    ensure!(echo.stdout == "POST a=b%20c\nsent", "{echo:?}");
    let refused = c.try_kubectl(&["get", "--raw", &format!("{namespace}/services/nobody/proxy/")])?;
    let words = "no endpoints available for service \"nobody\"";
    ensure!(!refused.success && refused.stderr.contains(words), "{refused:?}");

    let mut input = String::new();
    for line in 0..30_000 {
        writeln!(input, "line {line}")?;
    }
    let run = |name: &str, flags: &[&str], input: &str| -> Result<orlop_tests::Output> {
        let file = c.dir().join(name);
        std::fs::write(&file, input)?;
        // The command must return by itself.
        let mut command = c.command("timeout");
        command.args(["120", "kubectl", "run", name, "--image=busybox", "--image-pull-policy=Never"]);
        // containerd 1.6 drops the unread output of a container that exits, also from its log.
        let is_runc = c.args.iter().any(|arg| arg == "--runtime=runc");
        let cat: &[&str] = if is_runc { &["cat"] } else { &["sh", "-c", "cat; sleep 5"] };
        command.args(["--restart=Never"]).args(flags).arg("--").args(cat).stdin(File::open(file)?);
        orlop_tests::capture(&mut command)
    };
    let fed = run("fed", &["-i", "--rm"], &input)?;
    ensure!(fed.success && fed.stdout.contains(&input), "{} bytes, {}", fed.stdout.len(), fed.stderr);
    ensure!(c.jsonpath(&["pod", "fed"], "{.metadata.name}")?.is_empty(), "the pod is removed");
    let left = run("left", &["--attach", "--stdin", "--leave-stdin-open"], "typed\n")?;
    ensure!(left.success, "{left:?}");
    eventually("what was typed", || Ok(c.kubectl(&["logs", "left"])?.contains("typed").then_some(())))?;
    let phase = c.jsonpath(&["pod", "left"], "{.status.phase}").context("the pod")?;
    ensure!(phase == "Running", "it goes on with its input open, and is {phase}");
    Ok(())
}
