//! DaemonSets and StatefulSets.

use super::is_described;
use anyhow::{Result, ensure};
use orlop_tests::{Cluster, eventually};

const POD: &str = "terminationGracePeriodSeconds: 0, containers: [{name: c, image: busybox, imagePullPolicy: Never, \
                   command: [sleep, '3600']}]";

fn environment(c: &Cluster, pod: &[&str]) -> Result<String> {
    c.jsonpath(pod, "{.spec.containers[0].env[*].name}")
}

pub(super) fn a_daemonset_rolls_is_undone_and_outlives_a_drain(c: &Cluster) -> Result<()> {
    c.apply(&format!(
        "apiVersion: apps/v1\nkind: DaemonSet\nmetadata: {{name: log}}\nspec:\n  selector: {{matchLabels: {{app: log}}}}\n  \
         template:\n    metadata: {{labels: {{app: log}}}}\n    spec: {{{POD}}}\n"
    ))?;
    let rolled_out = || c.kubectl(&["rollout", "status", "daemonset/log", "--timeout=60s"]);
    let out = rolled_out()?;
    ensure!(out.contains("daemon set \"log\" successfully rolled out"), "{out}");
    let out = c.kubectl(&["get", "daemonset", "log", "--no-headers"])?;
    ensure!(out.split_whitespace().skip(1).take(5).all(|count| count == "1"), "{out}");

    let pods = ["pods", "-l", "app=log"];
    let first = c.jsonpath(&pods, "{.items[*].metadata.uid}")?;
    c.kubectl(&["set", "env", "daemonset/log", "COLOUR=blue"])?;
    rolled_out()?;
    ensure!(c.jsonpath(&pods, "{.items[*].metadata.uid}")? != first, "the pod is the same");
    let history = c.kubectl(&["rollout", "history", "daemonset/log"])?;
    let revisions: Vec<&str> = history.lines().filter_map(|l| l.split_whitespace().next()).skip(2).collect();
    ensure!(revisions == ["1", "2"], "{history}");
    let out = c.kubectl(&["rollout", "undo", "daemonset/log"])?;
    ensure!(out.contains("daemonset.apps/log rolled back"), "{out}");
    rolled_out()?;
    ensure!(environment(c, &["daemonset", "log"])?.is_empty(), "the template is the new one");
    let env = c.jsonpath(&pods, "{.items[*].spec.containers[0].env[*].name}")?;
    ensure!(env.is_empty(), "{env}");
    is_described(c, "daemonset/log", &["SuccessfulCreate", "SuccessfulDelete"])?;

    let out = c.try_kubectl(&["drain", "node-0", "--timeout=30s"])?;
    ensure!(!out.success && out.stderr.contains("cannot delete DaemonSet-managed Pods"), "{out:?}");
    let before = c.jsonpath(&pods, "{.items[*].metadata.uid}")?;
    c.kubectl(&["drain", "node-0", "--ignore-daemonsets", "--timeout=30s"])?;
    ensure!(c.jsonpath(&pods, "{.items[*].metadata.uid}")? == before, "the drain took the pod");
    // A replacement pod is created although the node is cordoned.
    c.kubectl(&["delete", "pods", "-l", "app=log", "--timeout=30s"])?;
    c.wait_for(&pods, "{.items[*].spec.nodeName}", "node-0")?;
    rolled_out()?;
    c.kubectl(&["uncordon", "node-0"])?;

    c.kubectl(&["delete", "daemonset", "log", "--timeout=30s"])?;
    eventually("pods and revisions to go", || {
        let left = c.kubectl(&["get", "pods,controllerrevisions", "-o", "name"])?;
        Ok(left.is_empty().then_some(()))
    })
}

pub(super) fn a_statefulset_keeps_its_order_and_its_names(c: &Cluster) -> Result<()> {
    c.apply(&format!(
        "apiVersion: apps/v1\nkind: StatefulSet\nmetadata: {{name: db}}\nspec:\n  replicas: 3\n  serviceName: db\n  \
         minReadySeconds: 1\n  selector: {{matchLabels: {{app: db}}}}\n  template:\n    metadata: {{labels: {{app: db}}}}\n    \
         spec: {{{POD}}}\n"
    ))?;
    let rolled_out = || c.kubectl(&["rollout", "status", "statefulset/db", "--timeout=90s"]);
    rolled_out()?;
    let pods = ["pods", "-l", "app=db"];
    let names = || c.jsonpath(&pods, "{.items[*].metadata.name}");
    ensure!(names()? == "db-0 db-1 db-2", "{}", names()?);
    // Each pod is ready for a second before the next one is created.
    let made = c.jsonpath(&pods, "{.items[*].metadata.creationTimestamp}")?;
    let times: Vec<&str> = made.split(' ').collect();
    ensure!(times.is_sorted_by(|a, b| a < b), "{made}");
    let host = c.kubectl(&["exec", "db-1", "--", "hostname"])?;
    ensure!(host.trim() == "db-1", "{host}");

    let first = c.jsonpath(&["pod", "db-1"], "{.metadata.uid}")?;
    c.kubectl(&["delete", "pod", "db-1", "--timeout=30s"])?;
    c.wait_for(&["statefulset", "db"], "{.status.availableReplicas}", "3")?;
    let second = c.jsonpath(&["pod", "db-1"], "{.metadata.uid}")?;
    ensure!(!second.is_empty() && second != first, "{first} then {second}");

    let partition = |from: u8| {
        let patch = format!(r#"{{"spec":{{"updateStrategy":{{"rollingUpdate":{{"partition":{from}}}}}}}}}"#);
        c.kubectl(&["patch", "statefulset", "db", "-p", &patch])
    };
    partition(2)?;
    c.kubectl(&["set", "env", "statefulset/db", "COLOUR=blue"])?;
    let out = rolled_out()?;
    ensure!(out.contains("partitioned roll out complete: 1 new pods have been updated"), "{out}");
    let colours = || c.jsonpath(&pods, "{range .items[*]}{.spec.containers[0].env[*].name},{end}");
    ensure!(colours()? == ",,COLOUR,", "{}", colours()?);
    partition(0)?;
    c.wait_for(&["statefulset", "db"], "{.status.currentReplicas} {.status.updatedReplicas}", "3 3")?;
    ensure!(colours()? == "COLOUR,COLOUR,COLOUR,", "{}", colours()?);
    c.kubectl(&["rollout", "undo", "statefulset/db"])?;
    rolled_out()?;
    ensure!(colours()? == ",,,", "{}", colours()?);

    c.kubectl(&["scale", "statefulset", "db", "--replicas=1"])?;
    eventually("the last pods to go first", || {
        let left = names()?;
        ensure!(["db-0 db-1 db-2", "db-0 db-1", "db-0"].contains(&left.as_str()), "{left}");
        Ok((left == "db-0").then_some(()))
    })
}
