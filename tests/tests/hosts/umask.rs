//! The modes of a node's files do not depend on the umask with which it was started.

use super::pod_on;
use crate::doctor::sh;
use anyhow::{Result, ensure};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, umask};
use orlop_tests::{Machines, Running, eventually};
use std::process::Stdio;

const MASKS: [u32; 3] = [0o000, 0o027, 0o077];

const PODS: &str = "
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {key: value}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: user}
spec:
  selector: {matchLabels: {app: user}}
  template:
    metadata: {labels: {app: user}}
    spec:
      securityContext: {runAsUser: 1000, runAsGroup: 1000}
      terminationGracePeriodSeconds: 0
      containers:
      - name: c
        image: busybox
        imagePullPolicy: Never
        command: [sleep, '3600']
        env: [{name: PASSWORD, value: swordfish}]
        volumeMounts:
        - {name: settings, mountPath: /new/parent/settings}
        - {name: empty, mountPath: /empty}
        - {name: empty, mountPath: /sub, subPath: a/b}
        - {name: host, mountPath: /host}
        - {name: host-directory, mountPath: /host-directory}
        - {name: host-file, mountPath: /host-file}
        - {name: claim, mountPath: /claim}
      volumes:
      - {name: settings, configMap: {name: settings, items: [{key: key, path: nested/key}]}}
      - {name: empty, emptyDir: {}}
      - {name: host, hostPath: {path: HOST/created, type: DirectoryOrCreate}}
      - {name: host-directory, hostPath: {path: HOST/created/parent/directory, type: DirectoryOrCreate}}
      - {name: host-file, hostPath: {path: HOST/file, type: FileOrCreate}}
      - name: claim
        ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}}
";

const MODES: [(&str, &str); 19] = [
    ("/", "755"),
    ("/bin", "755"),
    ("/etc", "755"),
    ("/etc/resolv.conf", "644"),
    ("/etc/hosts", "644"),
    ("/etc/hostname", "644"),
    ("/dev/termination-log", "666"),
    ("/dev/shm", "1777"),
    ("/var/run/secrets/kubernetes.io/serviceaccount/ca.crt", "644"),
    ("/new/parent", "755"),
    ("/new/parent/settings/nested", "755"),
    ("/new/parent/settings/nested/key", "644"),
    ("/empty", "777"),
    ("/empty/a", "777"),
    ("/sub", "777"),
    ("/host/parent", "755"),
    ("/host-directory", "755"),
    ("/host-file", "644"),
    ("/claim", "777"),
];

#[test]
fn modes_are_the_same_under_any_umask() -> Result<()> {
    let mut m = Machines::new(1, 2)?;

    // The other threads of this process keep their umask.
    unshare(CloneFlags::CLONE_FS)?;
    for (at, mask) in (0..).zip(MASKS) {
        let before = umask(Mode::from_bits_truncate(mask));
        let started = if at == 0 { m.bootstrap() } else { m.join_worker(at, &m.token(&[])?) };
        umask(before);
        started?;
    }
    m.apply(0, &PODS.replace("HOST", &m.dir().to_string_lossy()))?;
    m.wait_for(0, &["daemonset", "user"], "{.status.numberReady}", "3")?;

    let paths = MODES.map(|(path, _)| path).join(" ");
    let expected = MODES.map(|(path, mode)| format!("{path} {mode}\n")).concat() + "0022\n0022";
    let script = format!("stat -L -c '%n %a' {paths}; umask; awk '/Umask/ {{ print $2 }}' /proc/1/status");
    for at in 0..3 {
        let modes = m.kubectl(0, &["exec", &pod_on(&m, at)?, "--", "sh", "-c", &script])?;
        ensure!(modes.trim() == expected, "{}:\n{modes}", m.name(at));
    }

    secrets_are_private(&m)
}

/// Checks the master, which was started under umask 000.
fn secrets_are_private(m: &Machines) -> Result<()> {
    let modes = sh(m, 0, "stat -c %a . pki admin.kubeconfig $(find pki -name '*.key' -type f) | uniq")?;
    ensure!(modes.trim() == "700\n600", "{modes}");

    // While a command runs in a container, its environment is in a file.
    let mut exec = m.kubectl_command(0);
    exec.args(["exec", "--stdin", &pod_on(m, 0)?, "--", "cat"]).stdin(Stdio::piped());
    let _exec = Running(exec.spawn()?);

    let run = r#"/run/orlop/$(printf %s "$(pwd -P)" | sha256sum | cut -c-12)"#;
    let search = format!("find {run}/sandboxes -name process.json -exec grep -l swordfish {{}} +");
    let file = eventually("the exec to start", || Ok(sh(m, 0, &search).ok().filter(|it| !it.is_empty())))?;

    let as_nobody = "setpriv --reuid=65534 --regid=65534 --clear-groups";
    sh(m, 0, &format!("! {as_nobody} test -r {}", file.trim()))?;
    let writable =
        sh(m, 0, &format!(r"find {run} -xdev ! -type l -exec {as_nobody} test -w {{}} \; -print"))?;
    ensure!(writable.is_empty(), "{writable}");
    Ok(())
}
