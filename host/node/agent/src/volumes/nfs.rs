//! `nfs`: a folder of a server, mounted for each pod by the machine's `mount.nfs`.

use super::kind::{Access, Context, Kind, Place, Prepared};
use super::teardown::is_mount;
use crate::pod::model::spec_of;
use async_trait::async_trait;
use k8s_openapi::api::core::v1::NFSVolumeSource;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::Command;

/// The deletion of a pod waits for a mount that is under way.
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
        // The node tries again by itself.
        let options: Vec<String> = cx
            .mount_options()
            .into_iter()
            .chain(["retry=0".into()])
            .chain(read_only.then(|| "ro".into()))
            .collect();
        mount(&source, &path, &options.join(","))
            .await
            .map_err(|why| format!("cannot mount {source}: {why}"))?;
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
        return Err(io::Error::other("that is no name of a server"));
    }
    std::fs::create_dir_all(target)?;
    let run = Command::new("/sbin/mount.nfs")
        .arg(source)
        .arg(target)
        .args(["-n", "-o", options])
        .kill_on_drop(true)
        .output();
    let said = match tokio::time::timeout(TIMEOUT, run).await {
        Ok(Ok(out)) if out.status.success() => return Ok(()),
        Ok(Ok(out)) => String::from_utf8_lossy(&out.stderr).trim().to_owned(),
        Ok(Err(e)) => {
            return Err(io::Error::other(format!(
                "mount.nfs: {e}; install it on the node (Debian: apt-get install nfs-common)"
            )));
        }
        Err(_) => format!("no answer within {TIMEOUT:?}"),
    };
    let advice = if said.contains("No such device") {
        "the node needs a kernel with NFS"
    } else {
        "check the server and what it exports to this node"
    };
    Err(io::Error::other(format!("{said}; {advice}")))
}
