//! The configuration file, and the settings that name, label and taint nodes.

use anyhow::{Result, ensure};
use orlop_tests::{Machines, binary, capture, eventually, succeed};
use std::fs;

const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: p}
spec: {containers: [{name: c, image: busybox, imagePullPolicy: Never, command: [sleep, '600']}]}
";

#[test]
fn nodes_take_their_settings_from_files() -> Result<()> {
    let mut m = Machines::new(1, 1)?;
    let [master, worker] = ["master.yaml", "worker.yaml"].map(|name| m.dir().join(name));
    let [of_master, of_worker] = [&master, &worker].map(|file| format!("--config={}", file.display()));
    fs::write(&master, "node-label: site=a\n")?;
    m.serving = vec![of_master];
    m.bootstrap()?;
    m.wait_for(0, &["node", "master-1"], "{.metadata.labels.site}", "a")?;

    // Changes apply to the existing certificate and Node.
    let as_name = |m: &Machines, name| {
        m.try_kubectl(0, &["get", "nodes", "--tls-server-name", name]).map(|out| out.success)
    };
    ensure!(!as_name(&m, "api.example.com")?);
    m.kill(0)?;
    fs::write(&master, "node-label: site=b\ndedicated: true\ntls-san: [api.example.com, 192.0.2.9]\n")?;
    m.restart(&[0])?;
    ensure!(as_name(&m, "api.example.com")? && as_name(&m, "192.0.2.9")? && !as_name(&m, "example.com")?);
    let taint = "{.spec.taints[?(@.key=='node-role.kubernetes.io/control-plane')].effect}";
    m.wait_for(0, &["node", "master-1"], taint, "NoSchedule")?;
    m.wait_for(0, &["node", "master-1"], "{.metadata.labels.site}", "b")?;
    let aliases = "{.items[*].metadata.annotations.orlop\\.dev/aliases}";
    m.wait_for(0, &["-n", "kube-system", "leases"], aliases, "api.example.com,192.0.2.9")?;
    m.wait_for(0, &["serviceaccount", "default"], "{.metadata.name}", "default")?;
    m.apply(0, POD)?;
    m.wait_for(0, &["pod", "p"], "{.status.conditions[0].reason}", "Unschedulable")?;

    let joining = format!("server: {}\ntoken: {}\n", m.url(0), m.token(&[])?);
    fs::write(&worker, format!("{joining}node-taint: edge=true:PreferNoSchedule\n"))?;
    m.spawn(1, "agent", &[&of_worker])?;
    m.import(1)?;
    m.wait_for(0, &["pod", "p"], "{.spec.nodeName}", "worker-1")?;
    m.wait_for(0, &["node", "worker-1"], "{.spec.taints[?(@.key=='edge')].value}", "true")?;
    m.kill(1)?;
    m.spawn(1, "agent", &[&of_worker, "--node-taint=gpu:NoSchedule"])?;
    eventually("the advice", || {
        Ok(m.log_tail(1).contains("kubectl taint node worker-1 --overwrite gpu=:NoSchedule").then_some(()))
    })?;

    // Other commands find the node through the file.
    fs::write(&master, format!("data-dir: {}\n", m.data(0).display()))?;
    succeed(m.lan().command(0, binary()?).args(["token", "create"]).env("ORLOP_CONFIG", &master)).map(drop)
}

#[test]
fn every_command_that_reads_an_invalid_file_names_the_mistake() -> Result<()> {
    let m = Machines::new(1, 0)?;
    let file = m.dir().join("config.yaml");
    fs::write(&file, format!("data-dir: {}\ntls-sans: api.example.com\n", m.data(0).display()))?;
    for (line, label) in
        [("server", "error: "), ("token list", "error: "), ("check", "INVALID"), ("doctor", "config-invalid")]
    {
        let mut command = m.lan().command(0, binary()?);
        command.args(line.split(' ')).env("ORLOP_CONFIG", &file).env("KUBECONFIG", "/nonexistent");
        let out = capture(&mut command)?;
        let text = out.stdout + &out.stderr;
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        let is_named = words.contains("config.yaml:2:1: unknown key `tls-sans`; did you mean `tls-san`?");
        ensure!(!out.success && is_named && text.contains(label), "{line}: {text}");
    }
    Ok(())
}
