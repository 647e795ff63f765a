//! Data that survives without any option: a master's own backups, and volumes that a restore or a cloned disk would
//! otherwise replace with empty or outdated ones.

use crate::doctor::{self, sh};
use anyhow::{Result, ensure};
use orlop_tests::{Machines, eventually};
use std::path::PathBuf;

/// A StatefulSet that logs its data when it starts.
fn database(name: &str, claim: &str) -> String {
    format!(
        "{{apiVersion: apps/v1, kind: StatefulSet, metadata: {{name: {name}}}, spec: {{
          selector: {{matchLabels: {{app: {name}}}}},
          volumeClaimTemplates: [{{metadata: {{name: d}}, spec: {{
            accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 10Mi}}}}, {claim}}}}}],
          template: {{metadata: {{labels: {{app: {name}}}}}, spec: {{terminationGracePeriodSeconds: 0, containers: [{{
            name: c, image: busybox, imagePullPolicy: Never, volumeMounts: [{{name: d, mountPath: /data}}],
            command: [sh, -c, 'cat /data/rows 2>/dev/null || echo empty; sleep 900']}}]}}}}}}}}"
    )
}

fn persistent_volume(name: &str, source: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: PersistentVolume, metadata: {{name: {name}}}, spec: {{storageClassName: {name},
          capacity: {{storage: 1Gi}}, accessModes: [ReadWriteOnce], {source}}}}}"
    )
}

fn write(m: &Machines, via: u8, name: &str, rows: &str) -> Result<()> {
    let pod = format!("{name}-0");
    let script = format!("echo {rows} >/data/rows");
    eventually("the database to run", || {
        Ok(m.kubectl(via, &["exec", &pod, "--", "sh", "-c", &script]).ok().map(drop))
    })
}

/// Returns what the database found when it started.
fn first_rows(m: &Machines, via: u8, name: &str) -> Result<String> {
    let pod = format!("{name}-0");
    let log = || m.kubectl(via, &["logs", &pod]).ok().filter(|log| !log.is_empty());
    Ok(eventually("the database to start", || Ok(log()))?.trim().to_owned())
}

/// Runs `orlop LINE`, in which `@` is the test's directory, and returns its output if it ends as expected.
fn orlop(m: &Machines, at: u8, line: &str, succeeds: bool) -> Result<String> {
    let line = line.replace('@', &m.dir().to_string_lossy());
    let out = m.orlop(at, &line.split(' ').collect::<Vec<_>>())?;

    ensure!(out.success == succeeds, "{line}: {out:?}");
    Ok(out.stdout + &out.stderr)
}

fn wait_for_event(m: &Machines, via: u8, words: &str) -> Result<()> {
    eventually(words, || Ok(m.kubectl(via, &["get", "events"])?.contains(words).then_some(())))
}

#[test]
fn a_masters_own_backup_is_restored_and_newer_databases_wait_for_their_data() -> Result<()> {
    let mut m = Machines::start(1, 1)?;
    eventually("the master's own backup", || Ok(sh(&m, 0, "ls backups/orlop-*.tar.zst").ok()))?;
    let report = m.orlop(0, &["doctor", "--json"])?.stdout;
    ensure!(report.contains("backups-only-local") && !report.contains("backup-failing"), "{report}");

    ensure!(orlop(&m, 0, "backup create @/backups", false)?.contains("needs an encryption key"));
    ensure!(!m.dir().join("backups").exists());

    m.kubectl(0, &["cordon", "master-1"])?;
    let databases = [database("wanted", ""), database("unwanted", "")].join("\n---\n");
    m.apply(0, &format!("---\n{databases}"))?;
    write(&m, 0, "wanted", "1000")?;
    write(&m, 0, "unwanted", "1000")?;

    // The master has no data of the databases, and the worker is late.
    m.power_off(1)?;
    m.terminate(0)?;
    orlop(&m, 0, &format!("backup restore {}", m.data(0).join("backups").display()), true)?;
    m.restart(&[0])?;
    m.apply(0, &format!("---\n{databases}"))?;
    wait_for_event(&m, 0, "has not reported since the cluster was restored")?;

    m.import(1)?;
    m.restart(&[1])?;
    wait_for_event(&m, 0, "orlop volume undelete default/d-wanted-0")?;
    doctor::reports(|args| m.orlop(0, args), "volume-orphaned", "default/d-wanted-0")?;
    ensure!(m.kubectl(0, &["get", "pv", "-o", "name"])?.is_empty());

    orlop(&m, 0, "volume undelete default/d-wanted-0", true)?;
    orlop(&m, 0, "volume discard default/d-unwanted-0", true)?;
    assert_eq!(first_rows(&m, 0, "wanted")?, "1000");
    assert_eq!(first_rows(&m, 0, "unwanted")?, "empty");
    ensure!(orlop(&m, 0, "volume undelete", true)?.contains("Discarded"));
    Ok(())
}

