//! Local volumes that are moved while their containers run, and after those have stopped.

use super::{runs, sh, sleeper, told};
use crate::doctor;
use anyhow::{Context, Result, ensure};
use orlop_tests::{Cluster, Driver, eventually, on_both_drivers, succeed};

on_both_drivers!(no_write_is_lost_when_a_volume_is_moved);

const REPLACED: &str = "was replaced while pods used it";
const ANNOTATION: &str = r"{.metadata.annotations.orlop\.dev/replaced-volumes}";

/// Runs a script on the host, in the test's directory.
fn host(c: &Cluster, script: &str) -> Result<String> {
    succeed(c.command("sh").args(["-ec", script]).current_dir(c.dir()))
}

/// Creates a PVC, and a static PersistentVolume of this type in `disk/NAME` unless `source` is `None`.
fn claim(c: &Cluster, name: &str, source: Option<&str>) -> Result<()> {
    let mut spec = "accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}".to_owned();
    if let Some(source) = source {
        let path = c.dir().join("disk").join(name);
        std::fs::create_dir_all(&path)?;

        let node = "{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node-1]}]}";
        c.apply(&format!(
            "---\n{{apiVersion: v1, kind: PersistentVolume, metadata: {{name: {name}}}, spec: {{{source}: {{path: {path:?}}}, \
             accessModes: [ReadWriteOnce], capacity: {{storage: 1Mi}}, \
             nodeAffinity: {{required: {{nodeSelectorTerms: [{node}]}}}}}}}}"
        ))?;
        spec += &format!(", storageClassName: '', volumeName: {name}");
    }

    c.apply(&format!(
        "---\n{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {name}}}, spec: {{{spec}}}}}"
    ))?;
    Ok(())
}

/// Creates a pod that mounts the PVC of the same name.
fn create_pod(c: &Cluster, name: &str) -> Result<()> {
    let volumes = format!("volumes: [{{name: d, persistentVolumeClaim: {{claimName: {name}}}}}]");
    let sub_path = if name == "local" { "sub" } else { "" };
    let mounts = format!("volumeMounts: [{{name: d, mountPath: /data, subPath: '{sub_path}'}}]");
    c.apply(&sleeper(name, &volumes, &mounts, "true")).map(drop)
}

fn in_pod(c: &Cluster, name: &str, script: &str) -> Result<String> {
    runs(c, name)?;
    eventually("exec", || Ok(sh(c, name, script).ok()))
}

fn is_blocked(c: &Cluster, name: &str) -> Result<()> {
    eventually(&format!("the pod {name} to wait for a choice"), || {
        Ok(c.jsonpath(&["pod", name], "{..waiting.message}")?.contains(REPLACED).then_some(()))
    })
}

fn fails(c: &Cluster, args: &[&str], wanted: &str) -> Result<String> {
    let out = c.try_orlop(args)?;
    let output = format!("{}{}", out.stdout, out.stderr);
    ensure!(!out.success && output.contains(wanted), "{args:?}: {output}");
    Ok(output)
}

fn no_write_is_lost_when_a_volume_is_moved(driver: Driver) -> Result<()> {
    let mut c = Cluster::on(driver, &[])?;
    c.wait_for(&["serviceaccount", "default"], "{.metadata.name}", "default")?;
    let claims = [("db", None), ("other", None), ("local", Some("local")), ("host", Some("hostPath"))];
    for (name, source) in claims {
        claim(&c, name, source)?;
        create_pod(&c, name)?;
    }
    for (name, _) in claims {
        in_pod(&c, name, "echo 1 >/data/rows")?;
    }

    a_live_move_blocks_one_volume_until_a_copy_is_accepted(&c)?;
    a_move_while_orlop_is_stopped_is_remembered_after_a_reset(&mut c)?;
    a_planned_move_needs_no_choice(&mut c)?;
    an_earlier_copy_is_not_used_again(&c)?;
    a_removed_host_path_is_created_again_only_on_request(&mut c)?;
    a_conflict_ends_with_its_persistent_volume(&c)?;
    a_replaced_volume_is_not_deleted(&c)
}

fn path_of(c: &Cluster, claim: &str) -> Result<String> {
    c.jsonpath(&["pv", &c.jsonpath(&["pvc", claim], "{.spec.volumeName}")?], "{.spec.local.path}")
}

fn a_live_move_blocks_one_volume_until_a_copy_is_accepted(c: &Cluster) -> Result<()> {
    let path = path_of(c, "db")?;
    let backups = c.dir().join("backups").display().to_string();
    c.orlop(&["backup", "create", &backups, "--unencrypted"])?;
    host(c, &format!("mv {path} old; cp -a old {path}"))?;
    in_pod(c, "db", "echo 2 >>/data/rows")?;

    let output = fails(c, &["backup", "create", &backups, "--unencrypted"], REPLACED)?;
    ensure!(
        output.contains("default/db: not included") && !output.contains("default/other: not"),
        "{output}"
    );
    let report = fails(c, &["doctor"], REPLACED)?;
    told(c, REPLACED)?;
    eventually("the annotation", || {
        Ok(c.jsonpath(&["node", "node-1"], ANNOTATION)?.contains(&path).then_some(()))
    })?;
    fails(c, &["volume", "accept", &path], "default/db")?;

    c.kubectl(&["delete", "pod", "db"])?;
    eventually("the restore to be refused", || {
        Ok(fails(c, &["backup", "restore-volumes", &backups, "default/db", "--replace"], REPLACED).ok())
    })?;
    create_pod(c, "db")?;
    is_blocked(c, "db")?;

    let rest = report.split_once("mounted at ").context("no mount")?.1;
    host(c, &format!("cp -a {}/. {path}", rest.split_once(';').context("no mount")?.0))?;
    c.orlop(&["volume", "accept", &path])?;
    ensure!(in_pod(c, "db", "cat /data/rows")? == "1 2" && host(c, "cat old/rows")? == "1\n2\n");
    c.wait_for(&["node", "node-1"], ANNOTATION, "")
}

