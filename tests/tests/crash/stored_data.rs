//! Data directories from earlier releases open without loss. `tests/fixtures/data/README.md` describes their contents.

mod extensions;
mod interpreted;
mod migrations;
mod retired;

use anyhow::{Context, Result, ensure};
use orlop_tests::author::Project;
use orlop_tests::{Cluster, Machines, Options, binary, eventually, plugin_cache, succeed, within};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const READER: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: kept}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: reader, namespace: kept}
spec:
  restartPolicy: Never
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
    - name: c
      image: busybox
      imagePullPolicy: Never
      command: [sh, -c, 'cat /data/table; stat -c %u:%g /data/table; true']
      volumeMounts: [{name: data, mountPath: /data}]
";

fn open(archive: &'static str, args: &[&str]) -> Result<Cluster> {
    // The directory also contains the images, so nothing is imported.
    let args = args.iter().map(|arg| (*arg).to_owned()).collect();
    Cluster::start_with(Options { data: Some(archive), without_image: true, args, ..Options::default() })
}

fn objects_and_pods_are_intact(c: &Cluster) -> Result<()> {
    for (object, path, value) in [
        ("configmap/settings", "{.data.colour}", "blue"),
        ("secret/password", "{.data.word}", "aHVzaA=="),
        ("boat/one", "{.spec.length}", "3"),
    ] {
        ensure!(c.jsonpath(&["-n", "kept", object], path)? == value, "{object} {path}");
    }

    // To the containers this looks like a reboot: each restarts in its existing pod.
    c.wait_for(&["-n", "kept", "pod/keeper"], "{.status.containerStatuses[0].restartCount}", "1")?;
    c.kubectl(&["-n", "kept", "wait", "--for=condition=Ready", "pod/keeper", "--timeout=60s"])?;
    let seen = "cat /secret/word /settings/colour /scratch/note";
    let seen = c.kubectl(&["-n", "kept", "exec", "keeper", "--", "sh", "-c", seen])?;
    ensure!(seen == "hushbluehello\n", "{seen}");

    c.kubectl(&["rollout", "status", "deployment/web", "--timeout=60s"])?;
    let images = c.orlop(&["image", "list"])?;
    ensure!(images.contains("docker.io/library/busybox:latest"), "{images}");
    Ok(())
}

fn pods_can_be_deleted(c: &Cluster) -> Result<()> {
    c.kubectl(&["delete", "namespace", "kept", "--timeout=60s"])?;
    c.kubectl(&["delete", "deployment", "web", "--cascade=foreground", "--timeout=60s"]).map(drop)
}

/// These releases keep the logs of containers in the data directory.
fn release_0_1_opens(archive: &'static str) -> Result<()> {
    let c = open(archive, &[])?;
    objects_and_pods_are_intact(&c)?;

    let old = c.kubectl(&["-n", "kept", "logs", "keeper", "--previous"])?;
    ensure!(old == "began\n", "{old}");
    pods_can_be_deleted(&c)
}

#[test]
fn the_data_directory_of_4e9cf5e_opens_without_loss() -> Result<()> {
    release_0_1_opens("4e9cf5e.tar.gz")
}

#[test]
fn the_data_directory_of_665585d_opens_without_loss() -> Result<()> {
    release_0_1_opens("665585d.tar.gz")
}

#[test]
fn the_data_directory_of_d28ebe55_opens_without_loss() -> Result<()> {
    // A scheduler would delete the history once the fixture is 90 days old.
    let mut c = open("d28ebe55.tar.gz", &["--disable=scheduler"])?;
    objects_and_pods_are_intact(&c)?;
    history_is_intact(&c)?;

    c.stop()?;
    c.args.retain(|arg| arg != "--disable=scheduler");
    c.restart()?;
    volume_backup_is_restored(&c)?;
    queue_is_intact(&c)?;
    pods_can_be_deleted(&c)
}

#[test]
fn the_data_directory_of_c972697d_opens_without_loss() -> Result<()> {
    let c = open("c972697d.tar.gz", &[])?;
    objects_and_pods_are_intact(&c)?;
    let rebuilt = retired::rebuild_controller()?;
    retired::controller_keeps_its_children(&c, &rebuilt)?;
    finished_jobs_are_intact(&c)?;

    let report =
        orlop(&c, &format!("simulate cluster.history --plugin-cache {}", plugin_cache()?.display()))?;
    ensure!(report.contains("cluster.history: 6 jobs on 1 node"), "{report}");

    development_cluster_opens(&c.dir().join("dev"), &rebuilt)?;
    pods_can_be_deleted(&c)
}

