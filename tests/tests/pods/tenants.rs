//! A tenant with the role `edit` cannot reach the node, and an administrator needs no label to do so.

use anyhow::{Result, ensure};
use orlop_tests::{Cluster, eventually};
use serde_json::{Value, json};

fn daemon_set(name: &str, host_pid: bool) -> Value {
    let container =
        json!({"name": "c", "image": "busybox", "imagePullPolicy": "Never", "command": ["sleep", "3600"]});
    json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": name}, "spec": {
        "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": {
            "hostPID": host_pid, "terminationGracePeriodSeconds": 0, "containers": [container]}}}})
}

fn is_denied(c: &Cluster, args: &[&str]) -> Result<()> {
    let output = c.try_kubectl(args)?;
    ensure!(output.stderr.contains("violates PodSecurity \"baseline:latest\""), "{args:?}: {output:?}");
    ensure!(output.stderr.contains("jane is not a cluster administrator"), "{output:?}");
    Ok(())
}

pub(super) fn a_tenant_gets_baseline_and_an_administrator_does_not(c: &Cluster) -> Result<()> {
    c.kubectl(&["create", "rolebinding", "jane", "--clusterrole=edit", "--user=jane"])?;
    eventually("her role", || {
        let answer = c.try_kubectl(&["auth", "can-i", "create", "daemonsets", "--as=jane"])?;
        Ok((answer.stdout.trim() == "yes").then_some(()))
    })?;

    let directory = tempfile::tempdir()?;
    let file = |name: &str, host_pid: bool| -> Result<String> {
        let path = directory.path().join(name);
        std::fs::write(&path, daemon_set(name, host_pid).to_string())?;
        Ok(format!("--filename={}", path.display()))
    };

    let privileged = ["run", "root", "--image=busybox", "--privileged", "--dry-run=server", "--as=jane"];
    is_denied(c, &privileged)?;
    is_denied(c, &["create", &file("hers", true)?, "--as=jane"])?;

    c.kubectl(&["create", &file("hers", false)?, "--as=jane"])?;
    c.kubectl(&["create", &file("ours", true)?])?;
    for name in ["daemonset/hers", "daemonset/ours"] {
        c.wait_for(&[name], "{.status.numberReady}", "1")?;
    }

    // She can change neither the administrator's template nor its pod.
    let pod_of = |app: &str| c.jsonpath(&["pods", "-l", app], "pod/{.items[0].metadata.name}");
    for object in ["daemonset/ours", &pod_of("app=ours")?] {
        is_denied(c, &["set", "image", object, "c=other", "--as=jane"])?;
    }

    // Her pod is hers although a controller has created it, and an administrator can still debug it.
    let hers = pod_of("app=hers")?;
    ensure!(c.jsonpath(&[&hers], r"{.metadata.annotations.orlop\.dev/tenant}")? == "jane");
    c.kubectl(&[
        "debug",
        &hers,
        "--image=busybox",
        "--image-pull-policy=Never",
        "--profile=sysadmin",
        "--",
        "true",
    ])?;

    c.kubectl(&["label", "namespace", c.namespace(), "pod-security.kubernetes.io/enforce=privileged"])?;
    c.kubectl(&privileged)?;
    c.kubectl(&["delete", "daemonsets", "--all"]).map(drop)
}
