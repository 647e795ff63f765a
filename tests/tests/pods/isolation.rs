//! Pod isolation: rejected settings, file ownership, memory limits of volumes, and cleanup.

use crate::pods::pod;
use anyhow::{Result, ensure};
use orlop_tests::{Cluster, eventually};
use std::path::{Path, PathBuf};

const IMAGE: &str = "image: busybox, imagePullPolicy: Never";

/// Runs a script to completion, and returns its output. `spec` and `container` add fields to the pod and its container.
fn output(c: &Cluster, name: &str, spec: &str, container: &str, script: &str) -> Result<String> {
    let container = format!("- {{name: c, {IMAGE}, command: [sh, -c, '{script}'], {container}}}");
    c.apply(&pod(name, &format!("restartPolicy: Never\n{spec}\ncontainers:\n{container}")))?;
    c.wait_for(&["pod", name], "{.status.phase}", "Succeeded")?;
    c.kubectl(&["logs", name])
}

fn says(what: &str, got: &str, wanted: &str) -> Result<()> {
    ensure!(got.split_whitespace().eq(wanted.split_whitespace()), "{what}: `{got}`, not `{wanted}`");
    Ok(())
}

/// The directories of a pod's cgroup, in all hierarchies.
fn cgroups_of(uid: &str) -> Vec<PathBuf> {
    let root = Path::new("/sys/fs/cgroup");
    let hierarchies = std::fs::read_dir(root).into_iter().flatten().flatten().map(|e| e.path());
    let classes = ["kubepods", "kubepods/burstable", "kubepods/besteffort"];
    hierarchies
        .chain([root.to_owned()])
        .flat_map(|h| classes.map(|class| h.join(class).join(format!("pod{uid}"))))
        .filter(|p| p.exists())
        .collect()
}

pub(super) const FLAGS: [&str; 2] =
    ["--allowed-unsafe-sysctls=net.core.*,kernel.msgmax", "--pod-max-pids=300"];

pub(super) fn pods_are_kept_apart(c: &Cluster) -> Result<()> {
    what_cannot_be_given_is_refused(c)?;
    kernel_settings(c)?;
    files_have_owners(c)?;
    memory_is_bounded(c)?;
    processes_are_bounded(c, 300)?;
    what_runs_is_changed(c)
}

pub(super) fn processes_are_bounded_by_default(c: &Cluster) -> Result<()> {
    let of_host = |name: &str| -> Result<u64> {
        Ok(std::fs::read_to_string(format!("/proc/sys/kernel/{name}"))?.trim().parse()?)
    };
    processes_are_bounded(c, of_host("pid_max")?.min(of_host("threads-max")?) / 2)
}

fn processes_are_bounded(c: &Cluster, expected: u64) -> Result<()> {
    says("oom_score_adj", &output(c, "pids", "", "", "cat /proc/self/oom_score_adj")?, "1000")?;
    let cgroups = cgroups_of(&c.jsonpath(&["pod", "pids"], "{.metadata.uid}")?);
    let limit = cgroups.iter().find_map(|cgroup| std::fs::read_to_string(cgroup.join("pids.max")).ok());
    says("pids.max", &limit.unwrap_or_default(), &expected.to_string())
}

