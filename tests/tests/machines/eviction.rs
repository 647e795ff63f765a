//! Which pods a single node stops, and which it starts, while its disk is low.

use super::disk::Disk;
use crate::doctor::finds;
use anyhow::{Result, ensure};
use orlop_tests::{Machines, eventually};
use serde_json::{Value, json};

const DISK_PRESSURE: &str = "{.status.conditions[?(@.type=='DiskPressure')].status}";

fn pod_spec(script: &str, volume: Option<Value>) -> Value {
    let mut spec = json!({
        "terminationGracePeriodSeconds": 1,
        "containers": [{"name": "c", "image": "busybox", "imagePullPolicy": "Never", "command": ["sh", "-c", script]}],
    });
    if let Some(mut volume) = volume {
        volume["name"] = "data".into();
        spec["volumes"] = json!([volume]);
        spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    }
    spec
}

fn pod(name: &str, spec: &Value) -> String {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}).to_string()
}

fn workload(kind: &str, name: &str, volume: Option<Value>) -> String {
    let labels = json!({"app": name});
    let template = json!({"metadata": {"labels": labels}, "spec": pod_spec("exec sleep 3600", volume)});
    let spec = json!({"selector": {"matchLabels": labels}, "template": template});
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}).to_string()
}

fn claim() -> Option<Value> {
    Some(json!({"persistentVolumeClaim": {"claimName": "tables"}}))
}

/// Runs a script in a pod, as soon as it runs.
fn exec(m: &Machines, target: &str, script: &str) -> Result<String> {
    eventually(&format!("{target} to run"), || Ok(m.kubectl(0, &["exec", target, "--", "true"]).ok()))?;
    m.kubectl(0, &["exec", target, "--", "sh", "-ec", script])
}

fn wait_for_event(m: &Machines, reason: &str, words: &str) -> Result<()> {
    let selector = format!("--field-selector=reason={reason}");
    eventually(&format!("the Event {reason} with `{words}`"), || {
        let messages = m.kubectl(0, &["get", "events", &selector, "-o=jsonpath={.items[*].message}"])?;
        Ok(messages.contains(words).then_some(()))
    })
}

#[test]
fn a_low_disk_stops_only_pods_that_fill_it_or_free_space() -> Result<()> {
    let mut m = Machines::new(1, 0)?;
    m.node_args = [
        "--eviction-hard=nodefs.available<200Mi,nodefs.inodesFree<5%",
        "--eviction-pressure-transition-period=2s",
    ]
    .map(String::from)
    .into();
    let disk = Disk::mount(&m.data(0), 1000)?;
    m.bootstrap()?;

    let tables = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: tables},
        spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}}";
    m.apply(0, &format!("---\n{tables}"))?;
    m.apply(0, &workload("StatefulSet", "db", claim()))?;
    m.apply(0, &workload("DaemonSet", "agent", None))?;
    m.apply(
        0,
        &workload("Deployment", "web", Some(json!({"hostPath": {"path": m.dir().join("other-disk")}}))),
    )?;
    exec(&m, "db-0", "echo precious >/data/rows")?;

    idle_pods_stay_and_successors_start(&m, &disk)?;
    a_deleted_open_file_is_freed(&m)?;
    a_growing_volume_is_stopped_until_its_owner_frees_space(&mut m, &disk)?;
    a_volume_without_a_known_writer_stops_all_its_pods(&m, &disk)?;
    a_host_path_that_takes_the_inodes_is_stopped(&m)?;

    let others = ["pods", "-l", "app in (agent, web)"];
    m.wait_for(0, &others, "{.items[*].status.phase} {..restartCount}", "Running Running 0 0")
}

fn idle_pods_stay_and_successors_start(m: &Machines, disk: &Disk) -> Result<()> {
    exec(m, "db-0", &format!("fallocate -l {}M /data/dump-1", disk.free_mib()? - 180))?;
    finds(m, 0, &["node-pressure", "PVC default/tables uses"])?;
    m.wait_for(0, &["node", m.name(0)], "{.spec.taints[*].effect}", "PreferNoSchedule")?;

    exec(m, "deploy/web", "fallocate -l 200M /data/elsewhere")?;
    m.kubectl(0, &["delete", "pods", "-l", "app in (db, agent)"])?;
    exec(m, "db-0", "true")?;
    exec(m, "ds/agent", "true").map(drop)
}

fn a_deleted_open_file_is_freed(m: &Machines) -> Result<()> {
    let script = "exec 3>/file; rm /file; head -c 30000000 /dev/zero >&3; exec sleep 3600";
    m.apply(0, &pod("leak", &pod_spec(script, None)))?;
    m.wait_for(0, &["pod", "leak"], "{.status.reason}", "Evicted")
}

