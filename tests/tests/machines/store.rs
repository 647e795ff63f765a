//! The store of real masters: the etcd API, encryption, snapshots and an external etcd.

use anyhow::{Result, ensure};
use orlop_etcd::{Cluster, EtcdStore};
use orlop_store_suite::history::Recorder;
use orlop_tests::{Machines, Running, TIMEOUT, binary, eventually, succeed};
use std::fs;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

fn store(machines: &Machines, at: u8, line: &str) -> Result<String> {
    let out = machines.orlop(at, &format!("store {line}").split(' ').collect::<Vec<_>>())?;
    ensure!(out.success, "orlop store {line}: {}{}", out.stdout, out.stderr);
    Ok(out.stdout)
}

/// Runs `orlop LINE`, which must fail with this message.
fn refused(machines: &Machines, at: u8, line: &str, said: &str) -> Result<()> {
    let out = machines.orlop(at, &line.split(' ').collect::<Vec<_>>())?;
    ensure!(!out.success && out.stderr.contains(said), "orlop {line}: {}{}", out.stdout, out.stderr);
    Ok(())
}

fn kubectl(machines: &Machines, at: u8, line: &str) -> Result<String> {
    machines.kubectl(at, &line.split(' ').collect::<Vec<_>>())
}

fn encrypt_with(machines: &Machines, names: &[&str]) -> Result<()> {
    let keys: Vec<_> = names
        .iter()
        .map(|name| format!("{{name: {name}, secret: {}}}", name.repeat(32)[..32].to_owned()))
        .collect();
    let resources =
        format!("[{{resources: [secrets], providers: [{{aesgcm: {{keys: [{}]}}}}]}}]", keys.join(", "));
    let text = format!(
        "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources: {resources}\n"
    );
    Ok(fs::write(machines.dir().join("keys.yaml"), text)?)
}

