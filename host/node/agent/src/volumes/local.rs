//! `local`: a folder or a block device of the node, which stays when its pod goes.

use super::claim::is_device;
use super::kind::{Access, Context, Kind, Place, Prepared};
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
            let fault = |why: &str| io::Error::other(format!("path {path:?} {why}"));
            let meta = fs::metadata(&path).map_err(|e| fault(&format!("cannot be used: {e}")))?;
            if as_device && !meta.file_type().is_block_device() {
                return Err(fault("is no block device"));
            }
            if !as_device && !meta.is_dir() {
                return Err(fault("is no folder: mount the disk on the node, and name its folder"));
            }
            group.map_or(Ok(()), |group| group.give(&path))
        };
        Ok((place, Box::new(step)))
    }
}
