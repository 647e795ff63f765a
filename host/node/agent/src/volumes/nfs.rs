//! `nfs`: an NFS export, mounted for each pod by the host's `mount.nfs`.

use super::error::SetupError;
use super::kind::{Context, Kind, Prepared};
use super::mounted::{Access, Place};
use super::teardown::is_mount;
use crate::pod::model::spec_of;
use async_trait::async_trait;
use orlop_types::core::v1::NFSVolumeSource;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::Command;

/// Kept short because the deletion of a pod waits for a mount in progress.
const TIMEOUT: Duration = Duration::from_secs(20);

#[async_trait]
impl Kind for NFSVolumeSource {
    async fn prepare(&self, cx: &Context<'_>) -> Prepared {
        let (path, read_only) = (mount_point(cx), self.read_only == Some(true) || cx.is_read_only());
        let server = if self.server.parse::<std::net::Ipv6Addr>().is_ok() {
            format!("[{}]", self.server)
        } else {
            self.server.clone()
        };
        let source = format!("{server}:{}", self.path);
        // Disable the retries of `mount.nfs`, because the node retries itself.
        let options: Vec<String> = cx
            .mount_options()
            .into_iter()
            .chain(["retry=0".into()])
            .chain(read_only.then(|| "ro".into()))
            .collect();
        mount(&source, &path, &options.join(","))
            .await
            .map_err(|error| SetupError::Nfs { export: source, source: error })?;
        Ok((
            Place { path, access: if read_only { Access::ReadOnly } else { Access::Writable } },
            Box::new(|| Ok(())),
        ))
    }
}

/// A claim is mounted under the name of its PersistentVolume, except in a pod of release 0.1 or if that name is taken.
fn mount_point(cx: &Context<'_>) -> PathBuf {
    let path = cx.path("nfs");
    let Some(bound) = cx.bound else { return path };
    cx.set.publish(cx.uid, &["nfs"]);
    let mut volumes = spec_of(cx.pod).volumes.iter().flatten();
    let is_taken = volumes.any(|other| other.name == bound.name && other.name != cx.name);
    let is_published = path.parent().is_some_and(Path::is_symlink);
    if is_published && !is_taken { path.with_file_name(&bound.name) } else { path }
}

async fn mount(source: &str, target: &Path, options: &str) -> io::Result<()> {
    if is_mount(target)? {
        return Ok(());
    }
    if source.starts_with('-') {
        return Err(io::Error::other("invalid server name"));
    }
    std::fs::create_dir_all(target)?;
    let run = Command::new("/sbin/mount.nfs")
        .arg(source)
        .arg(target)
        .args(["-n", "-o", options])
        .kill_on_drop(true)
        .output();
    let output = match tokio::time::timeout(TIMEOUT, run).await {
        Ok(Ok(out)) if out.status.success() => return Ok(()),
        Ok(Ok(out)) => String::from_utf8_lossy(&out.stderr).trim().to_owned(),
        Ok(Err(e)) => {
            return Err(io::Error::other(format!(
                "mount.nfs: {e}; install it on the node (Debian: apt-get install nfs-common)"
            )));
        }
        Err(_) => format!("no response within {TIMEOUT:?}"),
    };
    let advice = if output.contains("No such device") {
        "the node needs a kernel with NFS"
    } else {
        "check the server and what it exports to this node"
    };
    Err(io::Error::other(format!("{output}; {advice}")))
}
