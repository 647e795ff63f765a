//! A scheduling rule whose module is gone when the master restarts.

use super::fixture::Guard;
use super::modules::with_noise;
use anyhow::{Context, Result, ensure};
use orlop_tests::{Cluster, eventually};
use std::fs;

const NOT_LOADED: &str = "has not loaded the active revision 1 of the plugin guard";

/// The node has 32 CPUs, so `urgent` fits only in the place of `victim`.
const BEFORE: &str = "
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: urgent}
value: 1000
---
apiVersion: orlop.dev/v1
kind: BatchQueue
metadata: {name: main}
spec: {namespaces: [default]}
---
apiVersion: v1
kind: Pod
metadata: {name: victim}
spec:
  terminationGracePeriodSeconds: 0
  containers: [{name: c, image: busybox, resources: {requests: {cpu: 20}}}]
";

const AFTER: &str = "
apiVersion: v1
kind: Pod
metadata: {name: urgent}
spec:
  priorityClassName: urgent
  containers: [{name: c, image: busybox, resources: {requests: {cpu: 20}}}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: queued, labels: {orlop.dev/queue: main}}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: busybox}]}}}
";

fn until_blamed(c: &Cluster, objects: &str, path: &str) -> Result<()> {
    let is_blamed = || Ok(c.jsonpath(&[objects], path)?.contains(NOT_LOADED).then_some(()));
    eventually(&format!("{objects} to name the rule"), is_blamed).with_context(|| c.log_tail())
}

#[test]
fn pods_and_jobs_wait_for_a_rule_that_cannot_be_loaded() -> Result<()> {
    let mut c = Cluster::dev(&["--nodes=1"])?;
    fs::write(c.dir().join("guard.wasm"), with_noise(Guard::default().build()?, 2 << 20))?;
    c.plugin("apply guard.wasm", 0, "is active")?;
    c.plugin("enable guard", 0, "enabled")?;
    c.apply(BEFORE)?;
    c.wait_for(&["pod/victim"], "{.spec.nodeName}", "node-0")?;

    let chunk = c.jsonpath(&["plugin/guard"], "{.spec.source.chunks[0]}")?;
    c.kubectl(&["delete", "pluginchunk", &chunk])?;
    c.stop()?;
    c.restart()?;

    c.apply(AFTER)?;
    until_blamed(&c, "pod/urgent", "{.status.conditions[0].message}")?;
    until_blamed(&c, "queuedjobs", "{.items[0].status.message}")?;
    ensure!(c.jsonpath(&["pods"], "{.items[?(@.spec.nodeName)].metadata.name}")? == "victim");

    eventually("the doctor's error", || {
        let doctor = c.try_orlop(&["doctor"])?;
        Ok((!doctor.success && doctor.stdout.contains("plugin-not-loaded")).then_some(()))
    })?;

    c.plugin("apply guard.wasm", 0, "is active")?;
    c.wait_for(&["pod/urgent"], "{.spec.nodeName}", "node-0")?;
    c.wait_for(&["pods", "--selector=job-name=queued"], "{.items[*].spec.nodeName}", "node-0")
}
