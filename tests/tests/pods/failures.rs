//! Failure cases: missing commands, failing init containers, a full node and growing logs.

use super::pod;
use crate::doctor;
use anyhow::{Context, Result, ensure};
use orlop_tests::{Cluster, eventually};
use std::path::{Path, PathBuf};

pub(super) const FLAGS: [&str; 2] = ["--container-log-max-size=64Ki", "--container-log-max-files=3"];

/// This must be the only case in its cluster whose pods request CPU.
pub(super) fn failures_are_told_and_wait(c: &Cluster) -> Result<()> {
    let image = "image: busybox, imagePullPolicy: Never";
    c.apply(&pod("typo", &format!("containers: [{{name: c, {image}, command: [/bin/slep]}}]")))?;
    c.apply(&pod(
        "never",
        &format!(
            "restartPolicy: Never
initContainers: [{{name: i, {image}, command: ['false']}}]
containers: [{{name: c, {image}, command: [echo, main]}}]"
        ),
    ))?;
    // Writes more than the rotation size, and more again when the test signals it.
    let script = "seq 1 5000; while [ ! -e /tmp/go ]; do sleep 0.1; done; seq 5001 6000; printf end";
    c.apply(&pod(
        "talker",
        &format!("restartPolicy: Never\ncontainers: [{{name: c, {image}, command: [sh, -c, '{script}']}}]"),
    ))?;

    c.wait_for(&["pod", "never"], "{.status.phase}", "Failed")?;
    let waits = c.jsonpath(&["pod", "never"], "{.status.containerStatuses[0].state.waiting.reason}")?;
    ensure!(waits == "PodInitializing", "{waits}");
    let shown = c.kubectl(&["get", "pod", "never"])?;
    ensure!(shown.contains("0/1") && shown.contains("Init:Error"), "{shown}");

    a_full_node_has_room_again(c, image)?;

    let waiting = "{.status.containerStatuses[0].state.waiting.reason}";
    c.wait_for(&["pod", "typo"], waiting, "CrashLoopBackOff")?;
    let last = "{.status.containerStatuses[0].lastState.terminated.reason}";
    c.wait_for(&["pod", "typo"], last, "StartError")?;
    doctor::reports(|args| c.try_orlop(args), "pod-crashing", &format!("{}/typo", c.namespace()))?;
    let events = ["get", "events", "--field-selector=involvedObject.name=typo,reason=Failed", "-o", "name"];
    let told = c.kubectl(&events)?;
    ensure!(told.lines().count() == 1, "the same failure is one event: {told}");

    a_log_is_whole_though_rotated(c)
}

/// A pod that was deleted from the API is still stopped when the next pod arrives.
fn a_full_node_has_room_again(c: &Cluster, image: &str) -> Result<()> {
    let cpu = c.jsonpath(&["node", "node-1"], "{.status.allocatable.cpu}")?;
    let greedy = |name: &str| {
        pod(
            name,
            &format!(
                "containers: [{{name: c, {image}, command: [sh, -c, 'trap : TERM; while :; do sleep 0.1; done'], resources: {{requests: {{cpu: '{cpu}'}}}}}}]"
            ),
        )
        .replace("terminationGracePeriodSeconds: 1", "terminationGracePeriodSeconds: 4")
    };
    c.apply(&greedy("first"))?;
    c.wait_for(&["pod", "first"], "{.status.phase}", "Running")?;
    c.kubectl(&["delete", "pod", "first", "--grace-period=0", "--force"])?;
    c.apply(&greedy("second"))?;
    eventually("the second pod to run", || {
        let phase = c.jsonpath(&["pod", "second"], "{.status.phase}")?;
        ensure!(phase != "Failed", "{}", c.kubectl(&["get", "pod", "second", "-o", "yaml"])?);
        Ok((phase == "Running").then_some(()))
    })?;
    c.kubectl(&["delete", "pod", "second", "--grace-period=0", "--force"]).map(drop)
}

fn a_log_is_whole_though_rotated(c: &Cluster) -> Result<()> {
    let output = c.dir().join("followed");
    let mut follower = c
        .command("kubectl")
        .args(["logs", "-f", "talker"])
        .stdout(std::fs::File::create(&output)?)
        .spawn()?;
    let mut checked = || -> Result<()> {
        let uid = c.jsonpath(&["pod", "talker"], "{.metadata.uid}")?;
        let logs = c.dir().join(format!("data/node/logs/{}_talker_{uid}", c.namespace()));
        eventually("the log to be rotated", || Ok(rotated(&logs)?.pop()))?;
        super::orlop_exec(c, "talker", &["touch", "/tmp/go"])?;
        let whole: String = (1..=6000).map(|i| format!("{i}\n")).chain(["end".to_owned()]).collect();
        eventually("all of it", || Ok((c.kubectl(&["logs", "talker"])? == whole).then_some(())))?;
        let status = eventually("the follower to end with its container", || Ok(follower.try_wait()?))?;
        ensure!(
            status.success() && std::fs::read_to_string(&output)? == whole,
            "the follower missed something"
        );
        let tail = |lines: &str| c.kubectl(&["logs", "talker", lines]);
        ensure!(tail("--tail=1")? == "end", "an unfinished line is a line");
        ensure!(tail("--tail=1500")?.lines().next() == Some("4502"), "the last lines are in two files");
        Ok(())
    };
    let checked = checked();
    if checked.is_err() {
        // It may already have exited.
        let _ = follower.kill();
        follower.wait()?;
    }
    checked
}

/// The rotated log files below a directory.
fn rotated(directory: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let mut open = vec![directory.to_owned()];
    while let Some(directory) = open.pop() {
        for entry in std::fs::read_dir(&directory).with_context(|| directory.display().to_string())? {
            let path = entry?.path();
            if path.is_dir() {
                open.push(path);
            } else if path.file_name().is_some_and(|n| n.to_string_lossy().starts_with("0.log.")) {
                found.push(path);
            }
        }
    }
    Ok(found)
}

pub(super) fn a_pod_without_its_nfs_server_reports_it_and_can_be_deleted(c: &Cluster) -> Result<()> {
    let volume = "volumes: [{name: v, nfs: {server: 127.0.0.1, path: /data}}]";
    c.apply(&super::sleeper("p", volume, "volumeMounts: [{name: v, mountPath: /v}]", "true"))?;
    doctor::reports(|args| c.try_orlop(args), "pod-volume", "cannot mount 127.0.0.1:/data")?;

    let directory = c.dir().join("data/node/pods").join(c.jsonpath(&["pod", "p"], "{.metadata.uid}")?);
    ensure!(directory.exists(), "{} is missing", directory.display());
    c.kubectl(&["delete", "pod", "p", "--timeout=60s"])?;
    ensure!(!directory.exists(), "{} was not removed", directory.display());
    Ok(())
}
