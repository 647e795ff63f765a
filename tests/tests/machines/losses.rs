//! Loss of masters and workers.

use crate::doctor;
use anyhow::{Context, Result, ensure};
use orlop_tests::{Machines, eventually};

/// The number of the leading master.
fn leader(machines: &Machines, ask: u8, masters: u8) -> Result<u8> {
    eventually("a leader", || {
        let listed = machines.orlop(ask, &["master", "list"])?.stdout;
        let line = listed.lines().find(|line| line.contains(" leader "));
        Ok(line.and_then(|line| (0..masters).find(|at| line.contains(machines.name(*at)))))
    })
}

#[test]
fn a_cluster_survives_the_loss_of_any_master() -> Result<()> {
    let mut machines = Machines::start(3, 1)?;
    machines.kubectl(0, &["create", "configmap", "kept", "--from-literal=a=b"])?;

    // A master reads the plugin logs of the others.
    eventually("the log of all masters", || {
        let log = machines.try_kubectl(1, &["get", "--raw", "/apis/orlop.dev/v1/plugins/priority/log"])?;
        Ok((log.success && !log.stdout.contains("cannot read the log")).then_some(()))
    })?;

    for round in 0..3 {
        let lost = leader(&machines, 0, 3)?;
        machines.kill(lost)?;
        let other = (lost + 1) % 3;
        let name = format!("round-{round}");
        eventually("a write without the leader", || {
            let written = machines.try_kubectl(other, &["create", "configmap", &name])?;
            Ok((written.success || written.stderr.contains("AlreadyExists")).then_some(()))
        })?;
        machines.restart(&[lost])?;
        for master in 0..3 {
            machines.kubectl(master, &["get", "configmap", "kept", &name])?;
        }
    }
    // Without a quorum, writes fail but pods keep running.
    machines.kill(1)?;
    machines.kill(2)?;
    let refused = machines.try_kubectl(0, &["create", "configmap", "lost", "--request-timeout=3s"])?;
    ensure!(!refused.success, "one master of three wrote: {}", refused.stdout);
    doctor::reports(|args| machines.orlop(0, args), "quorum-lost", "1 of 3")?;
    machines.restart(&[1, 2])?;
    machines.kubectl(0, &["create", "configmap", "found"])?;

    // A removed master does not return, and the others keep working.
    let removed = machines.orlop(0, &["master", "remove", "master-3"])?;
    ensure!(removed.success, "{}", removed.stderr);
    let listed = machines.orlop(0, &["master", "list"])?.stdout;
    ensure!(!listed.contains("master-3"), "{listed}");
    machines.kubectl(1, &["create", "configmap", "two-masters"])?;
    Ok(())
}

#[test]
fn a_worker_survives_without_masters_and_fails_over() -> Result<()> {
    let mut machines = Machines::start(2, 1)?;
    let pod = r#"{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": {"nodeName": "worker-1",
        "terminationGracePeriodSeconds": 1, "containers": [{"name": "c", "image": "busybox", "imagePullPolicy": "Never",
        "command": ["sh", "-c", "echo begun; sleep 100000"]}]}}"#;
    machines.apply(0, pod)?;
    machines.wait_for(0, &["pod", "p"], "{.status.phase}", "Running")?;
    let id = machines
        .kubectl(0, &["get", "pod", "p", "-o", "jsonpath={.status.containerStatuses[0].containerID}"])?;
    machines.kill(0)?;
    machines.kill(1)?;
    // The agent restarts while no master is reachable.
    machines.kill(2)?;
    machines.restart(&[2])?;
    let pid = machines.pid(2).context("the agent does not run")?;
    eventually("the agent to run", || {
        Ok(std::path::Path::new(&format!("/proc/{pid}")).exists().then_some(()))
    })?;
    doctor::reports(|args| machines.orlop(2, args), "api-unreachable", "master at")?;
    machines.restart(&[0, 1])?;
    machines.wait_ready(2)?;
    let now = machines
        .kubectl(1, &["get", "pod", "p", "-o", "jsonpath={.status.containerStatuses[0].containerID}"])?;
    ensure!(now == id, "the container was restarted: {id} {now}");
    ensure!(machines.kubectl(1, &["logs", "p"])?.contains("begun"));
    Ok(())
}

#[test]
fn a_cluster_of_the_first_release_grows() -> Result<()> {
    let mut machines = Machines::new(3, 0)?;
    machines.unpack(0, "4e9cf5e.tar.gz")?;
    machines.bootstrap()?;
    let all = ["get", "configmaps,secrets,services,deployments", "--all-namespaces", "-o", "name"];
    let before = machines.kubectl(0, &all)?;
    ensure!(before.lines().count() > 5, "{before}");
    machines.join_master(1)?;
    machines.join_master(2)?;
    machines.kill(0)?;
    let now = eventually("the others to serve", || {
        let out = machines.try_kubectl(2, &all)?;
        Ok(out.success.then_some(out.stdout))
    })?;
    let lost: Vec<&str> = before.lines().filter(|name| !now.lines().any(|n| n == *name)).collect();
    ensure!(lost.is_empty(), "lost: {lost:?}");
    machines.kubectl(1, &["create", "configmap", "after"])?;
    doctor::reports(|args| machines.orlop(1, args), "master-down", "master-1")?;
    Ok(())
}
