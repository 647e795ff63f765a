//! Commands that end a node's containers, and the procedures of the manual that use them.

use anyhow::{Result, ensure};
use orlop_tests::{Cluster, Driver, Machines, eventually};
use std::fs;
use std::path::{Path, PathBuf};

/// What [`Database`] writes when it is stopped in good order.
const CLOSED: &str = "hook\nclosed\nsidecar\n";

/// A pod that takes longer to close than a force-deleted pod may, and records how it was stopped.
struct Database {
    directory: PathBuf,
}

impl Database {
    fn on_worker(machines: &Machines) -> Result<Self> {
        Self::create(machines.dir(), "worker-1", |manifest| machines.apply(0, manifest))
    }

    /// An empty `node` leaves the choice to the scheduler.
    fn create(parent: &Path, node: &str, apply: impl FnOnce(&str) -> Result<()>) -> Result<Self> {
        let directory = parent.join("db");
        let path = directory.display();
        let container = "image: busybox, imagePullPolicy: Never, volumeMounts: [{name: d, mountPath: /d}]";
        let manifest = format!(
            r#"
apiVersion: v1
kind: Pod
metadata: {{name: db}}
spec:
  nodeName: "{node}"
  volumes: [{{name: d, hostPath: {{path: "{path}", type: DirectoryOrCreate}}}}]
  initContainers:
    - {{name: proxy, restartPolicy: Always, {container},
       command: [sh, -c, "trap 'echo sidecar >> /d/log; exit' TERM; sleep 9999 & wait"]}}
  containers:
    - {{name: db, {container}, lifecycle: {{preStop: {{exec: {{command: [sh, -c, "echo hook >> /d/log"]}}}}}},
       command: [sh, -c, "trap 'sleep 3; echo closed >> /d/log; exit' TERM; : > /d/log; sleep 9999 & wait"]}}
"#
        );
        apply(&manifest)?;

        let database = Self { directory };
        database.wait_open()?;
        Ok(database)
    }

    fn wait_open(&self) -> Result<()> {
        eventually("the database to open", || Ok(self.directory.join("log").exists().then_some(())))
    }

    /// Returns the log, and removes it so that the next start shows.
    fn take_log(&self) -> Result<String> {
        let log = fs::read_to_string(self.directory.join("log"))?;
        fs::remove_file(self.directory.join("log"))?;
        Ok(log)
    }
}

/// Runs a command on a host, and returns its standard error.
fn succeed(machines: &Machines, at: u8, args: &[&str]) -> Result<String> {
    let out = machines.orlop(at, args)?;
    ensure!(out.success, "`orlop {}` failed: {}\n{}", args.join(" "), out.stderr, machines.log_tail(at));
    Ok(out.stderr)
}

/// Returns the mounts of the pods of a host.
fn pod_mounts(machines: &Machines, at: u8) -> Result<Vec<String>> {
    let below = ["containers/", "node/pods/", "node/kubelet/pods/"].map(|it| machines.data(at).join(it));
    let table = fs::read_to_string("/proc/mounts")?;
    let mounts = table.lines().filter(|line| below.iter().any(|it| line.contains(&*it.to_string_lossy())));
    Ok(mounts.map(str::to_owned).collect())
}

#[test]
fn every_command_that_ends_containers_lets_them_close() -> Result<()> {
    let mut machines = Machines::start(1, 1)?;
    let database = Database::on_worker(&machines)?;
    ensure!(!pod_mounts(&machines, 1)?.is_empty());

    let url = machines.url(0);
    let token = machines.token(&[])?;
    let commands: [(bool, &[&str], &str); 5] = [
        (true, &["stop"], CLOSED),
        (false, &["stop"], CLOSED),
        (false, &["reset", "--keep-images"], CLOSED),
        (true, &["stop", "--kill"], ""),
        (false, &["rejoin", "--server", &url, "--token", &token], CLOSED),
    ];
    for (round, (is_running, command, expected)) in commands.into_iter().enumerate() {
        if round > 0 {
            machines.restart(&[1])?;
            database.wait_open()?;
        }
        if !is_running {
            machines.kill(1)?;
        }

        let progress = succeed(&machines, 1, command)?;
        assert_eq!(database.take_log()?, expected, "{command:?}");
        assert_eq!(
            progress.contains("stopped pod default/db"),
            expected == CLOSED,
            "{command:?}: {progress}"
        );
        assert_eq!(pod_mounts(&machines, 1)?, [""; 0], "{command:?}");

        if is_running {
            // Collects its exit status.
            machines.kill(1)?;
        }
    }
    succeed(&machines, 1, &["stop"]).map(drop)
}

