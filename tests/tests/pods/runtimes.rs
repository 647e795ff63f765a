//! What differs between the runtimes, and what must not.

use super::{READY, of_node, runs, sh, sleeper, told};
use crate::doctor;
use anyhow::{Context, Result, ensure};
use orlop_tests::{Cluster, Driver, capture, eventually};
use serde_json::json;
use std::os::unix::fs::MetadataExt;

#[test]
fn pods_outlive_containerd_and_the_node() -> Result<()> {
    let mut c = Cluster::on(Driver::Containerd, &[])?;
    c.apply(&sleeper("old", "", "ports: [{containerPort: 80, hostPort: 8080}]", "httpd -h /etc"))?;
    runs(&c, "old")?;
    let identity = |c: &Cluster| {
        c.jsonpath(&["pod", "old"], "{.status.containerStatuses[0].containerID} {.status.podIP}")
    };
    let before = identity(&c)?;
    ensure!(before.starts_with("containerd://") && before.contains(" 10.244."), "{before}");

    c.containerd.as_mut().context("containerd")?.kill();
    c.wait_for(&["node", "node-1"], READY, "False")?;
    doctor::reports(|args| c.try_orlop(args), "node-not-ready", "node-1")?;
    c.apply(&sleeper("new", "nodeName: node-1", "", "true"))?;
    told(&c, "start the container runtime")?;
    let url = format!("http://{}:8080/passwd", c.netns().address());
    eventually("the pod's answer", || {
        Ok(capture(c.command("curl").args(["-sfm5", "--noproxy", "*", &url]))?.success.then_some(()))
    })?;
    c.containerd.as_mut().context("containerd")?.start()?;
    runs(&c, "new")?;

    c.kill()?;
    let refused = c.try_orlop(&[
        "server",
        "--runtime=runc",
        "--node-name=node-1",
        "--node-ip",
        &c.netns().address().to_string(),
    ])?;
    ensure!(refused.stderr.contains("this node has pods in unix://"), "{refused:?}");
    c.restart()?;
    ensure!(eventually("exec", || Ok(sh(&c, "old", "hostname").ok()))? == "old" && identity(&c)? == before);
    Ok(())
}

#[test]
fn a_runtime_keeps_its_own_network() -> Result<()> {
    let c = Cluster::on(Driver::ContainerdWithCni, &[])?;
    c.apply(&sleeper("p", "", "", "true"))?;
    runs(&c, "p")?;
    ensure!(c.jsonpath(&["pod", "p"], "{.status.podIP}")?.starts_with("10.88.0."));
    let lookup = "nslookup -type=a kubernetes.default.svc.cluster.local | grep -w 10.96.0.1";
    eventually("the cluster's DNS", || Ok(sh(&c, "p", lookup).ok())).map(drop)
}

#[test]
fn cni_plugins_connect_the_pods_of_the_embedded_runtime() -> Result<()> {
    let cni = tempfile::tempdir()?;
    let ipam = json!({"type": "host-local", "subnet": "10.88.0.0/24", "dataDir": cni.path()});
    let plugins = json!([
        {"type": "bridge", "isDefaultGateway": true, "ipam": ipam},
        {"type": "portmap", "capabilities": {"portMappings": true}},
    ]);
    let (file, network) = (
        cni.path().join("10.conflist"),
        json!({"cniVersion": "1.0.0", "name": "theirs", "plugins": plugins}),
    );
    std::fs::write(&file, network.to_string())?;
    let mut c = Cluster::on(Driver::Runc, &["--cni", &format!("--cni-conf-dir={}", cni.path().display())])?;
    c.apply(&sleeper("p", "", "ports: [{containerPort: 80, hostPort: 8080}]", "httpd -h /etc"))?;
    runs(&c, "p")?;
    let lease = cni.path().join("theirs").join(c.jsonpath(&["pod", "p"], "{.status.podIP}")?);
    ensure!(lease.exists(), "{}", lease.display());
    let lookup = "nslookup -type=a kubernetes.default.svc.cluster.local | grep -w 10.96.0.1";
    eventually("the cluster's DNS", || Ok(sh(&c, "p", lookup).ok()))?;
    let url = format!("http://{}:8080/passwd", c.netns().address());
    eventually("the host port", || {
        Ok(capture(c.command("curl").args(["-sfm5", "--noproxy", "*", &url]))?.success.then_some(()))
    })?;

    c.kill()?;
    c.restart()?;
    std::fs::remove_file(file)?;
    c.wait_for(&["node", "node-1"], READY, "False")?;
    c.kubectl(&["delete", "pod", "p", "--timeout=60s"])?;
    ensure!(!lease.exists(), "the address is released with the configuration that allocated it");
    Ok(())
}

