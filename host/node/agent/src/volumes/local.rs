//! `local`: a directory or block device on the node that outlives its pod.

use super::claim::{is_device, other_users};
use super::kind::{Context, Kind, Prepared};
use super::mount_options;
use super::mounted::{Access, Place};
use super::ownership::Group;
use async_trait::async_trait;
use orlop_types::core::v1::LocalVolumeSource;
use std::os::unix::fs::FileTypeExt;
use std::path::PathBuf;
use std::{fs, io};

#[async_trait]
impl Kind for LocalVolumeSource {
    async fn prepare(&self, cx: &Context<'_>) -> Prepared {
        let volume = cx.bound.and_then(|bound| bound.object.as_deref());
        let own = volume.and_then(|volume| super::local_path::own_path(&cx.set.config, volume));
        let (path, as_device) = (own.clone().unwrap_or_else(|| PathBuf::from(&self.path)), is_device(cx));

        let config = &cx.set.config;
        if let Some(directory) = own.as_deref().and_then(std::path::Path::parent)
            && directory
                .canonicalize()
                .is_ok_and(|real| config.local_path_dir.canonicalize().ok() != Some(real))
        {
            config.warn_of_volumes_in(directory);
        }

        let is_provisioned = own.is_some() || path.parent() == Some(&cx.set.config.local_path_dir);
        if is_provisioned && !as_device {
            super::local_path::provide(cx, &path).await?;
        }

        let options = cx.mount_options();
        let unsupported: Vec<&str> = mount_options::split(&options)
            .filter(|option| as_device || mount_options::flag(option).is_none())
            .collect();
        if !unsupported.is_empty() {
            let message = format!(
                "The mount options {unsupported:?} have no effect on volume {:?}; set them where its disk is mounted on the node",
                cx.name
            );
            cx.set.warn(cx.pod, cx.uid, "UnsupportedMountOption", message);
        }

        let is_writable = mount_options::split(&options).all(|option| option != "ro");
        let group = Group::of(cx).filter(|_| is_writable);
        let pod_dir = cx.set.config.pod_dir(cx.uid);
        let place = Place { path: path.clone(), access: Access::Writable };
        let config = cx.set.config.clone();
        let step = move || {
            if !as_device {
                super::local_path::disk::ensure_mounted(&config, &path)?;
            }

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

            match group {
                Some(group) => group.apply(&path, other_users(&pod_dir, &path)?),
                None => Ok(()),
            }
        };
        Ok((place, Box::new(step)))
    }
}