#[test]
fn the_data_directory_of_784e278a_opens_without_loss() -> Result<()> {
    let c = open("784e278a.tar.gz", &[])?;
    objects_and_pods_are_intact(&c)?;
    volume_has_its_data(&c)?;
    array_job_finishes(&c)?;

    extensions::rule_decides(&c)?;
    extensions::rollout_continues(&c)?;
    extensions::pin_holds(&c)?;
    extensions::children_stay_and_finalizer_runs(&c)?;
    pods_can_be_deleted(&c)
}

#[test]
fn the_data_directory_of_b2a961a0_opens_without_loss() -> Result<()> {
    let mut c = open("b2a961a0.tar.gz", &[])?;

    // No status can be written until a development build has compiled that release's interpreters.
    within(Duration::from_mins(5), "the admission plugins", || {
        Ok(c.try_kubectl(&["create", "configmap", "probe", "--dry-run=server"])?.success.then_some(()))
    })?;

    unpacked_volume_is_known_as_a_copy(&c)?;
    objects_and_pods_are_intact(&c)?;
    volume_has_its_data(&c)?;

    interpreted::policies_deny(&c)?;
    interpreted::rule_decides(&c)?;
    interpreted::controller_updates_its_child(&c)?;
    pods_can_be_deleted(&c)?;
    migrations::keep_workloads_running(&mut c)
}

#[test]
fn the_worker_of_b2a961a0_starts_without_a_master() -> Result<()> {
    let mut m = Machines::new(0, 1)?;
    m.unpack_worker(0, "b2a961a0.tar.gz")?;
    m.restart(&[0])?;

    // The pod comes from the checkpoint. Its container waits for a token, which a reboot loses.
    let restored = eventually("the pod and the rules of its Service", || {
        let rules = succeed(&mut m.lan().command(0, "iptables-save"))?;
        let has_service = rules.contains("-d 10.96.7.7/32") && rules.contains("10.244.2.2:80");
        Ok((has_service && m.log_tail(0).contains("the checkpointed pods pods=1")).then_some(()))
    });
    restored.with_context(|| m.log_tail(0))
}

/// The record in `volumes-in-use` has the inode of the directory that was archived.
fn unpacked_volume_is_known_as_a_copy(c: &Cluster) -> Result<()> {
    eventually("the volume to be blocked", || {
        let waiting = c.jsonpath(&["-n", "kept", "pod/keeper"], "{..state.waiting.message}")?;
        Ok(waiting.contains("their copy is /srv/fixture/data/volumes/").then_some(()))
    })
    .with_context(|| {
        format!("{:?}\n{}", c.jsonpath(&["-n", "kept", "pod/keeper"], "{.status}"), c.log_tail())
    })?;

    let name = c.jsonpath(&["-n", "kept", "pvc/data"], "{.spec.volumeName}")?;
    c.orlop(&["volume", "accept", &c.dir().join("data/volumes").join(name).to_string_lossy()]).map(drop)
}

fn volume_has_its_data(c: &Cluster) -> Result<()> {
    let seen = c.kubectl(&["-n", "kept", "exec", "keeper", "--", "cat", "/data/table"])?;
    ensure!(seen == "rows\n", "{seen}");

    // The PersistentVolume has the original path, so a new pod finds it only through `identity.json`.
    let log = read_volume(c)?;
    ensure!(log == "rows\n7:8\n", "{log}");
    Ok(())
}

