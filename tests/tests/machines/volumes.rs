//! The size and the backups of `local-path` volumes, on a worker whose volumes are on Btrfs with quotas.

use crate::doctor::{self, sh};
use anyhow::{Context, Result, ensure};
use orlop_tests::{Machines, eventually, repository};
use std::path::PathBuf;

const WORKLOAD: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 8Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: p}
spec:
  terminationGracePeriodSeconds: 0
  nodeSelector: {kubernetes.io/hostname: worker-1}
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
  - name: c
    image: busybox
    imagePullPolicy: Never
    command: [sleep, '600']
    workingDir: /data
    volumeMounts: [{name: data, mountPath: /data}]
";

struct Mount(PathBuf);

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = nix::mount::umount2(&self.0, nix::mount::MntFlags::MNT_DETACH);
    }
}

#[test]
fn a_volume_keeps_to_its_size_and_is_restored_from_a_backup() -> Result<()> {
    let mut m = Machines::new(1, 1)?;
    sh(&m, 1, "truncate -s 1G disk; mkfs.btrfs -q disk; mkdir volumes; mount -o loop disk volumes")?;
    let _mount = Mount(m.data(1).join("volumes"));
    sh(&m, 1, "btrfs quota enable volumes; head -c 32 /dev/urandom | base64 >../../key")?;
    m.bootstrap()?;
    m.join_worker(1, &m.token(&[])?)?;
    m.wait_for(0, &["serviceaccount", "default"], "{.metadata.name}", "default")?;
    m.wait_for(0, &["storageclass", "local-path"], "{.metadata.name}", "local-path")?;
    m.kubectl(0, &["annotate", "storageclass", "local-path", "orlop.dev/keep-deleted=false"])?;
    let run = |script: &str| m.try_kubectl(0, &["exec", "p", "--", "sh", "-ec", script]);
    let start = || {
        m.apply(0, WORKLOAD)?;
        m.wait_for(0, &["pod", "p"], "{.status.phase}", "Running")?;
        eventually("exec to reach the new pod", || Ok(run("true")?.success.then_some(())))
    };
    start()?;
    m.wait_for(0, &["pv"], "{..annotations.orlop\\.dev/size-enforced}", "true")?;
    let fill = |mib: u32| run(&format!("dd if=/dev/urandom of=large bs=1M count={mib} conv=fsync"));
    eventually("the limit", || Ok(fill(70)?.stderr.contains("quota exceeded").then_some(())))?;
    m.kubectl(
        0,
        &["patch", "pvc", "data", "-p", r#"{"spec": {"resources": {"requests": {"storage": "100Mi"}}}}"#],
    )?;
    eventually("the new limit", || Ok(fill(70)?.success.then_some(())))?;

    let files = "mkdir -m 2750 d; echo a >'d/a b'; chown -R 999:7 d; ln d/* hard; ln -s /etc link; mkfifo pipe; truncate -s 1G holes";
    ensure!(run(files)?.success);
    let describe =
        || Ok::<_, anyhow::Error>(run("stat -c '%N %A %u:%g %h %Y %s' * d/*; md5sum large hard")?.stdout);
    let before = describe()?;
    ensure!(before.contains("999:7 2"), "{before}");
    let backup = |m: &Machines, line: &str, succeeds: bool, wanted: &str| {
        let line = format!("backup {line} --key @/key").replace('@', &m.dir().to_string_lossy());
        let out = m.orlop(0, &line.split(' ').collect::<Vec<_>>())?;
        ensure!(
            out.success == succeeds && format!("{}{}", out.stdout, out.stderr).contains(wanted),
            "{line}: {out:?}"
        );
        Ok(())
    };
    backup(&m, "create @/backups --volumes", true, "volume default/data: 73")?;

    // Into a new volume, after the PVC was deleted by mistake.
    m.kubectl(0, &["delete", "pod/p", "pvc/data"])?;
    m.wait_for(0, &["pv"], "{.items}", "[]")?;
    backup(&m, "create @/backups --volumes --keep 1", true, "removed 0")?;
    start()?;
    m.kubectl(0, &["exec", "p", "--", "sh", "-ec", "echo new >new"])?;
    backup(&m, "restore-volumes @/backups --replace", false, "the pod p uses the volume")?;
    m.kubectl(0, &["delete", "pod/p"])?;
    eventually("the pod to stop", || {
        Ok(backup(&m, "restore-volumes @/backups", false, "add --replace").ok())
    })?;
    sh(&m, 1, "cd ../..; cp -r backups swapped; cp $(ls swapped/*.enc | head -1) swapped/*-0-00001")?;
    backup(&m, "restore-volumes @/swapped --replace", false, "belongs to another backup")?;
    ensure!(sh(&m, 1, "find volumes -name .records -prune -o -type f -printf %f")? == "new");
    backup(&m, "restore-volumes @/backups default/data --replace", true, "previous files are in worker-1:")?;
    ensure!(sh(&m, 1, "cat volumes/*.until-*/new")?.trim() == "new");
    start()?;
    ensure!(describe()? == before, "{before}\n{}", describe()?);
    ensure!(run("cp large copy")?.stderr.contains("quota exceeded"));

    // A backup without the volume does not replace the one that has it.
    m.kill(1)?;
    backup(&m, "create @/backups --volumes --keep 1", false, "volume default/data: not included")?;
    ensure!(std::fs::read_dir(m.dir().join("backups"))?.count() == 4);

    // Its pod waits for a lost directory, which comes from the last backup that has it.
    m.restart(&[1])?;
    m.kubectl(0, &["delete", "pod/p"])?;
    sh(&m, 1, "btrfs subvolume delete volumes/pvc-*")?;
    m.apply(0, WORKLOAD)?;
    doctor::reports(|args| m.orlop(0, args), "pod-volume", "is missing on node")?;
    backup(&m, "restore-volumes @/backups", true, "its latest copy is from")?;
    m.wait_for(0, &["pod", "p"], "{.status.phase}", "Running")?;
    ensure!(m.kubectl(0, &["exec", "p", "--", "cat", "hard"])? == "a\n");

    // A backup that 0.2.0 has written.
    m.kubectl(0, &["delete", "pod/p"])?;
    sh(&m, 1, &format!("cp -r {}/tests/fixtures/backup/* ../..", repository().display()))?;
    eventually("the pod to stop", || {
        Ok(backup(&m, "restore-volumes @/volumes --replace", true, "restored").ok())
    })?;
    let files = sh(&m, 1, "cd $(ls -d volumes/pvc-* | head -1); grep -r ''")?;
    ensure!(files == "file:hello\n", "{files}");
    Ok(())
}

#[test]
fn a_pod_that_loses_its_volume_in_a_reboot_is_reported() -> Result<()> {
    let mut m = Machines::start(1, 0)?;
    m.wait_for(0, &["serviceaccount", "default"], "{.metadata.name}", "default")?;
    m.apply(0, &WORKLOAD.replace("worker-1", "master-1"))?;
    m.wait_for(0, &["pod", "p"], "{.status.phase}", "Running")?;

    m.power_off(0)?;
    m.import(0)?;
    sh(&m, 0, "mv volumes/pvc-* lost")?;
    m.restart(&[0])?;
    doctor::reports(|args| m.orlop(0, args), "pod-volume", "is missing on node")?;
    m.wait_for(0, &["pod", "p"], "{.status.phase}", "Running")
}

#[test]
fn a_live_sqlite_database_is_restored_with_the_commands_of_the_manual() -> Result<()> {
    let mut m = Machines::new(1, 0)?;
    m.bootstrap()?;
    m.apply(0, include_str!("sqlite.yaml"))?;
    let run = |script: &str| {
        let environment = format!(
            "export KUBECONFIG=$PWD/admin.kubeconfig; orlop() {{ {} \"$@\"; }}",
            orlop_tests::binary()?.display()
        );
        sh(
            &m,
            0,
            &format!("{environment}; cd ..; {}", script.replace("/mnt/", "").replace("/etc/orlop/", "")),
        )
    };
    eventually("the databases", || Ok(sh(&m, 0, "ls volumes/*/wal.ready volumes/*/delete.ready").ok()))?;
    let output = run("head -c 32 /dev/urandom | base64 >backup.key
        orlop backup create /mnt/backups --key backup.key")?;
    ensure!(!output.contains("shop/host"), "no pod has used that volume: {output}");

    // Without a freeze, the copy is reported, and replaces the reliable one neither on disk nor in the restore.
    let output = run("kubectl -n shop annotate pvc data-postgres-0 orlop.dev/backup-freeze=0s
        ! orlop backup create /mnt/backups --key backup.key --volumes --keep 1")?;
    ensure!(output.contains("files changed") && !output.contains("verified"), "{output}");

    let manual = std::fs::read_to_string(repository().join("docs/operating/backups.md"))?;
    let section = manual.split_once("### Restore volumes").context("no such section")?.1;
    let section = section.split_once("```sh").context("no commands")?.1;
    let output = run(section.split_once("```").context("no commands")?.0.trim())?;
    ensure!(output.contains("latest reliable copy"), "{output}");
    let check = "PRAGMA integrity_check; SELECT count(*), sum(balance) FROM accounts";
    let result = sh(
        &m,
        0,
        &format!("cd $(ls -d volumes/* | head -1); for db in *.db; do sqlite3 $db '{check}'; done"),
    )?;
    ensure!(result == "ok\n2000|0\n".repeat(2), "{result}");
    Ok(())
}

#[test]
fn a_tenant_does_not_stop_retention_and_damaged_backups_do_not_stop_a_restore() -> Result<()> {
    let mut m = Machines::new(1, 0)?;
    m.bootstrap()?;
    m.wait_for(0, &["serviceaccount", "default"], "{.metadata.name}", "default")?;
    m.apply(0, &WORKLOAD.replace("nodeSelector: {kubernetes.io/hostname: worker-1}", ""))?;
    m.wait_for(0, &["pod", "p"], "{.status.phase}", "Running")?;
    m.kubectl(0, &["delete", "pod/p"])?;
    let backups = m.dir().join("backups").display().to_string();
    let create = |contents: &str, keep: &str| {
        sh(&m, 0, &format!("cd volumes/pvc-*; echo {contents} >file"))?;
        m.orlop(0, &["backup", "create", &backups, "--unencrypted", "--keep", keep])
    };

    for contents in ["first", "second", "third", "fourth"] {
        ensure!(create(contents, "4")?.success);
    }
    sh(&m, 0, &format!("cd {backups}; truncate -s -9 $(ls *.zst | tail -1) $(ls *-00000 | sed -n 3p)"))?;
    let out = m.orlop(0, &["backup", "restore-volumes", &backups, "--replace"])?;
    ensure!(out.success && out.stdout.contains("its latest copy is from"), "{out:?}");
    ensure!(out.stderr.contains("trying an older backup") && out.stderr.contains("is damaged"), "{out:?}");
    ensure!(sh(&m, 0, "rm -r volumes/*.until-*; cat volumes/pvc-*/file")?.trim() == "second");

    ensure!(create("fifth", "4")?.success);
    m.kubectl(0, &["annotate", "pvc", "data", "orlop.dev/backup-freeze=never"])?;
    ensure!(!create("sixth", "1")?.success);
    let out = create("seventh", "1")?;
    ensure!(!out.success && out.stdout.contains("removed 1 older backups"), "{out:?}");
    ensure!(m.orlop(0, &["backup", "restore-volumes", &backups, "--replace"])?.success);
    ensure!(sh(&m, 0, "rm -r volumes/*.until-*; cat volumes/pvc-*/file")?.trim() == "fifth");
    Ok(())
}
