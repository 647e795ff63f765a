//! `orlop cluster apply` and `down`.

use crate::fleet::hosts::Hosts;
use anyhow::{Result, ensure};
use orlop_tests::{Running, eventually};
use std::fs;

/// Lists every file that Orlop could leave on a host.
const TRACES: &str = "find /etc /usr/local/bin /usr/local/lib /var/lib /var/log /run -maxdepth 4 \\( -name '*orlop*' -o -name kubelet \\) ! -path '/run/systemd/*'
    find /sys/fs/cgroup -name 'kubepods*'; grep -ls 'orlo[p]' /proc/[0-9]*/comm || true
    { ip -o link; ip -o address; iptables-save; } | grep -ie orlop -e KUBE- -e veth[0-9a-f] || true; grep /var/lib/orlop /proc/mounts || true";

fn nodes(hosts: &Hosts) -> Result<String> {
    hosts.kubectl("get nodes -o jsonpath={.items[*].metadata.name}")
}

#[test]
fn a_cluster_is_built_changed_and_removed() -> Result<()> {
    let mut hosts = Hosts::start(&["systemd", "sshd", "sshd", "sshd"])?;
    let write = |hosts: &Hosts, workers_have: &str, masters: &str, workers: &str| {
        hosts.write(&format!(
            "all: {{user: admin, flags: [--runtime=runc, '@DISK'], prepare: 'touch /run/prepared'}}\n\
             allMasters: {{flags: ['@CACHE'], files: {{tokens.csv: tokens.csv}}}}\n\
             allWorkers: {workers_have}\nmasters: [{masters}]\nworkers: [{workers}]"
        ))
    };
    let (a, b, c, d) = (
        "{name: a, address: @0}",
        "{name: b, address: @1}",
        "{name: c, address: @2}",
        "{name: d, address: @3}",
    );
    fs::write(hosts.path("tokens.csv"), "it's,somebody,1\n")?;

    // An invalid file or a dry run changes nothing.
    write(&hosts, "{flags: [--lisen=x]}", a, b)?;
    hosts.says("cluster apply", 1, "invalid flags for b: unexpected argument '--lisen'")?;
    write(&hosts, "{}", "{name: a, address: @0, user: guest}", b)?;
    hosts.says("cluster apply", 1, "passwordless sudo")?;
    write(&hosts, "{labels: {rack: one}}", a, &format!("{b}, {c}"))?;
    hosts.says("cluster apply --dry-run", 0, "a: create a new cluster")?;
    ensure!(hosts.on(0, TRACES)?.is_empty(), "{}", hosts.on(0, TRACES)?);

    // Only one command runs at a time, and a killed one does not block the next.
    hosts.write("masters: [{name: a, address: @0, user: admin, flags: [--runtime=runc], prepare: 'touch /run/begun; while [ -e /run/begun ]; do sleep 0.1; done; exit 1'}]")?;
    let first =
        Running(hosts.command(hosts.path("orlop")).args(["cluster", "apply"]).env("USER", "ada").spawn()?);
    eventually("it to begin", || Ok(hosts.on(0, "test -e /run/begun").ok()))?;
    for second in ["cluster apply", "cluster down --yes", "upgrade"] {
        hosts.says(second, 1, "a is in use by `orlop cluster apply` of ada since 20")?;
    }
    drop(first);
    hosts.on(0, "rm /run/begun")?;

    write(&hosts, "{labels: {rack: one}}", a, &format!("{b}, {c}"))?;
    let said = hosts.says("cluster apply", 0, "c: join as a worker")?;
    hosts.settle(&[0, 1, 2])?;
    ensure!(hosts.kubectl("get nodes -l rack=one -o name")? == "node/b\nnode/c\n");
    hosts.on(
        0,
        "systemctl is-active orlop-server; systemctl is-enabled orlop-server; test -e /run/prepared",
    )?;
    ensure!(hosts.on(0, "cat /etc/orlop/tokens.csv")? == "it's,somebody,1\n");
    // The token was only in the node's environment, and is no longer valid.
    let token = hosts
        .on(1, "tr '\\0' '\\n' </proc/$(cat /run/orlop-node.pid)/environ | sed -n 's/^ORLOP_TOKEN=//p'")?;
    let secret = token.split('.').nth(1).unwrap_or_default();
    let written = hosts.on(
        1,
        "cat /run/sudo.log /var/log/orlop.log /etc/orlop/orlop.env /proc/$(cat /run/orlop-node.pid)/cmdline",
    )?;
    ensure!(secret.len() == 16 && !written.contains(secret) && !said.contains(secret));
    ensure!(hosts.on(0, "orlop token list")?.lines().count() == 1);
    hosts.says("cluster apply", 0, "nothing was changed")?;

    // Settings that keep a node from starting are rolled back before they reach a second node.
    hosts.kubectl("create deployment web --image=docker.io/library/busybox --replicas=0 -- sleep 600")?;
    let quick = r#"{"spec":{"replicas":3,"template":{"spec":{"terminationGracePeriodSeconds":0,"containers":[{"name":"busybox","imagePullPolicy":"Never"}]}}}}"#;
    hosts.kubectl(&format!("patch deployment web -p {quick}"))?;
    hosts.kubectl("rollout status deployment/web --timeout=120s")?;
    write(&hosts, "{flags: [--local-path-dir=/proc/none]}", a, &format!("{b}, {c}"))?;
    let said = hosts.says("cluster apply", 1, "it is running with its old settings again")?;
    ensure!(
        said.contains("cannot use /proc/none")
            && !hosts.on(2, "cat /etc/orlop/orlop.env")?.contains("/proc/none")
    );

    // Remove one worker, promote another to master, add a master, and change a file of the first one.
    fs::write(hosts.path("tokens.csv"), "other,somebody,1\n")?;
    write(&hosts, "{}", &format!("{a}, {b}, {d}"), "")?;
    hosts.on(1, "echo 'server: https://192.0.2.1:6443' >/etc/orlop/config.yaml")?;
    hosts.says("cluster apply --yes", 1, "b would not start as `orlop server`")?;
    hosts.on(1, "test -d /var/lib/orlop/pki && rm /etc/orlop/config.yaml")?;
    hosts.on(0, "grep -x ORLOP_EXISTING_CLUSTER=true /etc/orlop/orlop.env")?;
    hosts.says("cluster apply", 1, "volumes of b, c would be permanently deleted")?;
    hosts.says("cluster apply --yes", 0, "a: restart with changed files")?;
    ensure!(nodes(&hosts)? == "a b d" && hosts.on(0, "orlop master list")?.lines().count() == 4);
    ensure!(hosts.on(2, TRACES)?.is_empty(), "{}", hosts.on(2, TRACES)?);

    // The doctor reports a dead master, which is then replaced. A master whose process was killed restarts by itself.
    let killed = hosts.on(1, "pid=$(cat /run/orlop-node.pid); kill -9 $pid; echo $pid")?;
    eventually("another process", || {
        Ok(Some(hosts.on(1, "cat /run/orlop-node.pid")?).filter(|pid| *pid != killed))
    })?;
    hosts.power_off(3);
    eventually("a majority", || Ok(nodes(&hosts).ok()))?;
    let said = hosts.says("doctor --machines machines.yaml", 1, "machine d [machine-unreachable]")?;
    ensure!(said.matches("master d [master-down]").count() == 1, "{said}");
    write(&hosts, "{}", &format!("{a}, {b}, {c}"), "")?;
    hosts.says("cluster apply --yes", 0, "d: remove it from the cluster; the machine is not cleaned")?;
    ensure!(nodes(&hosts)? == "a b c");

    hosts.says("cluster down", 1, "pass --yes")?;
    for _ in 0..2 {
        hosts.orlop("cluster down --yes", 0)?;
    }
    for at in 0..3 {
        ensure!(hosts.on(at, TRACES)?.is_empty(), "on {at}: {}", hosts.on(at, TRACES)?);
    }
    Ok(())
}