#[test]
fn containers_in_containerd_close_too() -> Result<()> {
    let mut c = Cluster::on(Driver::Containerd, &[])?;
    let database = Database::create(c.dir(), "", |manifest| c.apply(manifest).map(drop))?;

    c.orlop(&["stop"])?;
    assert_eq!(database.take_log()?, CLOSED);
    // Fails unless it has exited with success, after which `Restart=on-failure` does not start it again.
    c.stop()?;

    c.restart()?;
    database.wait_open()?;
    c.kill()?;
    c.orlop(&["reset"])?;
    assert_eq!(database.take_log()?, CLOSED);
    Ok(())
}

#[test]
fn a_worker_that_is_newer_than_a_restored_backup_returns() -> Result<()> {
    let mut machines = Machines::new(1, 1)?;
    machines.bootstrap()?;
    let backups = machines.dir().join("backups").display().to_string();
    succeed(&machines, 0, &["backup", "create", &backups, "--unencrypted"])?;

    machines.join_worker(1, &machines.token(&[])?)?;
    machines.wait_ready(1)?;
    let database = Database::on_worker(&machines)?;

    succeed(&machines, 0, &["stop"])?;
    machines.kill(0)?;
    succeed(&machines, 0, &["backup", "restore", &backups])?;
    machines.restart(&[0])?;
    machines.wait_ready(1)?;

    eventually("the newer pod to stop", || Ok(pod_mounts(&machines, 1)?.is_empty().then_some(())))?;
    assert_eq!(database.take_log()?, CLOSED);

    // A deletion still holds.
    machines.kubectl(0, &["delete", "node", "worker-1"])?;
    crate::doctor::reports(|args| machines.orlop(1, args), "node-deleted", "its Node was deleted")?;
    ensure!(!machines.try_kubectl(0, &["get", "node", "worker-1"])?.success);
    Ok(())
}

const STATEFUL_SET: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates:
    - {metadata: {name: d}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - {name: c, image: busybox, imagePullPolicy: Never, command: [sleep, "9999"], volumeMounts: [{name: d, mountPath: /d}]}
"#;

/// Runs a script in the StatefulSet's pod, as soon as that is possible.
fn exec(machines: &Machines, script: &str) -> Result<String> {
    eventually("the pod to run a command", || {
        let out = machines.try_kubectl(0, &["exec", "db-0", "--", "sh", "-c", script])?;
        Ok(out.success.then_some(out.stdout))
    })
}

/// Follows "Delete or rename a node" in `docs/operating/clusters.md`.
#[test]
fn the_only_master_is_renamed_and_keeps_its_data() -> Result<()> {
    let mut machines = Machines::start(1, 0)?;
    machines.apply(0, STATEFUL_SET)?;
    exec(&machines, "echo precious > /d/file")?;

    succeed(&machines, 0, &["stop"])?;
    assert_eq!(pod_mounts(&machines, 0)?, [""; 0]);
    machines.kill(0)?;
    machines.restart(&[0])?;
    assert_eq!(exec(&machines, "cat /d/file")?, "precious\n");

    machines.kubectl(0, &["drain", "master-1", "--ignore-daemonsets"])?;
    machines.kubectl(0, &["delete", "node", "master-1"])?;
    succeed(&machines, 0, &["stop"])?;
    machines.kill(0)?;
    succeed(&machines, 0, &["reset", "--keep-images"])?;

    machines.spawn_server(0, &["--node-name", "shop"])?;
    machines.wait_for(0, &["node", "shop"], "{.status.conditions[?(@.type=='Ready')].status}", "True")?;
    let doctor = machines.orlop(0, &["doctor"])?.stdout;
    ensure!(doctor.contains("its node, master-1, does not exist"), "{doctor}");

    succeed(&machines, 0, &["volume", "undelete", "default/d-db-0"])?;
    assert_eq!(exec(&machines, "cat /d/file")?, "precious\n");

    let doctor = machines.orlop(0, &["doctor"])?.stdout;
    ensure!(!doctor.contains("stay Pending"), "{doctor}");
    Ok(())
}
