//! Pods that the node terminates: by eviction, or at a shutdown.

use super::{of_node, pod, runs, sh, sleeper, told};
use crate::doctor;
use anyhow::{Context, Result, ensure};
use orlop_tests::{Cluster, Driver, capture, eventually, on_both_drivers};
use std::process::Command;

const END: &str = "{.status.phase} {.status.reason}";
const MOUNT: &str = "volumeMounts: [{name: v, mountPath: /v}]";

on_both_drivers!(who_fills_the_disk_goes);

fn who_fills_the_disk_goes(driver: Driver) -> Result<()> {
    let mut c = Cluster::on(
        driver,
        &[
            "--eviction-hard=nodefs.available<32Mi,nodefs.inodesFree<500",
            "--eviction-pressure-transition-period=2s",
        ],
    )?;
    c.stop()?;
    let small = capture(
        Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=64m,nr_inodes=2000", "small"])
            .arg(c.dir().join("data/node")),
    )?;
    ensure!(small.success, "{small:?}");
    c.restart()?;
    let fill = |mib: u8, file: &str| format!("dd if=/dev/zero of={file} bs=1M count={mib}");
    let scratch = "volumes: [{name: v, emptyDir: {}}]";
    c.apply(&sleeper("volume", "volumes: [{name: v, emptyDir: {sizeLimit: 1Mi}}]", MOUNT, &fill(2, "/v/f")))?;
    c.apply(&sleeper("layer", "", "resources: {limits: {ephemeral-storage: 1Mi}}", &fill(2, "/f")))?;
    c.apply(&sleeper(
        "honest",
        scratch,
        &format!("{MOUNT}, resources: {{requests: {{ephemeral-storage: 25Mi}}}}"),
        &fill(20, "/v/f"),
    ))?;
    told(&c, "Usage of EmptyDir volume \"v\" exceeds the limit \"1Mi\"")?;
    told(&c, "Pod ephemeral local storage usage exceeds the total limit")?;
    for (name, script) in
        [("ephemeral-storage", fill(15, "/v/f")), ("inodes", "cd /v; seq 1600 | xargs touch".to_owned())]
    {
        c.wait_for(&["node", "node-1"], "{.status.conditions[?(@.type=='DiskPressure')].status}", "False")?;
        c.apply(&sleeper(name, scratch, MOUNT, &script))?;
        c.wait_for(&["pod", name], END, "Failed Evicted")?;
        told(&c, &format!("The node was low on resource: {name}"))?;
    }
    doctor::reports(|args| c.try_orlop(args), "pod-evicted", "Evicted")?;
    ensure!(of_node(&c, "metrics")?.contains("kubelet_evictions{eviction_signal=\"nodefs.available\"} 1"));
    assert_eq!(sh(&c, "honest", "ls /v")?, "f");
    Ok(())
}

#[test]
fn critical_pods_stop_last_at_a_shutdown() -> Result<()> {
    let mut c = Cluster::on(
        Driver::Runc,
        &["--shutdown-grace-period=40s", "--shutdown-grace-period-critical-pods=20s"],
    )?;
    for (name, class) in [("plain", ""), ("critical", "priorityClassName: system-cluster-critical")] {
        let command =
            format!("[sh, -c, 'trap \"echo {name} >> /v/ends; exit 1\" TERM; echo up; sleep 3600 & wait']");
        let volumes = format!("volumes: [{{name: v, hostPath: {{path: {}}}}}]", c.dir().display());
        c.apply(&pod(name, &format!("{class}\n{volumes}\ncontainers: [{{name: c, image: busybox, imagePullPolicy: Never, command: {command}, {MOUNT}}}]")))?;
        super::logs_of(&c, &[name], "up")?;
    }
    std::fs::write(c.dir().join("manifests/own.yaml"), sleeper("own", "", "", "true"))?;
    runs(&c, "own-node-1")?;
    sh(&c, "own-node-1", "touch /old")?;
    capture(Command::new("kill").args(["-s", "PWR", &c.pid().context("server")?.to_string()]))?;
    eventually("the shutdown", || Ok(c.dir().join("ends").exists().then_some(())))?;
    c.stop()?;
    assert_eq!(std::fs::read_to_string(c.dir().join("ends"))?, "plain\ncritical\n");
    c.restart()?;
    c.wait_for(&["pod", "plain"], END, "Failed Terminated")?;
    eventually("a new container", || Ok(sh(&c, "own-node-1", "test ! -e /old").ok())).map(drop)
}