/// Clients of the etcd API keep working while each master is killed in turn, and their history stays linearizable.
fn record(machines: &mut Machines) -> Result<()> {
    let read = |name: &str| fs::read_to_string(machines.data(0).join("pki").join(name));
    let tls = orlop_pki::mutual(
        &read("ca.crt")?,
        &orlop_pki::Pair { certificate: read("admin.crt")?, key: read("admin.key")? },
    )?;
    let urls: Vec<_> = (0..3).map(|at| format!("https://{}:2379", machines.address(at))).collect();
    let (begun, mut recorder) = (Instant::now(), None);
    for victim in 0..3 {
        let pid = nix::unistd::Pid::from_raw(machines.pid(victim).unwrap_or(u32::MAX >> 1).cast_signed());
        machines.on(0, async || {
            let cluster = Cluster::new(&urls, Some(&tls)).map_err(anyhow::Error::msg)?;
            let store = EtcdStore::open(cluster, "/test/", Default::default(), Default::default()).await?;
            let recorder = &*recorder.get_or_insert_with(|| {
                Recorder::new(orlop_store::Store::revision(&store), move || begun.elapsed())
            });
            let writes = recorder.history().writes();
            let act = async |until| {
                while recorder.history().writes() < writes + until {
                    recorder.act(&store, rand::random()).await;
                }
            };
            let clients = async {
                let killer = async {
                    act(30).await;
                    nix::sys::signal::kill(pid, nix::sys::signal::SIGKILL)
                };
                tokio::join!(killer, act(90), act(90), act(90)).0?;
                while recorder.read(&store).await.is_none() || !recorder.history().is_whole() {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                anyhow::Ok(())
            };
            tokio::select! {
                done = tokio::time::timeout(TIMEOUT, clients) => done?,
                ended = recorder.follow(&store, 0) => anyhow::bail!("the watch has ended: {ended:?}"),
            }
        })?;
        machines.kill(victim)?;
        machines.restart(&[victim])?;
    }
    recorder.map_or(Ok(()), |recorder| recorder.history().check(Duration::ZERO)).map_err(anyhow::Error::msg)
}

#[test]
fn masters_serve_etcd_encrypt_secrets_and_restore_snapshots() -> Result<()> {
    let mut machines = Machines::new(3, 0)?;
    encrypt_with(&machines, &["old"])?;
    machines.serving =
        vec![format!("--encryption-provider-config={}", machines.dir().join("keys.yaml").display())];
    machines.bootstrap()?;
    machines.join_master(1)?;
    machines.join_master(2)?;
    record(&mut machines)?;
    let status = machines.etcdctl(0, "endpoint status --cluster")?;
    let rows: Vec<Vec<&str>> = status.lines().map(|line| line.split(", ").collect()).collect();
    let (Some(leader), Some(next)) =
        (rows.iter().position(|row| row[4] == "true"), rows.iter().find(|row| row[4] == "false"))
    else {
        anyhow::bail!("{status}");
    };
    ensure!(
        rows.len() == 3
            && machines.etcdctl(leader as u8, &format!("move-leader {}", next[1]))?.contains("transferred"),
        "{status}"
    );
    let hashes = machines.etcdctl(1, "endpoint hashkv --cluster --rev=100")?;
    let hashes: Vec<_> = hashes.lines().filter_map(|line| line.split(", ").nth(1)).collect();
    ensure!(hashes.len() == 3 && hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");

    kubectl(&machines, 1, "create secret generic word --from-literal=word=abc")?;
    let stored = || machines.etcdctl(2, "get /registry/secrets/default/word -w fields");
    ensure!(stored()?.contains("orl:enc:1:old:") && !stored()?.contains("YWJj"), "{}", stored()?);
    for keys in [["old", "new"], ["new", "old"]] {
        let taken = |at| {
            Ok(fs::read_to_string(machines.data(at).with_file_name("log"))?
                .matches("loaded new encryption keys")
                .count())
        };
        let before: Vec<usize> = (0..3).map(taken).collect::<Result<_>>()?;
        encrypt_with(&machines, &keys)?;
        eventually("all masters to have the keys", || {
            Ok((0..3).all(|at| taken(at).is_ok_and(|now| now > before[usize::from(at)])).then_some(()))
        })?;
    }
    ensure!(store(&machines, 0, "encryption status")?.contains("do not match the encryption configuration"));
    ensure!(
        !store(&machines, 0, "encryption rewrite")?.contains("old") && stored()?.contains("orl:enc:1:new:")
    );
    encrypt_with(&machines, &["new"])?;

    let snapshot = machines.dir().join("snapshot").display().to_string();
    ensure!(store(&machines, 1, &format!("snapshot save {snapshot}"))?.contains("the checksum is right"));
    kubectl(&machines, 1, "create configmap later")?;
    refused(&machines, 0, &format!("store snapshot restore {snapshot}"), "stop its service first")?;
    (0..3).try_for_each(|at| machines.power_off(at))?;
    store(&machines, 0, &format!("snapshot restore {snapshot}"))?;
    refused(&machines, 0, "store snapshot restore /etc/passwd", "not a snapshot")?;
    let keyless = format!(
        "10s {} server --runtime=runc --node-name=master-1 --data-dir",
        orlop_tests::binary()?.display()
    );
    let out = orlop_tests::capture(
        machines.lan().command(0, "timeout").args(keyless.split(' ')).arg(machines.data(0)),
    )?;
    ensure!(out.stderr.contains("is encrypted with the key `new`"), "{}", out.stderr);
    machines.restart(&[0])?;
    ensure!(!machines.try_kubectl(0, &["get", "configmap", "later"])?.success);
    kubectl(&machines, 0, "delete node master-2 master-3")?;
    let volume = machines.data(1).join("volumes/kept");
    fs::write(&volume, "precious")?;
    let rejoin = |token: &str| format!("rejoin --server={} --token={token}", machines.url(0));
    refused(&machines, 1, &rejoin(&machines.token(&["--ttl=0s"])?), "does not know this token")?;
    ensure!(machines.data(1).join("store").is_dir());
    let out = machines.orlop(1, &rejoin(&machines.token(&["--master"])?).split(' ').collect::<Vec<_>>())?;
    ensure!(out.success, "{}", out.stderr);
    machines.restart(&[1])?;
    ensure!(volume.is_file() && !machines.data(1).join("rejoin.json").exists());
    ensure!(kubectl(&machines, 1, "get secret word -o jsonpath={.data.word}")? == "YWJj");
    Ok(())
}

#[test]
fn a_cluster_moves_to_an_etcd_and_back() -> Result<()> {
    let mut machines = Machines::new(2, 1)?;
    machines.bootstrap()?;
    machines.join_worker(2, &machines.token(&[])?)?;
    // A worker that remembers revisions of another store must not wait for them.
    let runs_a_pod = |machines: &Machines, at, name: &str| {
        let overrides = r#"--overrides={"spec":{"nodeName":"worker-1"}}"#;
        let line = format!("run {name} --image=busybox --image-pull-policy=Never {overrides} -- sleep 600");
        eventually("a pod to be taken", || Ok(kubectl(machines, at, &line).ok()))?;
        kubectl(machines, at, &format!("wait --for=condition=Ready pod/{name} --timeout=90s")).map(drop)
    };
    runs_a_pod(&machines, 0, "first")?;
    (0..8).try_for_each(|n| {
        kubectl(&machines, 0, &format!("label node worker-1 --overwrite n={n}")).map(drop)
    })?;

    let (url, directory) = (format!("http://{}:12379", machines.address(2)), machines.dir().join("etcd"));
    let mut etcd = machines.lan().command(2, "etcd");
    etcd.args(["--listen-client-urls", &url, "--advertise-client-urls", &url, "--data-dir"])
        .arg(directory)
        .stderr(Stdio::null());
    let (flag, to) =
        (format!("--etcd-servers={url}"), |place| format!("migrate --to {place} --etcd-servers={url}"));
    machines.kill(0)?;
    refused(&machines, 0, &format!("store {}", to("etcd")), "cannot reach etcd")?;
    refused(&machines, 0, &format!("server {flag}"), "orlop store migrate --to etcd")?;
    let _etcd = Running(etcd.spawn()?);
    eventually("the move to etcd", || Ok(store(&machines, 0, &to("etcd")).ok()))?;
    refused(&machines, 0, "server", "pass --etcd-servers")?;
    machines.serving = vec![flag.clone()];
    machines.restart(&[0])?;
    refused(&machines, 1, &format!("server --runtime=runc {flag}"), "already holds a cluster under /orlop/")?;
    machines.join_master(1)?;
    runs_a_pod(&machines, 1, "second")?;

    // A master of an external etcd takes scheduled backups, which are restored like any other.
    let backups = machines.dir().join("backups").display().to_string();
    machines.kill(0)?;
    machines.serving.extend([format!("--backup-to={backups}"), "--backup-unencrypted".to_owned()]);
    machines.restart(&[0])?;
    machines.wait_for(0, &["configmap", "-n", "kube-system", "orlop-backup"], "{.data.lacksKey}", "false")?;
    let verified = succeed(Command::new(binary()?).args(["backup", "verify", &backups]))?;
    ensure!(verified.contains("is intact"), "{verified}");

    machines.kill(0)?;
    machines.kill(1)?;
    store(&machines, 0, &to("orlop"))?;
    machines.serving.clear();
    machines.restart(&[0])?;
    runs_a_pod(&machines, 0, "third")?;
    let restarts = kubectl(&machines, 0, "get pods -o jsonpath={..restartCount}")?;
    ensure!(restarts == "0 0 0", "{restarts}");
    Ok(())
}
