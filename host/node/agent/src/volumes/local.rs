//! `local`: a directory or block device on the node that outlives its pod.

use super::claim::is_device;
use super::kind::{Context, Kind, Prepared};
use super::mounted::{Access, Place};
use super::ownership::Group;
use async_trait::async_trait;
use k8s_openapi::api::core::v1::LocalVolumeSource;
use std::os::unix::fs::FileTypeExt;
use std::path::PathBuf;
use std::{fs, io};

#[async_trait]
impl Kind for LocalVolumeSource {
    async fn prepare(&self, cx: &Context<'_>) -> Prepared {
        let (path, as_device) = (PathBuf::from(&self.path), is_device(cx));
        if path.parent() == Some(&cx.set.config.local_path_dir) && !as_device {
            super::local_path::provide(cx, &path).await?;
        }
        let group = Group::of(cx);
        let place = Place { path: path.clone(), access: Access::Writable };
        let step = move || {
            let error = |why: &str| io::Error::other(format!("path {path:?} {why}"));
            let meta = fs::metadata(&path).map_err(|e| error(&format!("cannot be used: {e}")))?;
            if as_device && !meta.file_type().is_block_device() {
                return Err(error("is not a block device"));
            }
            if !as_device && !meta.is_dir() {
                return Err(error(
                    "is not a directory: mount the disk on the node and specify its mount point",
                ));
            }
            group.map_or(Ok(()), |group| group.apply(&path))
        };
        Ok((place, Box::new(step)))
    }
}