fn what_cannot_be_given_is_refused(c: &Cluster) -> Result<()> {
    let containers = format!("containers: [{{name: c, {IMAGE}, command: [sleep, \"1000\"]}}]");
    // Use the current value, so that a failure of this test cannot change the host.
    let value = std::fs::read_to_string("/proc/sys/vm/swappiness")?;
    let sysctl =
        |name: &str| format!("securityContext: {{sysctls: [{{name: {name}, value: \"{}\"}}]}}", value.trim());
    let refused = [
        (
            "machine",
            sysctl("vm.swappiness"),
            "SysctlForbidden",
            "forbidden sysctl: \"vm.swappiness\" not allowlisted",
        ),
        ("slashes", sysctl("vm/swappiness"), "SysctlForbidden", "\"vm.swappiness\" not allowlisted"),
        (
            "armor",
            "securityContext: {appArmorProfile: {type: RuntimeDefault}}".to_owned(),
            "AppArmor",
            "Cannot enforce AppArmor",
        ),
    ];
    for (name, spec, reason, message) in &refused {
        c.apply(&pod(name, &format!("{spec}\n{containers}")))?;
        c.wait_for(&["pod", name], "{.status.phase} {.status.reason}", &format!("Failed {reason}"))?;
        let said = c.jsonpath(&["pod", name], "{.status.message}")?;
        ensure!(said.contains(message), "{name}: {said}");
        eventually("the event", || {
            let events =
                c.kubectl(&["get", "events", &format!("--field-selector=involvedObject.name={name}")])?;
            Ok(events.contains(reason).then_some(()))
        })?;
    }
    let manifest = pod("own", &format!("{}\n{containers}", sysctl("vm.swappiness")));
    std::fs::write(c.dir().join("manifests/own.yaml"), manifest)?;
    c.wait_for(
        &["-n", "default", "pod", "own-node-1"],
        "{.status.phase} {.status.reason}",
        "Failed SysctlForbidden",
    )?;
    std::fs::remove_file(c.dir().join("manifests/own.yaml"))?;
    c.kubectl(&["delete", "pod", "--all", "--timeout=60s"])?;
    Ok(())
}

fn kernel_settings(c: &Cluster) -> Result<()> {
    let settings = "securityContext: {sysctls: [{name: net/ipv4/ip_local_port_range, value: \"2000 3000\"}, \
                    {name: net.core.somaxconn, value: \"77\"}, {name: kernel.msgmax, value: \"5000\"}]}";
    let script = "cd /proc/sys; cat net/ipv4/ip_local_port_range net/core/somaxconn kernel/msgmax";
    says("settings", &output(c, "settings", settings, "", script)?, "2000 3000 77 5000")
}

fn files_have_owners(c: &Cluster) -> Result<()> {
    c.kubectl(&["create", "secret", "generic", "s", "--from-literal=key=v"])?;
    c.kubectl(&["create", "configmap", "m", "--from-literal=key=v"])?;
    let volumes = "volumes:
- {name: s, secret: {secretName: s, defaultMode: 256}}
- {name: m, configMap: {name: m}}
- {name: t, projected: {sources: [{serviceAccountToken: {path: token}}]}}
- {name: d, emptyDir: {}}";
    let mounts = "volumeMounts: [{name: s, mountPath: /s}, {name: m, mountPath: /m}, {name: t, mountPath: /t}, \
                  {name: d, mountPath: /d}, {name: d, mountPath: /sub, subPath: a/b}, {name: d, mountPath: /s/inner}]";
    let script = "stat -L -c %a:%u:%g /s/key /m/key /t/token /d /sub /d/a; touch /d/f && stat -c %g /d/f; \
                  for v in s m t; do touch /$v/new 2>/dev/null && echo $v is writable; done; \
                  grep -c \" /[st] tmpfs ro\" /proc/mounts; touch /s/inner/g && echo inner";
    let both = format!("securityContext: {{runAsUser: 1000, fsGroup: 2000}}\n{volumes}");
    says(
        "with a group",
        &output(c, "group", &both, mounts, script)?,
        "440:0:2000 644:0:2000 640:1000:2000 2777:0:2000 2777:0:2000 2777:0:2000 2000 2 inner",
    )?;
    let user = format!("securityContext: {{runAsUser: 1000}}\n{volumes}");
    says(
        "with a user",
        &output(c, "user", &user, mounts, script)?,
        "400:0:0 644:0:0 600:1000:0 777:0:0 777:0:0 777:0:0 0 2 inner",
    )
}

