//! What one tenant's volumes and containers can do to a master's disk, and to its backups.

use super::disk::Disk;
use crate::doctor::sh;
use anyhow::{Result, ensure};
use orlop_tests::{Machines, binary, capture, eventually};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;

/// A pod in the namespace `name`, with a PVC of 10 MiB at `/data`. All three have that name.
fn tenant(name: &str, script: &str, lifecycle: &Value) -> String {
    let container = json!({
        "name": "c", "image": "busybox", "imagePullPolicy": "Never", "lifecycle": lifecycle,
        "command": ["sh", "-c", format!("{script}; touch /data/ready; exec sleep 3600")],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    });
    let pod = json!({
        "terminationGracePeriodSeconds": 1, "automountServiceAccountToken": false, "containers": [container],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}],
    });
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Mi"}}});

    let metadata = json!({"name": name, "namespace": name, "annotations": {"orlop.dev/backup-freeze": "5m"}});
    let items = json!([
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}},
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": claim},
        {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod},
    ]);
    json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string()
}

fn start_tenants(m: &Machines, manifests: &[String]) -> Result<()> {
    for manifest in manifests {
        // The namespace's ServiceAccount may not exist yet.
        eventually("the pod to be admitted", || Ok(m.apply(0, manifest).ok()))?;
    }
    eventually("the volumes to be written", || {
        Ok((sh(m, 0, "find volumes -ignore_readdir_race -name ready")?.lines().count() == manifests.len())
            .then_some(()))
    })
}

#[test]
fn a_tenant_that_fills_the_disk_stops_nobody_else() -> Result<()> {
    let mut m = Machines::new(1, 0)?;
    let disk = Disk::mount(&m.data(0), 700)?;
    m.bootstrap()?;
    start_tenants(
        &m,
        &[tenant("db", "echo kept >/data/rows", &Value::Null), tenant("big", ":", &Value::Null)],
    )?;

    let run =
        "run job -n db --image=busybox --image-pull-policy=Never --restart=Never -- fallocate -l 200M /file";
    m.kubectl(0, &run.split(' ').collect::<Vec<_>>())?;
    m.wait_for(0, &["-n", "db", "pod", "job"], "{.status.phase}", "Succeeded")?;
    let roots = || sh(&m, 0, r#"grep "^overlay $PWD/" /proc/mounts | sort -u | wc -l"#);
    eventually("the job's root to be unmounted", || Ok((roots()?.trim() == "2").then_some(())))?;

    // The job's files are reclaimed, and no pod is evicted.
    disk.fill()?;
    eventually("the job's space", || Ok((disk.free_mib()? > 150).then_some(())))?;
    eventually("the job's log", || Ok(m.kubectl(0, &["logs", "-n", "db", "job"]).ok()))?;

    m.kill(0)?;
    disk.fill()?;
    m.restart(&[0])?;
    eventually("a write", || Ok(m.kubectl(0, &["create", "configmap", "while-full"]).ok()))?;

    disk.free()?;
    eventually("the reserve", || {
        Ok((fs::metadata(m.data(0).join("store/reserve"))?.len() >= 192 << 20).then_some(()))
    })?;

    // It also takes whatever the store releases.
    let writer = format!(
        "fallocate -l {}M /data/first; (while :; do head -c 2000000 /dev/zero >>/data/more; sleep 0.2; done) >/dev/null 2>&1 &",
        disk.free_mib()? - 70
    );
    m.kubectl(0, &["exec", "-n", "big", "big", "--", "sh", "-c", &writer])?;
    m.wait_for(0, &["-n", "big", "pod", "big"], "{.status.reason}", "Evicted")?;

    m.kill(0)?;
    m.restart(&[0])?;
    m.kubectl(0, &["delete", "-n", "big", "pod/big", "pvc/big"])?;
    eventually("the volume's space", || Ok((disk.free_mib()? > 150).then_some(())))?;

    // It has run all the time.
    m.wait_for(0, &["-n", "db", "pod", "db"], "{.status.phase} {..restartCount}", "Running 0")?;
    ensure!(m.kubectl(0, &["exec", "-n", "db", "db", "--", "cat", "/data/rows"])? == "kept\n");
    Ok(())
}

#[test]
fn each_volume_of_a_backup_succeeds_or_fails_alone() -> Result<()> {
    let m = Machines::start(1, 0)?;
    let location = m.dir().join("backups");
    let _disk = Disk::mount(&location, 40)?;

    let endless_hook = json!({"postStart": {"exec": {"command": ["sleep", "3600"]}}});
    let tenants = [
        tenant("hook", "echo a >/data/rows", &endless_hook),
        tenant("large", "head -c 50000000 /dev/urandom >/data/rows", &Value::Null),
        tenant("small", "echo b >/data/rows", &Value::Null),
    ];
    start_tenants(&m, &tenants)?;

    let location = location.to_string_lossy();
    let out = m.orlop(0, &["backup", "create", &location, "--unencrypted"])?;
    let line =
        |name: &str| out.stdout.lines().find(|line| line.starts_with(&format!("volume {name}/{name}: ")));
    ensure!(!out.success && line("large").is_some_and(|line| line.contains("No space left")), "{out:?}");
    ensure!(
        ["hook", "small"].iter().all(|name| line(name).is_some_and(|it| it.ends_with(" bytes"))),
        "{out:?}"
    );

    let verified = capture(Command::new(binary()?).args(["backup", "verify", &location]))?.stdout;
    ensure!(verified.contains("is incomplete") && verified.contains("volume small/small: "), "{verified}");
    Ok(())
}

#[test]
fn volumes_follow_a_copied_data_directory() -> Result<()> {
    let mut m = Machines::start(1, 0)?;
    start_tenants(&m, &[tenant("db", "echo started >>/data/rows", &Value::Null)])?;
    m.kill(0)?;

    // The containers still run.
    sh(&m, 0, "mkdir ../larger; cp identity.json ../larger")?;
    let mut early = Command::new(binary()?);
    let early =
        capture(early.args(["server", "--dry-run", "--data-dir"]).arg(m.data(0).with_file_name("larger")))?;
    ensure!(!early.success && early.stderr.contains("may still be writing there"), "{early:?}");

    sh(&m, 0, "cd ..; mv data old; cp -ax old data")?;
    let replaced = m.orlop(0, &["server", "--dry-run"])?;
    ensure!(!replaced.success && replaced.stderr.contains("was replaced by a copy"), "{replaced:?}");
    sh(&m, 0, "cd ..; rm -r data; mv old data")?;

    eventually("the reset", || Ok(m.orlop(0, &["reset", "--keep-images"])?.success.then_some(())))?;

    // The harness always passes the same path, and the node resolves the link.
    sh(&m, 0, "cd ..; rm -r larger; cp -a data larger; mv data old; ln -s larger data")?;
    m.restart(&[0])?;

    let rows = |directory: &str| sh(&m, 0, &format!("cat ../{directory}/volumes/*/rows"));
    eventually("the pod to write to the copy", || {
        Ok((rows("larger")? == "started\nstarted\n").then_some(()))
    })?;
    ensure!(rows("old")? == "started\n");
    Ok(())
}
