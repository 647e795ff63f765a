//! Backups in MinIO, with Object Lock, and in `rclone serve s3`, both behind self-signed certificates.

use anyhow::{Result, ensure};
use orlop_tests::{Cluster, Running, binary, capture, eventually, succeed};
use std::fs;
use std::process::Stdio;

const ID: &str = "identifier";
const SECRET: &str = "secret-access-key";
const CREATE_LOCKED_BUCKET: &str = "
import botocore.session, os
s3 = botocore.session.get_session().create_client('s3', 'us-east-1', endpoint_url=os.environ['AWS_ENDPOINT_URL'])
s3.create_bucket(Bucket='backups', ObjectLockEnabledForBucket=True)
rule = {'DefaultRetention': {'Mode': 'COMPLIANCE', 'Days': 1}}
s3.put_object_lock_configuration(Bucket='backups', ObjectLockConfiguration={'ObjectLockEnabled': 'Enabled', 'Rule': rule})
";

#[test]
fn backups_are_created_pruned_and_verified() -> Result<()> {
    orlop_tests::install::apt(&["openssl", "python3-botocore"])?;
    let programs = orlop_tests::install::conda("s3-servers", &["minio-server", "rclone"])?.join("bin");
    let cluster = Cluster::start()?;
    let at = |name: &str| cluster.dir().join(name);
    ["certs", "minio", "rclone/backups"].into_iter().try_for_each(|name| fs::create_dir_all(at(name)))?;
    crate::images::self_signed(&at("certs/public.crt"), &at("certs/private.key"))?;
    fs::write(at("backup.key"), "a secret that has more than thirty-two bytes")?;

    let mut minio = cluster.command(programs.join("minio"));
    minio.args(["server", "--quiet", "--address=127.0.0.1:9000", "--certs-dir=certs", "minio"]);
    minio.envs([
        ("MINIO_ROOT_USER", ID),
        ("MINIO_ROOT_PASSWORD", SECRET),
        ("MINIO_UPDATE", "off"),
        ("MINIO_BROWSER", "off"),
    ]);
    let _minio = Running(minio.current_dir(cluster.dir()).stderr(Stdio::null()).spawn()?);
    let mut rclone = cluster.command(programs.join("rclone"));
    rclone.args([
        "serve",
        "s3",
        "--addr=127.0.0.1:9001",
        "--cert=certs/public.crt",
        "--key=certs/private.key",
    ]);
    rclone.args(["--dir-cache-time=0", &format!("--auth-key={ID},{SECRET}"), "rclone"]);
    let _rclone = Running(rclone.current_dir(cluster.dir()).stderr(Stdio::null()).spawn()?);

    let with_access = |program: &std::path::Path, port: u16| {
        let mut command = cluster.command(program);
        command.current_dir(cluster.dir()).env("AWS_ENDPOINT_URL", format!("https://127.0.0.1:{port}"));
        command.envs([
            ("AWS_ACCESS_KEY_ID", ID),
            ("AWS_SECRET_ACCESS_KEY", SECRET),
            ("AWS_CA_BUNDLE", "certs/public.crt"),
        ]);
        command
    };
    let mut create = with_access("/usr/bin/python3".as_ref(), 9000);
    create.args(["-c", CREATE_LOCKED_BUCKET]);
    eventually("MinIO to create the bucket", || Ok(capture(&mut create)?.success.then_some(())))?;

    let orlop = binary()?.canonicalize()?;
    for port in [9000, 9001] {
        let backup = |arguments: &[&str]| {
            succeed(with_access(&orlop, port).arg("backup").args(arguments).arg("s3://backups/a b+c"))
        };
        eventually("the server to list the bucket", || Ok(backup(&["list"]).ok()))?;
        for _ in 0..2 {
            backup(&["create", "--key=backup.key", "--keep=1"])?;
        }
        let listed = backup(&["list"])?;
        ensure!(listed.matches(".tar.zst.enc").count() == 1, "{listed}");
        backup(&["verify", "--key=backup.key"])?;
    }
    Ok(())
}