pub(super) fn classes_choose_handlers_and_usage_is_told(c: &Cluster) -> Result<()> {
    for name in ["runc", "other"] {
        c.apply(&format!("---\n{{apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {{name: {name}}}, handler: {name}}}"))?;
        c.apply(&sleeper(
            name,
            &format!("runtimeClassName: {name}"),
            "resources: {limits: {cpu: 500m, memory: 64Mi}}",
            "echo hello",
        ))?;
    }
    runs(c, "runc")?;
    told(c, "no runtime for \"other\" is configured")?;
    let metrics = of_node(c, "metrics/cadvisor")?;
    let figure = |name: &str| {
        let line = metrics.lines().find(|line| {
            line.starts_with(name) && line.contains("pod=\"runc\"") && !line.contains("image=\"\"")
        })?;
        line.rsplit(' ').next()?.parse::<f64>().ok()
    };
    ensure!(
        figure("container_spec_memory_limit_bytes") == Some(67_108_864.0)
            && figure("container_oom_events_total") == Some(0.0)
            && figure("container_start_time_seconds").is_some()
            && figure("container_network_transmit_bytes_total").is_some(),
        "{metrics}"
    );
    ensure!(
        figure("container_cpu_usage_seconds_total") > Some(0.0)
            && figure("container_memory_usage_bytes") > Some(0.0),
        "{metrics}"
    );
    let summary: serde_json::Value = serde_json::from_str(&of_node(c, "stats/summary")?)?;
    let mut pods = summary["pods"].as_array().into_iter().flatten();
    let pod = pods.find(|pod| pod["podRef"]["name"] == "runc").with_context(|| summary.to_string())?;
    ensure!(
        pod["ephemeral-storage"]["inodesUsed"].as_u64() > Some(0)
            && pod["containers"][0]["startTime"].is_string()
            && pod["network"]["rxBytes"].is_u64()
            && summary["node"]["network"]["interfaces"][0].is_object()
            && summary["node"]["fs"]["capacityBytes"].as_u64() > Some(0),
        "{summary}"
    );
    files_are_where_the_kubelet_has_them(c)
}

/// This includes mounts that a container creates in an `emptyDir`.
fn files_are_where_the_kubelet_has_them(c: &Cluster) -> Result<()> {
    let container = "securityContext: {privileged: true}, volumeMounts: [{name: v, mountPath: /v, mountPropagation: Bidirectional}]";
    let script = "mkdir /v/m; mount -t tmpfs x /v/m; touch /v/m/f; echo mounted";
    c.apply(&sleeper("files", "volumes: [{name: v, emptyDir: {}}]", container, script))?;
    runs(c, "files")?;
    let uid = c.jsonpath(&["pod", "files"], "{.metadata.uid}")?;
    let id = c.jsonpath(&["pod", "files"], "{.status.containerStatuses[0].containerID}")?;
    let namespace = c.namespace();
    let link =
        format!("/var/log/containers/files_{namespace}_main-{}.log", id.rsplit('/').next().context("ID")?);
    eventually("the log", || {
        Ok(std::fs::read_to_string(&link)?.contains(" stdout F mounted\n").then_some(()))
    })?;
    let log = std::fs::read_link(&link)?;
    ensure!(log.as_os_str() == &*format!("/var/log/pods/{namespace}_files_{uid}/main/0.log"), "{log:?}");
    let pod = c.dir().join("data/node/kubelet/pods").join(uid);
    ensure!(pod.join("volumes/kubernetes.io~empty-dir/v/m/f").exists());
    c.kubectl(&["delete", "pod", "files", "--timeout=60s"])?;
    eventually("their removal", || Ok((!pod.exists() && !log.exists()).then_some(())))
}

