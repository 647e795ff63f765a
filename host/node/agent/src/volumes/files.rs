//! Volumes whose files the node writes: ConfigMaps, Secrets, the downward API, and projections of them.

use super::kind::{Context, Kind, Prepared};
use super::mounted::{Access, Place};
use super::{atomic, memory, payload};
use async_trait::async_trait;
use orlop_types::core::v1::{
    ConfigMapVolumeSource, DownwardAPIVolumeSource, ProjectedVolumeSource, SecretVolumeSource,
};
use std::io;
use std::path::Path;

#[async_trait]
impl Kind for ConfigMapVolumeSource {
    async fn prepare(&self, cx: &Context<'_>) -> Prepared {
        managed(cx, "configmap", payload::config_map(self, cx.sources, cx.budget)?, None)
    }
}

#[async_trait]
impl Kind for SecretVolumeSource {
    async fn prepare(&self, cx: &Context<'_>) -> Prepared {
        managed(cx, "secret", payload::secret(self, cx.sources, cx.budget)?, Some(cx.memory(None)))
    }
}

#[async_trait]
impl Kind for DownwardAPIVolumeSource {
    async fn prepare(&self, cx: &Context<'_>) -> Prepared {
        let files = payload::downward_api(self.items.as_deref(), self.default_mode, cx)?;
        managed(cx, "downward-api", files, Some(cx.memory(None)))
    }
}

#[async_trait]
impl Kind for ProjectedVolumeSource {
    async fn prepare(&self, cx: &Context<'_>) -> Prepared {
        let at = cx.path("projected");
        let files = payload::projected(&at, self, cx).await?;
        managed(cx, "projected", files, Some(cx.memory(None)))
    }
}

/// Prepares a managed volume: on a tmpfs of `size` bytes, or on disk if `size` is `None`.
fn managed(cx: &Context<'_>, plugin: &str, files: atomic::Payload, size: Option<i64>) -> Prepared {
    let (path, gid) = (cx.path(plugin), cx.fs_group());
    let place = Place { path: path.clone(), access: Access::Managed };
    Ok((place, Box::new(move || write(&path, &files, size, gid))))
}

fn write(path: &Path, files: &atomic::Payload, size: Option<i64>, gid: Option<u32>) -> io::Result<()> {
    // Files that are already on disk stay there, because running containers have that directory mounted.
    if let Some(size) = size.filter(|_| !atomic::is_written(path)) {
        memory::mount_at(path, size)?;
    }
    atomic::write(path, files, gid).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::teardown;
    use std::fs;

    #[test]
    fn secrets_are_kept_in_memory() {
        let dir = tempfile::tempdir().unwrap();
        let pod = dir.path().join("pod");
        let files = |data: &str| {
            let file = atomic::File { data: data.as_bytes().to_vec(), mode: 0o400, uid: None };
            atomic::Payload::from([("key".to_owned(), file)])
        };
        let step = |path: &Path, data| write(path, &files(data), Some(1 << 20), None).unwrap();
        let new = pod.join("new");
        step(&new, "1");
        step(&new, "2");
        assert!(memory::is_mounted(&new).unwrap());
        assert_eq!(fs::read_to_string(new.join("key")).unwrap(), "2");
        let old = pod.join("old");
        atomic::write(&old, &files("1"), None).unwrap();
        step(&old, "2");
        assert!(!memory::is_mounted(&old).unwrap(), "containers see the directory on disk");
        assert_eq!(fs::read_to_string(old.join("key")).unwrap(), "2");
        teardown::remove_tree(&pod).unwrap();
        assert!(!pod.exists());
    }
}