fn memory_is_bounded(c: &Cluster) -> Result<()> {
    let volume = |limit: &str| format!("volumes: [{{name: v, emptyDir: {{medium: Memory{limit}}}}}]");
    let at = |path: &str, limits: &str| format!("volumeMounts: [{{name: v, mountPath: {path}}}]{limits}");
    let size = "df -k /cache /dev/shm | awk \"NR>1{print \\$2}\"; \
                dd if=/dev/zero of=/cache/x bs=1M count=20 2>&1 | grep -o \"No space left\"";
    let limits = ", resources: {limits: {memory: 64Mi}}";
    let got = output(c, "own-limit", &volume(", sizeLimit: 16Mi"), &at("/cache", limits), size)?;
    says("its own limit", &got, "16384 65536 No space left")?;
    let size = |path: &str| format!("df -k {path} | awk \"NR>1{{print \\$2}}\"");
    let got = output(c, "pod-limit", &volume(""), &at("/cache", limits), &size("/cache"))?;
    says("the pod's limit", &got, "65536")?;
    let got = output(c, "shm", &volume(", sizeLimit: 128Mi"), &at("/dev/shm", ""), &size("/dev/shm"))?;
    says("/dev/shm", &got, "131072")?;
    let whole = format!("resources: {{limits: {{memory: 48Mi}}}}\n{}", volume(""));
    says("a pod as a whole", &output(c, "whole", &whole, &at("/cache", ""), &size("/cache"))?, "49152")
}

/// Resizes a running pod, and adds an ephemeral container.
fn what_runs_is_changed(c: &Cluster) -> Result<()> {
    let limits = "resources: {limits: {memory: 64Mi}}";
    let container = format!("- {{name: c, {IMAGE}, command: [sleep, \"1000\"], {limits}}}");
    c.apply(&pod("changed", &format!("terminationGracePeriodSeconds: 0\ncontainers:\n{container}")))?;
    c.wait_for(&["pod", "changed"], "{.status.phase}", "Running")?;
    let uid = c.jsonpath(&["pod", "changed"], "{.metadata.uid}")?;
    let more = r#"{"spec": {"containers": [{"name": "c", "resources": {"limits": {"memory": "96Mi"}}}]}}"#;
    c.kubectl(&["patch", "pod", "changed", "--subresource=resize", "-p", more])?;
    eventually("the kernel to have the new limit", || {
        let files = cgroups_of(&uid).into_iter().flat_map(|g| {
            ["memory.limit_in_bytes", "memory.max"].map(|file| std::fs::read_to_string(g.join(file)))
        });
        Ok(files.flatten().any(|limit| limit.trim() == (96 << 20).to_string()).then_some(()))
    })?;
    let debug = ["debug", "changed", "--image=busybox", "--image-pull-policy=Never", "--target=c", "-c", "d"];
    c.kubectl(&[&debug[..], &["--", "ps"]].concat())?;
    let ended = "{.status.ephemeralContainerStatuses[0].state.terminated.reason}";
    c.wait_for(&["pod", "changed"], ended, "Completed")?;
    let seen = c.kubectl(&["logs", "changed", "-c", "d"])?;
    ensure!(seen.contains("sleep 1000"), "it sees {seen}");
    c.kubectl(&["delete", "pod", "changed"]).map(drop)
}

/// Ends the cluster with `orlop reset`.
pub(super) fn nothing_stays(c: &mut Cluster) -> Result<()> {
    let run = |name: &str, command: &str| -> Result<String> {
        c.apply(&pod(name, &format!("containers: [{{name: c, {IMAGE}, command: [{command}]}}]")))?;
        let uid = c.jsonpath(&["pod", name], "{.metadata.uid}")?;
        eventually("its cgroup", || Ok((!cgroups_of(&uid).is_empty()).then_some(())))?;
        Ok(uid)
    };
    let (good, bad) = (run("good", "sleep, \"1000\"")?, run("bad", "/no/such/program")?);
    c.wait_for(&["pod", "good"], "{.status.phase}", "Running")?;
    c.kubectl(&["delete", "pod", "good", "bad", "--timeout=60s"])?;
    eventually("the cgroups to go", || {
        Ok([&good, &bad].iter().all(|u| cgroups_of(u).is_empty()).then_some(()))
    })?;
    let left = run("left", "sleep, \"1000\"")?;
    if c.containerd.is_some() {
        // Wait for the pod, or the reset could miss a start that is still in progress.
        super::runs(c, "left")?;
    }
    c.kill()?;
    c.orlop(&["reset", "--kill"])?;
    ensure!(cgroups_of(&left).is_empty(), "{:?}", cgroups_of(&left));
    let mounts = std::fs::read_to_string("/proc/self/mounts")?;
    ensure!(!mounts.contains(&format!("{}/data", c.dir().display())), "{mounts}");
    Ok(())
}