/// Task 1 had succeeded, 2 had failed, 3 was running and 4 was waiting.
fn array_job_finishes(c: &Cluster) -> Result<()> {
    let job = "job/sweep-946716578";
    c.wait_for(&["-n", "kept", job], "{.status.completedIndexes} {.status.failedIndexes}", "0,2,3 1")?;

    let queued = ["-n", "kept", "queuedjob/job-sweep-946716578-ab03b"];
    c.wait_for(&queued, "{.status.phase} {.status.outcome} {.status.exitCode}", "Finished Failed 3")?;

    let explanation = orlop(c, &format!("queue explain -n kept {job}"))?;
    ensure!(explanation.contains("Succeeded tasks: 1,3,4\nFailed tasks: 2\n"), "{explanation}");

    let failed = ["-n", "kept", "pods", "--selector=batch.kubernetes.io/job-completion-index=1"];
    ensure!(c.jsonpath(&failed, "{.items[*].status.containerStatuses[0].state.terminated.exitCode}")? == "3");

    for (index, result) in [(2, "square 9\n"), (3, "square 16\n")] {
        let task = format!("--selector=batch.kubernetes.io/job-completion-index={index}");
        let succeeded = ["-n", "kept", "pods", &task, "--field-selector=status.phase=Succeeded"];
        let log =
            c.kubectl(&["-n", "kept", "logs", &c.jsonpath(&succeeded, "{.items[0].metadata.name}")?])?;
        ensure!(log.ends_with(result), "{log}");
    }
    Ok(())
}

fn finished_jobs_are_intact(c: &Cluster) -> Result<()> {
    for (job, outcome) in [("succeeded", "The job succeeded"), ("failed", "exit code 3")] {
        let explanation = orlop(c, &format!("queue explain -n kept job/{job}"))?;
        ensure!(explanation.contains(outcome), "{explanation}");
    }
    Ok(())
}

fn development_cluster_opens(directory: &Path, rebuilt: &Project) -> Result<()> {
    let mut c = Cluster::dev(&[])?;
    c.stop()?;
    fs::remove_dir_all(c.dir().join("data"))?;
    succeed(Command::new("cp").arg("-a").arg(directory).arg(c.dir().join("data")))?;
    c.restart()?;

    retired::controller_keeps_its_children(&c, rebuilt)?;
    c.kubectl(&["-n", "kept", "scale", "deployment/web", "--replicas=3"])?;
    c.wait_for(&["-n", "kept", "deployment/web"], "{.status.readyReplicas}", "3")
}

/// Runs a command that has no `--data-dir`.
fn orlop(c: &Cluster, line: &str) -> Result<String> {
    succeed(c.command(binary()?).args(line.split(' ')).current_dir(c.dir()))
}

fn history_is_intact(c: &Cluster) -> Result<()> {
    let report =
        c.orlop(&["simulate", "--history=3650d", "--plugin-cache", &plugin_cache()?.to_string_lossy()])?;
    ensure!(report.contains("the cluster's history: 7 jobs on 1 node"), "{report}");
    Ok(())
}

fn read_volume(c: &Cluster) -> Result<String> {
    c.apply(READER)?;

    // The pod waits for the scheduling rules of the earlier release, and compiling their interpreter can take a minute.
    within(Duration::from_mins(5), "the pod to be scheduled", || {
        Ok((!c.jsonpath(&["-n", "kept", "pod/reader"], "{.spec.nodeName}")?.is_empty()).then_some(()))
    })?;

    c.wait_for(&["-n", "kept", "pod/reader"], "{.status.phase}", "Succeeded")?;
    let log = c.kubectl(&["-n", "kept", "logs", "reader"])?;
    c.kubectl(&["-n", "kept", "delete", "pod/reader"]).map(|_| log)
}

fn volume_backup_is_restored(c: &Cluster) -> Result<()> {
    // The first pod binds the new PVC.
    read_volume(c)?;
    c.orlop(&["backup", "restore-volumes", &c.dir().join("backups").to_string_lossy()])?;

    let log = read_volume(c)?;
    ensure!(log == "rows\n7:8\n", "{log}");
    Ok(())
}

fn queue_is_intact(c: &Cluster) -> Result<()> {
    let usage = orlop(c, "queue usage --by queue -o csv")?;
    ensure!(usage.contains(r#""research",0.000504,0.005045"#), "{usage}");
    ensure!(c.jsonpath(&["batchqueue/research"], "{.spec.parent}")? == "lab");

    let jobs = orlop(c, "queue list -n kept")?;
    ensure!(jobs.contains("Held"), "{jobs}");
    orlop(c, "queue release -n kept job/held")?;
    c.wait_for(&["-n", "kept", "job/held"], "{.status.succeeded}", "1")
}
