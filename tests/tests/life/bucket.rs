//! A server of S3's API that checks signatures: `rclone serve s3`.

use anyhow::{Context, Result};
use orlop_tests::{Machines, Running, capture, eventually, succeed};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const ID: &str = "backups";
const SECRET: &str = "not-to-be-shown-anywhere";

/// Debian's rclone is too old to have `serve s3`.
fn rclone() -> Result<PathBuf> {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("rclone");
    let serves = |program: &PathBuf| {
        capture(Command::new(program).args(["serve", "s3", "--help"]))
            .is_ok_and(|out| out.stdout.contains("--auth-key"))
    };
    if let Some(program) = ["rclone".into(), directory.join("bin/rclone")].into_iter().find(serves) {
        return Ok(program);
    }
    succeed(
        Command::new("micromamba")
            .args(["create", "-yq", "-c", "conda-forge", "rclone", "-p"])
            .arg(&directory),
    )
    .context("this test needs rclone 1.65 or later, or micromamba to install it")?;
    Ok(directory.join("bin/rclone"))
}

/// Has the bucket `shelf`.
pub(crate) struct Bucket {
    pub(crate) directory: PathBuf,
    url: String,
    _server: Running,
}

impl Bucket {
    pub(crate) fn start(machines: &Machines, at: u8) -> Result<Self> {
        let (root, address) = (machines.dir().join("s3"), format!("{}:9000", machines.address(at)));
        std::fs::create_dir_all(root.join("shelf"))?;
        let mut command = machines.lan().command(at, rclone()?);
        command
            .args([
                "serve",
                "s3",
                "--dir-cache-time=0",
                "--addr",
                &address,
                "--auth-key",
                &format!("{ID},{SECRET}"),
            ])
            .arg(&root);
        let server = Running(command.env("HOME", machines.dir()).stderr(Stdio::null()).spawn()?);
        let url = format!("http://{address}");
        eventually("the bucket to answer", || {
            Ok(capture(machines.lan().command(at, "curl").args(["-s", &url]))?.success.then_some(()))
        })?;
        Ok(Self { directory: root.join("shelf"), url, _server: server })
    }

    pub(crate) fn tell<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command
            .env("AWS_ENDPOINT_URL", &self.url)
            .env("AWS_ACCESS_KEY_ID", ID)
            .env("AWS_SECRET_ACCESS_KEY", SECRET)
    }
}
