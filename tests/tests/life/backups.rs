//! A master and its disk are lost, and it is restored from a bucket.

use crate::life::bucket::Bucket;
use crate::life::{kubectl_with, orlop, passed, refused, sleeper, words};
use anyhow::{Context, Result, ensure};
use orlop_tests::{Machines, Output, binary, capture, eventually, repository, succeed};
use std::fs;
use std::process::Command;

const WORKER: u8 = 1;
const ENCRYPTION: &str = "{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, resources: [{resources: [secrets], \
                          providers: [{aesgcm: {keys: [{name: one, secret: MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=}]}}]}]}";

/// `orlop backup LINE` on the master, in the test's directory.
fn command(machines: &Machines, bucket: &Bucket, line: &str) -> Result<Command> {
    let mut command = machines.lan().command(0, binary()?);
    bucket
        .tell(&mut command)
        .arg("backup")
        .args(words(line))
        .current_dir(machines.dir())
        .env("ORLOP_DATA_DIR", machines.data(0));
    Ok(command)
}

#[test]
fn a_cluster_is_restored_from_a_bucket() -> Result<()> {
    let mut machines = Machines::new(1, 1)?;
    let dir = machines.dir().to_owned();
    for (file, text) in [
        ("encryption", ENCRYPTION),
        ("key", &"k".repeat(44)),
        ("other", &"o".repeat(44)),
        ("short", "secret"),
    ] {
        fs::write(dir.join(file), text)?;
    }
    let flags = |encryption: &str| vec![format!("--encryption-provider-config={encryption}")];
    machines.serving = flags(&dir.join("encryption").to_string_lossy());
    machines.serving.extend(
        ["--backup-keep=2", "--backup-unencrypted", "--backup-schedule=@every 4s"].map(str::to_owned),
    );
    machines.serving.push(format!("--backup-to={}", dir.join("scheduled").display()));
    machines.bootstrap()?;
    machines.join_worker(WORKER, &machines.token(&[])?)?;
    let bucket = Bucket::start(&machines, WORKER)?;
    let backup = |machines: &Machines, line: &str| -> Result<Output> {
        capture(&mut command(machines, &bucket, line)?)
    };
    machines.wait_ready(WORKER)?;
    sleeper(&machines, WORKER)?;
    machines.kubectl(0, &words("create secret generic kept --from-literal=word=hello"))?;
    // The restored keys must be the current ones.
    orlop(&machines, 0, "certs rotate ca")?;
    let copied = dir.join("copied");
    fs::copy(machines.data(0).join("admin.kubeconfig"), &copied)?;
    let container = "get pod sleeper -o jsonpath={.status.containerStatuses[0].containerID}";
    let running = machines.kubectl(0, &words(container))?;

    let mut seen = std::collections::BTreeSet::new();
    eventually("the schedule to take three backups and keep two", || {
        let listed = passed(backup(&machines, "list scheduled")?)?;
        seen.extend(listed.lines().skip(1).map(str::to_owned));
        Ok((seen.len() >= 3 && listed.lines().count() == 3).then_some(()))
    })?;
    machines.wait_for(0, &words("configmap -n kube-system orlop-backup"), "{.data.error}", "")?;

    refused(backup(&machines, "create s3://shelf/lab --key short")?, "head -c 32")?;
    refused(backup(&machines, "create s3://missing --key key")?, "create the bucket first")?;
    let denied =
        capture(command(&machines, &bucket, "list s3://shelf/lab")?.env("AWS_SECRET_ACCESS_KEY", "wrong"))?;
    ensure!(!denied.stderr.contains("X-Amz"), "{}", denied.stderr);
    refused(denied, "AWS_SECRET_ACCESS_KEY")?;
    for _ in 0..2 {
        ensure!(passed(backup(&machines, "create s3://shelf/lab --key key --keep 1")?)?.contains("verified"));
    }
    machines.kubectl(0, &words("create configmap later"))?;
    let stored: Vec<_> = fs::read_dir(bucket.directory.join("lab"))?.collect::<Result<_, _>>()?;
    let bytes = fs::read(stored.first().filter(|_| stored.len() == 1).context("not one backup")?.path())?;
    fs::write(dir.join("cut.tar.zst.enc"), bytes.split_last().context("it is empty")?.1)?;
    refused(backup(&machines, "verify cut.tar.zst.enc --key key")?, "damaged")?;
    refused(backup(&machines, "verify s3://shelf/lab")?, "--key")?;
    refused(backup(&machines, "verify s3://shelf/lab --key other")?, "does not match this backup")?;
    refused(backup(&machines, "restore s3://shelf/lab --key key")?, "stop its service first")?;

    machines.power_off(0)?;
    fs::remove_dir_all(machines.data(0))?;
    fs::remove_file(dir.join("encryption"))?;
    let said = passed(backup(&machines, "restore s3://shelf/lab --key key")?)?;
    let encryption =
        said.split_whitespace().find(|word| word.ends_with("encryption.yaml")).context(said.clone())?;
    machines.serving = flags(encryption);
    machines.restart(&[0])?;
    let get = |line: &str| passed(kubectl_with(&machines, &copied, line)?);
    ensure!(get("get secret kept -o jsonpath={.data.word}")? == "aGVsbG8=");
    refused(machines.try_kubectl(0, &words("get configmap later"))?, "NotFound")?;
    eventually("the worker to answer", || Ok(get("exec sleeper -- true").ok()))?;
    ensure!(get(container)? == running);
    get("delete pod sleeper --timeout=60s")?;
    sleeper(&machines, WORKER)
}

#[test]
fn a_backup_of_format_1_stays_usable() -> Result<()> {
    let directory = repository().join("tests/fixtures/backup");
    let said =
        succeed(Command::new(binary()?).current_dir(directory).args(words("backup verify . --key key")))?;
    ensure!(said.contains("is intact"), "{said}");
    Ok(())
}

#[test]
fn a_backup_with_volumes_stays_usable() -> Result<()> {
    let directory = repository().join("tests/fixtures/backup");
    let output = succeed(
        Command::new(binary()?).current_dir(directory).args(words("backup verify volumes --key key")),
    )?;
    ensure!(output.contains("volume default/data: 216 bytes"), "{output}");
    Ok(())
}

#[test]
fn a_backup_in_the_age_format_stays_usable() -> Result<()> {
    let directory = repository().join("tests/fixtures/backup");
    succeed(Command::new(binary()?).current_dir(directory).args(words("backup verify age --key key")))
        .map(drop)
}
