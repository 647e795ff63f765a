//! The configuration file, and the settings that name, label and taint nodes.

use crate::doctor;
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

/// Runs `orlop LINE` with the configuration file in the test's directory. Returns whether it succeeded, and its output.
fn configured(m: &Machines, line: &str) -> Result<(bool, String)> {
    let mut command = m.lan().command(0, "timeout");
    command.arg("60").arg(binary()?).args(line.split(' '));
    command.env("ORLOP_CONFIG", m.dir().join("config.yaml")).env("ORLOP_DATA_DIR", m.data(0).join("new"));
    let out = capture(&mut command)?;
    Ok((out.success, out.stdout + &out.stderr))
}

#[test]
fn check_rejects_what_the_start_rejects_and_changes_nothing() -> Result<()> {
    let m = Machines::new(1, 0)?;
    let file = m.dir().join("config.yaml");
    fs::write(m.dir().join("plugins.yaml"), "typo: [")?;
    let policies = format!("policies: {}", m.dir().display());
    let settings = [
        ("token: secret-from-k3s", "must be used together"),
        ("image-gc-high-threshold: 70", "must be less than"),
        ("eviction-soft: memory.available<1Gi", "requires --eviction-soft-grace-period"),
        ("node-name: Server_01", "invalid node name"),
        ("node-ip: 0.0.0.0", "not the address of a host"),
        ("listen: 192.0.2.77:6443", "does not have that address"),
        ("backup-to:", "cannot use --backup-to"),
        ("backup-to: nfs://nas/backups", "not nfs://"),
        ("{backup-to: /backups, backup-schedule: daily}", "cannot use --backup-schedule"),
        ("manifest-url-header: 'a:b'", "--manifest-url"),
        ("log: verbose", "is not a level"),
        ("cluster-cidr: 10.0.0.0/8", "overlaps with the Service range"),
        ("service-cidr: 10.213.0.0/16", "overlaps with this node's address"),
        ("{cluster-cidr: 10.42.0.0/16, pod-cidr: 10.44.0.0/24}", "is not within"),
        ("virtual-ip: 127.0.0.1", "must be an unused address"),
        ("leader-elect-lease-duration: 5s", "must be longer"),
        ("kubelet-port: 6443", "is also the port"),
        ("{oidc-issuer-url: 'http://issuer.test', oidc-client-id: a}", "https"),
        ("token-auth-file: /nonexistent", "/nonexistent"),
        (policies.as_str(), "cannot use plugins.yaml"),
    ];

    for (setting, problem) in settings {
        fs::write(&file, setting)?;
        let (passed, output) = configured(&m, "check")?;
        ensure!(!passed && output.starts_with("INVALID") && output.contains(problem), "{setting}: {output}");
    }

    fs::write(&file, "resolv-conf: /nonexistent")?;
    let (_, output) = configured(&m, "check")?;
    ensure!(output.starts_with("ok") && output.contains("cannot read --resolv-conf"), "{output}");

    // The service's flags complete the file.
    fs::write(&file, "image-gc-high-threshold: 70")?;
    fs::write(m.dir().join("orlop.env"), "ORLOP_FLAGS=\"--image-gc-low-threshold 60\"\n")?;
    ensure!(configured(&m, "check")?.1.starts_with("ok"));
    fs::write(&file, "server: https://master.test:6443")?;
    ensure!(configured(&m, "check")?.1.contains("has not joined a cluster"));
    ensure!(!m.data(0).join("new").exists());

    for (setting, problem) in settings {
        fs::write(&file, setting)?;
        let (started, output) = configured(&m, "server --runtime=runc")?;
        ensure!(!started && output.contains(problem), "{setting}: {output}");
    }
    Ok(())
}

#[test]
fn an_upgrade_finds_the_settings_with_which_a_node_would_not_start() -> Result<()> {
    let mut m = Machines::new(1, 0)?;
    let file = m.dir().join("config.yaml");
    let config = format!("--config={}", file.display());
    fs::write(&file, "")?;
    m.serving = vec![config.clone()];
    m.bootstrap()?;

    // Only a later version than the one that has run checks the settings.
    let stamp = m.data(0).join("version.json");
    fs::write(&stamp, fs::read_to_string(&stamp)?.replace(env!("CARGO_PKG_VERSION"), "0.4.0"))?;
    let fits = m.orlop(0, &["cluster", "fits"])?;
    ensure!(fits.success, "{fits:?}");

    let settings = [
        ("backup-to: nas:/backups", "not a local path"),
        ("insecure-registry: http://nas:5000", "without a scheme"),
        ("leader-elect-lease-duration: 5s", "must be longer"),
        ("leader-elect-lease-duration: 2 minutes", "such as 90s"),
        ("log: warning", "is not a level"),
        ("log: info,orlop::roles=debug", "matches nothing"),
        ("container-runtime-endpoint: runc", "unknown key"),
    ];
    for (setting, problem) in settings {
        fs::write(&file, setting)?;
        let fits = m.orlop(0, &["cluster", "fits"])?;
        let is_named = fits.stderr.contains(problem) && fits.stderr.contains("rejects the settings");
        ensure!(!fits.success && is_named, "{setting}: {fits:?}");
    }

    m.kill(0)?;
    for (setting, problem) in settings.into_iter().chain([("node-ip: 0.0.0.0", "not the address of a host")])
    {
        fs::write(&file, setting)?;
        let start = m.orlop(0, &["server", &config])?;
        ensure!(!start.success && start.stderr.contains(problem), "{setting}: {start:?}");
    }
    Ok(())
}

#[test]
fn a_cluster_with_harmful_settings_starts_and_is_reported() -> Result<()> {
    let mut m = Machines::new(1, 0)?;
    m.serving = vec!["--cluster-dns=10.96.0.10".to_owned()];
    m.bootstrap()?;
    let lookup = ["nslookup", "kubernetes.default.svc.cluster.local", "10.96.0.10"];
    eventually("the built-in DNS", || {
        Ok(capture(m.lan().command(0, "busybox").args(lookup))?.stdout.contains("10.96.0.1\n").then_some(()))
    })?;

    // Earlier releases created clusters with such a range.
    m.kill(0)?;
    let record = m.data(0).join("cluster.json");
    fs::write(&record, fs::read_to_string(&record)?.replace("10.244.0.0/16", "10.0.0.0/8"))?;
    m.serving = ["--cluster-cidr=10.0.0.0/8", "--cluster-dns=10.96.0.53"].map(str::to_owned).to_vec();
    m.restart(&[0])?;
    doctor::reports(|args| m.orlop(0, args), "cidr-overlap", "with the Service range")?;
    doctor::reports(|args| m.orlop(0, args), "dns-unreachable", "10.96.0.53")?;

    let file = m.dir().join("config.yaml");
    fs::write(&file, "service-cidr: 10.43.0.0/16")?;
    let config = format!("--config={}", file.display());
    doctor::reports(
        |args| m.orlop(0, &[args, &[config.as_str()]].concat()),
        "config-invalid",
        "was created with",
    )
}