#[test]
fn volumes_of_other_provisioners_are_backed_up_and_never_start_empty_on_a_new_host() -> Result<()> {
    let mut m = Machines::new(2, 0)?;
    m.bootstrap()?;
    let storage = m.dir().join("storage");
    let on_first_master = "nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [
        {key: kubernetes.io/hostname, operator: In, values: [master-1]}]}]}}";
    let sources = [
        ("local", format!("local: {{path: {}/local}}, {on_first_master}", storage.display())),
        ("host", format!("hostPath: {{path: {}/host, type: DirectoryOrCreate}}", storage.display())),
        ("nfs", "nfs: {server: 192.0.2.1, path: /export}".to_owned()),
    ];
    std::fs::create_dir_all(storage.join("local"))?;
    for (name, source) in &sources {
        let volume = persistent_volume(name, source);
        let claim = format!("storageClassName: {name}, volumeName: {name}");
        m.apply(0, &format!("---\n{volume}\n---\n{}", database(name, &claim)))?;
    }
    m.wait_for(0, &["pv", "nfs"], "{.status.phase}", "Bound")?;
    m.kubectl(0, &["delete", "statefulset", "nfs"])?;
    write(&m, 0, "local", "precious")?;
    write(&m, 0, "host", "precious")?;

    let output = orlop(&m, 0, "backup create @/backups --unencrypted", false)?;
    ensure!(output.contains("d-nfs-0: not included: it is an NFS volume"), "{output}");
    m.kubectl(0, &["label", "pv", "nfs", "orlop.dev/backup=false"])?;
    orlop(&m, 0, "backup create @/backups --unencrypted", true)?;

    m.power_off(0)?;
    std::fs::remove_dir_all(&storage)?;
    orlop(&m, 1, "backup restore @/backups", true)?;
    m.import(1)?;
    m.restart(&[1])?;
    m.kubectl(1, &["delete", "node", "master-1"])?;
    m.kubectl(1, &["delete", "pod", "host-0", "--force"])?;
    wait_for_event(&m, 1, "has its data on node master-1")?;

    // A backup of the empty directory must not take the place of the good one.
    orlop(&m, 1, "backup create @/backups --unencrypted --keep 1", false)?;
    ensure!(
        orlop(&m, 1, "backup restore-volumes @/backups --node typo", false)?.contains("no node \"typo\"")
    );

    // On the new host, another tenant's volume has the same path.
    let rival = sources[0].1.replace("master-1", "master-2");
    m.apply(1, &format!("---\n{}", persistent_volume("rival", &rival)))?;
    let output = orlop(&m, 1, "backup restore-volumes @/backups default/d-local-0", false)?;
    ensure!(output.contains("rival has the same or an overlapping path on node master-2"), "{output}");
    m.kubectl(1, &["delete", "pv", "rival"])?;

    orlop(&m, 1, "backup restore-volumes @/backups", true)?;
    assert_eq!(first_rows(&m, 1, "local")?, "precious");
    assert_eq!(first_rows(&m, 1, "host")?, "precious");

    // The reclaim policy keeps the volume of a deleted PVC, and Kubernetes would not bind it again.
    m.kubectl(1, &["delete", "statefulset/local", "pvc/d-local-0"])?;
    eventually("the volume to be released", || Ok(orlop(&m, 1, "volume undelete default", true).ok()))?;
    m.apply(1, &format!("---\n{}", database("local", "storageClassName: local")))?;
    assert_eq!(first_rows(&m, 1, "local")?, "precious");
    Ok(())
}