fn a_move_while_orlop_is_stopped_is_remembered_after_a_reset(c: &mut Cluster) -> Result<()> {
    // Without records, the containers look like those of an earlier release.
    c.stop()?;
    host(c, "rm -r data/volumes-in-use; mv disk disk.old; cp -a disk.old copy; ln -s copy disk")?;
    c.restart()?;
    for name in ["local", "host"] {
        doctor::reports(|args| c.try_orlop(args), "volume-replaced", &format!("disk/{name} {REPLACED}"))?;
        in_pod(c, name, "echo 2 >>/data/rows")?;
    }
    ensure!(!fails(c, &["doctor"], REPLACED)?.contains("pvc-"));

    // No agent sees this move.
    c.stop()?;
    host(c, "mv data/volumes old-volumes; cp -a old-volumes data/volumes")?;
    c.orlop(&["reset", "--keep-images", "--kill"])?;
    fails(c, &["doctor"], "volumes/pvc-")?;
    c.restart()?;
    for name in ["db", "local", "host"] {
        is_blocked(c, name)?;
    }

    host(c, "mv data/volumes stale; mv old-volumes data/volumes; ln -sfn disk.old disk")?;
    c.orlop(&["volume", "accept", &c.dir().join("disk/local").to_string_lossy()])?;
    for name in ["db", "local", "host"] {
        ensure!(in_pod(c, name, "cat /data/rows")? == "1 2", "{name}");
    }
    Ok(())
}

fn a_planned_move_needs_no_choice(c: &mut Cluster) -> Result<()> {
    c.kubectl(&["delete", "pod", "host"])?;
    host(c, "mv disk/host host.old; cp -a host.old disk/host")?;
    create_pod(c, "host")?;
    ensure!(in_pod(c, "host", "cat /data/rows")? == "1 2");

    c.stop()?;
    c.orlop(&["stop"])?;
    host(c, "mv data/volumes planned; cp -a planned data/volumes")?;
    c.restart()?;
    ensure!(in_pod(c, "db", "echo 3 >>/data/rows; cat /data/rows")? == "1 2 3");
    ensure!(host(c, &format!("cat {}/rows", path_of(c, "db")?))? == "1\n2\n3\n");
    c.wait_for(&["node", "node-1"], ANNOTATION, "")
}

fn an_earlier_copy_is_not_used_again(c: &Cluster) -> Result<()> {
    in_pod(c, "host", "echo 3 >>/data/rows")?;
    c.kubectl(&["delete", "pod", "host"])?;
    host(c, "mv disk/host host.new; mv host.old disk/host")?;
    create_pod(c, "host")?;
    eventually("the pod to wait for the later copy", || {
        Ok(c.jsonpath(&["pod", "host"], "{..waiting.message}")?.contains("an earlier copy").then_some(()))
    })?;

    host(c, "mv disk/host host.old; mv host.new disk/host")?;
    ensure!(in_pod(c, "host", "cat /data/rows")? == "1 2 3");
    Ok(())
}

fn a_removed_host_path_is_created_again_only_on_request(c: &mut Cluster) -> Result<()> {
    c.stop()?;
    c.orlop(&["stop", "--kill"])?;
    host(c, "rm -r disk/host")?;
    c.restart()?;

    told(c, "it has had data")?;
    host(c, "test ! -e disk/host")?;

    c.kubectl(&["delete", "pod/host"])?;
    c.kubectl(&["annotate", "pv/host", "orlop.dev/expects-data-"])?;
    create_pod(c, "host")?;
    ensure!(in_pod(c, "host", "ls /data")?.is_empty());
    in_pod(c, "db", "true").map(drop)
}

fn a_conflict_ends_with_its_persistent_volume(c: &Cluster) -> Result<()> {
    host(c, "mv disk/host retired")?;
    c.kubectl(&["delete", "pod/host", "pvc/host", "pv/host"])?;

    claim(c, "host", Some("hostPath"))?;
    create_pod(c, "host")?;
    in_pod(c, "host", "true").map(drop)
}

fn a_replaced_volume_is_not_deleted(c: &Cluster) -> Result<()> {
    let path = path_of(c, "db")?;
    host(c, &format!("mv {path} last; cp -a last {path}"))?;
    c.kubectl(&["delete", "pod/db", "pvc/db"])?;

    eventually("the deletion to be refused", || {
        Ok(c.jsonpath(&["pv"], "{..status.message}")?.contains(REPLACED).then_some(()))
    })?;
    host(c, &format!("cmp last/rows {path}/rows")).map(drop)
}
