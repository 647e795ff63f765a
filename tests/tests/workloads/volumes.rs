//! Data that outlives its pod.

use anyhow::{Result, ensure};
use orlop_tests::{Cluster, Driver, capture, eventually, on_both_drivers, repository};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

on_both_drivers!(a_statefulset_keeps_its_data_until_its_claim_is_deleted);

fn a_statefulset_keeps_its_data_until_its_claim_is_deleted(driver: Driver) -> Result<()> {
    let mut c = Cluster::on(driver, &[])?;
    c.apply(&fs::read_to_string(repository().join("docs/examples/notes.yaml"))?)?;
    let claim = ["pvc", "data-notes-0"];
    c.wait_for(&["pod", "notes-0"], "{.status.phase}", "Running")?;
    let directory = PathBuf::from(c.jsonpath(&["pv"], "{.items[0].spec.local.path}")?);
    let started = |times: usize| {
        let lines = || fs::read_to_string(directory.join("starts")).unwrap_or_default().lines().count();
        eventually("one more start", || Ok((lines() == times).then_some(())))
    };
    started(1)?;
    let labels = r#"{"orlop.dev/create-on":"","orlop.dev/limit-on":"node-1"}"#;
    c.wait_for(&["pv"], "{.items[0].metadata.labels}", labels)?;
    c.kill()?;
    c.restart()?;
    c.kubectl(&["delete", "pod", "notes-0"])?;
    started(2)?;

    c.kubectl(&[
        "patch",
        "pvc",
        "data-notes-0",
        "-p",
        r#"{"spec":{"resources":{"requests":{"storage":"2Gi"}}}}"#,
    ])?;
    c.wait_for(&claim, "{.status.capacity.storage}", "2Gi")?;
    // Both wait for the pod.
    c.kubectl(&["delete", "pv,pvc", "--all", "--wait=false"])?;
    ensure!(c.kubectl(&["exec", "notes-0", "--", "stat", "-c", "%g", "/data/starts"])? == "2000\n");
    c.kubectl(&["delete", "statefulset", "notes"])?;
    c.wait_for(&["pv"], "{.items}", "[]")?;
    ensure!(!directory.exists(), "{} stayed", directory.display());
    Ok(())
}

/// A loop device, until it is dropped.
struct Disk(String);

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("losetup").args(["-d", &self.0]).status();
    }
}

/// This must be the only case in its cluster that has PersistentVolumes.
pub(crate) fn pods_get_directories_and_disks_of_their_node_or_are_told_why_not(c: &Cluster) -> Result<()> {
    let directory = c.dir().join("disk");
    fs::create_dir(&directory)?;
    fs::write(directory.join("image"), "raw ".repeat(1024))?;
    let attached = capture(Command::new("losetup").args(["--find", "--show"]).arg(directory.join("image")))?;
    ensure!(attached.success, "{}", attached.stderr);
    let disk = Disk(attached.stdout.trim().to_owned());
    let size = "resources: {requests: {storage: 1Mi}}";
    let pair = |name: &str, mode: &str, source: &str| {
        let both = format!("accessModes: [ReadWriteOnce], storageClassName: {name}, volumeMode: {mode}");
        format!(
            "---
{{apiVersion: v1, kind: PersistentVolume, metadata: {{name: {name}}}, spec: {{{both}, capacity: {{storage: 1Mi}}, {source},
  nodeAffinity: {{required: {{nodeSelectorTerms: [{{matchExpressions: [{{key: kubernetes.io/os, operator: Exists}}]}}]}}}}}}}}
---
{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {name}}}, spec: {{{both}, {size}}}}}
"
        )
    };
    let pod = |name: &str, container: &str, volumes: &str| {
        format!(
            "---
{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{restartPolicy: Never, volumes: [{volumes}],
  containers: [{{name: c, image: busybox, imagePullPolicy: Never, {container}}}]}}}}
"
        )
    };
    let own = |mode| {
        format!(
            "{{name: own, ephemeral: {{volumeClaimTemplate: {{spec: {{accessModes: [{mode}], {size}}}}}}}}}"
        )
    };
    let claim =
        |name| format!("{{name: {name}, persistentVolumeClaim: {{claimName: {name}, readOnly: true}}}}");
    let reads = "command: [sh, -c, 'cmp /dev/raw /host/image && touch /own/x && ! touch /host/x && ! echo > /dev/raw'],
  volumeDevices: [{name: raw, devicePath: /dev/raw}],
  volumeMounts: [{name: host, mountPath: /host}, {name: own, mountPath: /own}]";
    let all = [
        pair("raw", "Block", &format!("local: {{path: {}}}", disk.0)),
        pair("host", "Filesystem", &format!("hostPath: {{path: {}}}", directory.display())),
        pair("gone", "Filesystem", "local: {path: /no/such/disk}"),
        pod("reads", reads, &[claim("raw"), claim("host"), own("ReadWriteOnce")].join(", ")),
        pod("gone", "volumeMounts: [{name: gone, mountPath: /d}]", &claim("gone")),
        pod("shares", "volumeMounts: [{name: own, mountPath: /d}]", &own("ReadWriteMany")),
    ];

    // A pod that has waited for its PVC is told the next reason.
    let is_told = |words: &str| {
        let message = || c.jsonpath(&["pod", "large"], "{.status.conditions[0].message}");
        eventually(words, || Ok(message()?.contains(words).then_some(())))
    };
    c.apply(&pod("large", "resources: {requests: {cpu: 9999}}", &claim("host")))?;
    is_told("not found")?;
    c.apply(&all.concat())?;
    is_told("Insufficient cpu")?;
    c.kubectl(&["delete", "pod", "large"])?;

    c.wait_for(&["pod", "reads"], "{.status.phase}", "Succeeded")?;
    eventually("the reasons", || {
        let told = c.kubectl(&["get", "events"])?;
        Ok((told.contains("\"/no/such/disk\" cannot be used") && told.contains("request ReadWriteOnce"))
            .then_some(()))
    })?;
    c.kubectl(&["delete", "pods", "--all", "--timeout=60s"])?;
    c.wait_for(&["pv"], "{.items[*].metadata.name}", "gone host raw")?;
    ensure!(directory.join("image").exists(), "the data of a volume went with its pod");
    Ok(())
}