#[test]
fn root_in_a_user_namespace_is_nobody_on_the_node() -> Result<()> {
    let mut c = Cluster::start()?;
    let spec = format!(
        "hostUsers: false\nvolumes: [{{name: v, hostPath: {{path: {}/kept, type: DirectoryOrCreate}}}}]",
        c.dir().display()
    );
    let mount = "volumeMounts: [{name: v, mountPath: /v}]";
    c.apply(&sleeper("a", &spec, mount, "true"))?;
    if c.jsonpath(&["node", "node-1"], "{.status.runtimeHandlers[0].features.userNamespaces}")? == "false" {
        return c.wait_for(&["pod", "a"], "{.status.reason}", "PodFeatureUnsupported");
    }
    runs(&c, "a")?;
    let script = "touch /v/f /etc/f; cat /proc/self/uid_map; stat -Lc %u /bin/sh /v/f /etc/f /var/run/secrets/*/*/token";
    assert_eq!(sh(&c, "a", script)?, "0 1879048192 65536 0 0 0 0");
    assert_eq!(c.dir().join("kept/f").metadata()?.uid(), 0);
    c.kill()?;
    c.restart()?;
    c.apply(&sleeper("b", &format!("{spec}\nshareProcessNamespace: true"), mount, "true"))?;
    runs(&c, "b")?;
    assert_eq!(sh(&c, "b", script)?, "0 1879113728 65536 0 0 0 0");
    c.kubectl(&["delete", "pod", "a", "b"])?;
    ensure!(c.dir().join("kept/f").exists());
    Ok(())
}

pub(super) fn a_container_restarts_by_its_own_rules_and_is_resized_and_debugged(c: &Cluster) -> Result<()> {
    let rules = "restartPolicy: Never, restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [42]}}]";
    let pod = sleeper("once", "", rules, "mkdir /dev/shm/ran && exit 42; exit 1");
    ensure!(c.try_apply(&pod.replace("In,", "Is,"))?.stderr.contains("exitCodes.operator"));
    c.apply(&pod)?;
    c.apply(&sleeper("p", "", "resources: {limits: {memory: 64Mi}}", "true"))?;
    c.wait_for(&["pod", "once"], "{.status.phase} {.status.containerStatuses[0].restartCount}", "Failed 1")?;
    runs(c, "p")?;
    let patch = |subresource: &str, spec: serde_json::Value| {
        let (pki, mut curl) = (c.dir().join("data/pki"), c.command("curl"));
        curl.args(["-sSfk", "-XPATCH", "-HContent-Type: application/strategic-merge-patch+json", "--cert"])
            .arg(pki.join("admin.crt"))
            .arg("--key")
            .arg(pki.join("admin.key"));
        let url = format!("{}/api/v1/namespaces/{}/pods/p/{subresource}", c.server_url(), c.namespace());
        let out = capture(curl.arg("-d").arg(json!({"spec": spec}).to_string()).arg(url))?;
        ensure!(out.success, "{out:?}");
        Ok(())
    };
    patch("resize", json!({"containers": [{"name": "main", "resources": {"limits": {"memory": "128Mi"}}}]}))?;
    let limit = "cd /sys/fs/cgroup; cat memory.max || cat memory/memory.limit_in_bytes";
    eventually("the new limit", || Ok((sh(c, "p", limit)? == "134217728").then_some(())))?;
    let debug = json!({"name": "d", "image": "busybox", "imagePullPolicy": "Never", "command": ["ps"], "targetContainerName": "main"});
    patch("ephemeralcontainers", json!({"ephemeralContainers": [debug]}))?;
    super::logs_of(c, &["p", "-c", "d"], "sleep 3600").map(drop)
}
