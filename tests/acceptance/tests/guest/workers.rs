//! Two guests as workers of a cluster on this host: NFS, OOM scores, a restart of the agent, and both kinds of shutdown.

use crate::guest::vm::{Files, Guest, lan, retry};
use anyhow::{Result, ensure};
use orlop_tests::Cluster;
use serde_json::json;

#[test]
fn workers_under_systemd_share_an_nfs_volume() -> Result<()> {
    let (files, c) = (Files::new()?, Cluster::start()?);
    let _lan = lan(c.netns())?;
    let (mut vm1, mut vm2) = (Guest::new(&files, c.netns(), 1)?, Guest::new(&files, c.netns(), 2)?);
    let flags = format!("--server {} --pod-max-pids 500 --shutdown-grace-period 30s", c.server_url());
    let settings = format!("ORLOP_FLAGS=\"{flags}\"\nORLOP_TOKEN={}", c.orlop(&["token", "create"])?);
    for guest in [&vm1, &vm2] {
        guest.run(&format!(
            "install_package; echo '{settings}' >/etc/orlop/orlop.env; systemctl enable --now orlop-agent"
        ))?;
    }
    vm1.run(
        "systemd-analyze verify --man=no orlop-server.service orlop-agent.service orlop-supervisor.service
         echo '/srv 10.214.0.0/24(rw,no_root_squash,no_subtree_check)' >/etc/exports
         printf '[nfsd]\\ngrace-time=10\\nlease-time=10\\n' >/etc/nfs.conf
         systemctl start nfs-server",
    )?;

    let until = |line: &str, wanted: &str| {
        retry(line, || {
            let found = c.try_kubectl(&line.split(' ').collect::<Vec<_>>())?;
            ensure!(found.stdout.trim() == wanted, "{found:?}");
            Ok(())
        })
    };
    for node in ["vm1", "vm2"] {
        until(&format!("get node {node} -o name"), &format!("node/{node}"))?;
        let container = json!({
            "name": "c", "image": "busybox", "imagePullPolicy": "Never",
            "command": ["sh", "-c", format!("echo {node} >/shared/{node}; exec sleep 3600")],
            "volumeMounts": [{"name": "shared", "mountPath": "/shared"}],
        });
        let volume = json!({"name": "shared", "nfs": {"server": "10.214.0.11", "path": "/srv"}});
        let spec = json!({"nodeName": node, "containers": [container], "volumes": [volume]});
        c.apply(
            &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": node}, "spec": spec}).to_string(),
        )?;
    }
    until("exec vm1 -- cat /shared/vm2", "vm2")?;
    until("exec vm2 -- cat /shared/vm1", "vm1")?;

    let checked = vm2.run("orlop check")?;
    ensure!(checked.contains("ok       kernel module vxlan"), "{checked}");
    let score = vm2.run("cat /proc/$(systemctl show -P MainPID orlop-agent)/oom_score_adj")?;
    ensure!(score == "-999", "the agent's OOM score is {score}");
    until("exec vm2 -- cat /proc/self/oom_score_adj", "1000")?;
    let limits = vm2.run("cd /sys/fs/cgroup/kubepods/besteffort; cat cpu.weight pod*/pids.max")?;
    ensure!(limits == "1\n500", "{limits}");

    // From here on, vm2 has the package's defaults for a shutdown.
    vm2.run("sed -i 's/--shutdown-grace-period 30s//' /etc/orlop/orlop.env; systemctl restart orlop-agent")?;
    until("exec vm2 -- cat /shared/vm1", "vm1")?;
    until("get pod vm2 -o jsonpath={..restartCount}{.status.phase}", "0Running")?;

    vm1.shut_down("poweroff")?;
    until("get pod vm1 -o jsonpath={.status.reason}", "Terminated")?;
    // The server of its volume is gone.
    c.kubectl(&["delete", "pod", "vm2", "--timeout=300s"])?;

    // Priority 0 reaches the console.
    let script = "trap 'sleep 10; echo \"<0>database flushed\" >/proc/1/root/dev/kmsg; exit' TERM; touch /up; sleep 3600 & wait";
    let container = json!({
        "name": "c", "image": "busybox", "imagePullPolicy": "Never", "securityContext": {"privileged": true},
        "command": ["sh", "-c", script],
    });
    let spec = json!({"nodeName": "vm2", "hostPID": true, "containers": [container]});
    c.apply(
        &json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "db"}, "spec": spec}).to_string(),
    )?;
    until("exec db -- ls /up", "/up")?;
    let console = vm2.shut_down("poweroff")?;
    ensure!(console.contains("database flushed"), "{console}");
    Ok(())
}