fn a_growing_volume_is_stopped_until_its_owner_frees_space(m: &mut Machines, disk: &Disk) -> Result<()> {
    let writer = "(while head -c 2000000 /dev/zero >>/data/dump-2; do sleep 0.2; done) >/dev/null 2>&1 &";
    exec(m, "db-0", writer)?;
    wait_for_event(m, "Evicted", "filling the disk through PVC default/tables")?;
    wait_for_event(m, "DiskPressure", "PVC default/tables was filling the disk")?;
    ensure!(disk.free_mib()? > 0);

    // The successor still waits after a restart, while a newer pod starts.
    let successor = m.kubectl(0, &["get", "pod", "db-0", "-o=jsonpath={.metadata.uid}"])?;
    eventually("the holds to be saved", || {
        Ok(m.data(0).join("node/disk-pressure.json").exists().then_some(()))
    })?;
    m.kill(0)?;
    m.restart(&[0])?;
    m.apply(0, &pod("newer", &pod_spec("exec sleep 3600", None)))?;
    exec(m, "newer", "true")?;
    m.wait_for(0, &["pod", "db-0"], "{.metadata.uid} {.status.phase}", &format!("{successor} Pending"))?;

    let mut cleaner = pod_spec("rm /data/dump-*", claim());
    cleaner["restartPolicy"] = "Never".into();
    cleaner["tolerations"] = json!([{"key": "node.kubernetes.io/disk-pressure", "operator": "Exists"}]);
    m.apply(0, &pod("cleaner", &cleaner))?;

    m.wait_for(0, &["node", m.name(0)], DISK_PRESSURE, "False")?;
    ensure!(exec(m, "db-0", "cat /data/rows")? == "precious\n");
    m.wait_for(0, &["pod", "db-0"], "{.metadata.uid}", &successor)
}

fn a_volume_without_a_known_writer_stops_all_its_pods(m: &Machines, disk: &Disk) -> Result<()> {
    m.apply(0, &pod("sharer", &pod_spec("exec sleep 3600", claim())))?;
    let ballast = m.data(0).join("ballast");
    let size = format!("{}M", disk.free_mib()? - 30);
    exec(m, "sharer", "true")?;
    ensure!(std::process::Command::new("fallocate").args(["-l", &size]).arg(&ballast).status()?.success());

    // The kernel does not report who creates a directory.
    let writer = "(while cd $(mktemp -dp /data) && mkdir $(seq 100); do sleep 0.2; done) >/dev/null 2>&1 &";
    exec(m, "sharer", writer)?;
    wait_for_event(m, "Evicted", "its writer is unknown")?;
    m.wait_for(0, &["pod", "sharer"], "{.status.reason}", "Evicted")?;
    m.wait_for(0, &["pod", "db-0"], "{.status.phase}", "Pending")?;

    std::fs::remove_file(ballast)?;
    m.wait_for(0, &["node", m.name(0)], DISK_PRESSURE, "False")
}

fn a_host_path_that_takes_the_inodes_is_stopped(m: &Machines) -> Result<()> {
    let script = "cd /data; seq $(($(stat -fc %d .) - 3000)) | xargs touch
        while cd $(mktemp -dp /data); do seq 50 | xargs touch; sleep 0.2; done; exec sleep 3600";
    let volume = json!({"hostPath": {"path": m.data(0).join("files")}});
    m.apply(0, &pod("files", &pod_spec(script, Some(volume))))?;

    m.wait_for(0, &["pod", "files"], "{.status.reason}", "Evicted")?;
    finds(m, 0, &["is low on inodes, hostPath "]).map(drop)
}

#[test]
fn on_btrfs_only_the_writer_of_a_shared_volume_is_stopped_until_its_growth_is_deleted() -> Result<()> {
    let mut m = Machines::new(1, 0)?;
    m.node_args = ["--eviction-hard=nodefs.available<200Mi".to_owned()].into();
    let disk = Disk::mount_btrfs(&m.data(0), 1000)?;
    m.bootstrap()?;

    let tables = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: tables},
        spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 5Gi}}}}";
    m.apply(0, &format!("---\n{tables}"))?;
    m.apply(0, &workload("StatefulSet", "db", claim()))?;
    m.apply(0, &workload("StatefulSet", "idle", claim()))?;
    let rewriter = "(while dd if=/dev/zero of=/data/index bs=1M count=3 conv=notrunc,fsync; do sleep 0.2; done) >/dev/null 2>&1 &";
    exec(&m, "idle-0", rewriter)?;
    let idle = m.kubectl(0, &["get", "pod", "idle-0", "-o=jsonpath={.metadata.uid}"])?;

    exec(&m, "db-0", &format!("fallocate -l {}M /data/tables; sync -f /data", disk.free_mib()? - 120))?;
    finds(&m, 0, &["node-pressure", "PVC default/tables uses"])?;

    let writer = "(while fallocate -l 1M $(mktemp /data/dump-XXXXXX); do sleep 0.2; done) >/dev/null 2>&1 &";
    exec(&m, "db-0", writer)?;
    wait_for_event(&m, "DiskPressure", "PVC default/tables was filling the disk")?;

    exec(&m, "idle-0", "rm /data/dump-*")?;
    exec(&m, "db-0", "true")?;
    m.wait_for(0, &["node", m.name(0)], DISK_PRESSURE, "True")?;
    m.wait_for(0, &["pod", "idle-0"], "{.metadata.uid}", &idle)
}