#[test]
fn a_reinstalled_worker_neither_starts_nor_backs_up_an_empty_volume() -> Result<()> {
    let mut m = Machines::start(1, 1)?;
    let directory = m.data(1).with_file_name("storage");
    let source = format!(
        "hostPath: {{path: {}, type: DirectoryOrCreate}}, nodeAffinity: {{required: {{nodeSelectorTerms: [
          {{matchExpressions: [{{key: kubernetes.io/hostname, operator: In, values: [worker-1]}}]}}]}}}}",
        directory.display()
    );
    m.apply(
        0,
        &format!(
            "---\n{}\n---\n{}",
            persistent_volume("db", &source),
            database("db", "storageClassName: db")
        ),
    )?;
    write(&m, 0, "db", "precious")?;
    orlop(&m, 0, "backup create @/backups --unencrypted", true)?;

    m.power_off(1)?;
    std::fs::remove_dir_all(&directory)?;
    std::fs::remove_dir_all(m.data(1).join("volumes-in-use"))?;
    m.kubectl(0, &["delete", "pod", "db-0", "--force"])?;
    m.restart(&[1])?;

    wait_for_event(&m, 0, "has had data")?;
    orlop(&m, 0, "backup create @/backups --unencrypted --keep 1", false)?;
    orlop(&m, 0, "backup restore-volumes @/backups", true)?;
    assert_eq!(first_rows(&m, 0, "db")?, "precious");
    Ok(())
}

struct Mount(PathBuf);

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = nix::mount::umount2(&self.0, nix::mount::MntFlags::MNT_DETACH);
    }
}

#[test]
fn a_database_does_not_start_on_the_original_of_a_cloned_disk() -> Result<()> {
    let mut m = Machines::new(1, 0)?;
    sh(
        &m,
        0,
        "truncate -s 32M ../old; mkfs.ext4 -q ../old; mkdir ../volumes; mount -o loop ../old ../volumes",
    )?;
    let volumes = m.data(0).with_file_name("volumes");
    let _mount = Mount(volumes.clone());
    m.node_args.push(format!("--local-path-dir={}", volumes.display()));
    m.bootstrap()?;
    m.apply(0, &format!("---\n{}", database("db", "")))?;
    write(&m, 0, "db", "10")?;

    let mut reboot = |script: &str| {
        orlop(&m, 0, "stop", true)?;
        m.kill(0)?;
        sh(&m, 0, &format!("umount ../volumes; {script}"))?;
        m.restart(&[0])?;
        if script.contains("new") { write(&m, 0, "db", "1010") } else { Ok(()) }
    };
    reboot("cp ../old ../new; mount -o loop ../new ../volumes")?;
    reboot("mount -o loop ../old ../volumes")?;
    doctor::reports(|args| m.orlop(0, args), "volume-replaced", "earlier state")?;
    ensure!(!m.try_kubectl(0, &["exec", "db-0", "--", "true"])?.success);

    let path = sh(&m, 0, &format!("ls -d {}/pvc-*", volumes.display()))?;
    orlop(&m, 0, &format!("volume accept {}", path.trim()), true)?;
    let rows = eventually("the database to run", || {
        Ok(m.kubectl(0, &["exec", "db-0", "--", "cat", "/data/rows"]).ok())
    })?;
    assert_eq!(rows, "10\n");
    Ok(())
}
