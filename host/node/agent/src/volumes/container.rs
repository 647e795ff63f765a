//! Builds a container's mounts from the volumes of its pod.

use super::error::MountError;
use super::in_use::PodName;
use super::mounted::{Access, Mounted, Place};
use super::trusted_path::Directory;
use super::{
    ImageVolumes, VolumeSet, claim, file_system, layout, local_path, mount_options, nested, subpath, teardown,
};
use crate::container::config::message_path;
use crate::container::env::EnvError;
use crate::pod::model::spec_of;
use nix::mount::MsFlags;
use orlop_container::cri::{Mount, MountPropagation};
use orlop_types::core::v1::{Container, Pod, VolumeMount};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

impl VolumeSet {
    /// Returns the mounts of one container, with each `subPath` pinned by a bind mount. `expand` resolves `$(VAR)` in
    /// `subPathExpr`.
    ///
    /// # Errors
    /// Fails if a volume is missing or unresponsive, or a `subPath` or mount point cannot be prepared.
    pub(crate) async fn container_mounts(
        &self,
        pod: &Pod,
        uid: &str,
        container: &Container,
        mounted: &Mounted,
        images: &ImageVolumes,
        expand: impl Fn(&str) -> Result<String, EnvError>,
    ) -> Result<Vec<Mount>, MountError> {
        let mut mounts = Vec::new();
        let mut pins = Vec::new();
        let mut shared = Vec::new();
        let mut on_disks = Vec::new();
        let mut local_mounts = Vec::new();
        let local_paths = claim::local_paths(&self.config.pod_dir(uid)).await;
        for (i, vm) in container.volume_mounts.iter().flatten().enumerate() {
            let sub = match (vm.sub_path.as_deref(), vm.sub_path_expr.as_deref()) {
                (Some(sub), _) if !sub.is_empty() => Some(sub.to_owned()),
                (_, Some(expr)) if !expr.is_empty() => Some(expand(expr)?),
                _ => None,
            };
            let container_path = if vm.mount_path.starts_with('/') {
                vm.mount_path.clone()
            } else {
                format!("/{}", vm.mount_path)
            };
            if let Some(image) = images.get(&vm.name) {
                let (image, image_sub_path) = (Some(image.clone()), sub.unwrap_or_default());
                mounts.push(Mount {
                    container_path,
                    image,
                    image_sub_path,
                    readonly: true,
                    ..Mount::default()
                });
                continue;
            }
            let Place { path: host, access } = mounted.place(&vm.name, container)?;
            // Check that the volume responds, because a start that hangs on it cannot be cancelled.
            if *access != Access::Managed {
                let space = super::space::space(host)
                    .await
                    .ok_or_else(|| MountError::Unresponsive { volume: vm.name.clone() })?;
                // containerd would create an empty directory in its place.
                if space.err() == Some(nix::Error::ENOENT) && !self.create_again(pod, uid, &vm.name).await {
                    return Err(MountError::Missing { volume: vm.name.clone(), path: host.clone() });
                }
            }
            let is_own = host.starts_with(self.config.pod_dir(uid));
            if !is_own && (local_paths.contains_key(&vm.name) || local_path::has_provisioned_name(host)) {
                on_disks.push(host.clone());
            }

            // Runtimes look the path up in the mount table, so it must not lead through symlinks.
            let resolved = host.parent().filter(|_| is_own).and_then(|kind| kind.canonicalize().ok());
            let host = &resolved.zip(host.file_name()).map_or(host.clone(), |(kind, name)| kind.join(name));
            if vm.mount_propagation.as_deref().is_some_and(|mode| mode != "None") {
                let kubelet_dir = Some(&self.config.kubelet_dir).filter(|dir| host.starts_with(dir));
                shared.extend(if is_own { Some(host) } else { kubelet_dir }.cloned());
            }

            let propagation = match vm.mount_propagation.as_deref() {
                Some("HostToContainer") => MountPropagation::HostToContainer,
                Some("Bidirectional") => MountPropagation::Bidirectional,
                _ => MountPropagation::Private,
            };
            let flags = claim::mount_flags(&self.path(uid, "claim", &vm.name))
                .map_err(|source| MountError::Options { volume: vm.name.clone(), source })?;
            let readonly = vm.read_only == Some(true)
                || *access != Access::Writable
                || flags.contains(MsFlags::MS_RDONLY);
            let source = claim::VolumeSource::read(&self.path(uid, "claim", &vm.name));
            let name = source.as_ref().map_or_else(|| name_prefix(pod, &vm.name), |it| it.name.clone());
            // The runtime would resolve the path again, and follow any link.
            let is_for_user = file_system::is_for_user(&name);
            if let Some(volume) = local_paths.get(&vm.name) {
                let sub = sub.as_deref().unwrap_or_default().into();
                local_mounts.push(LocalMount { volume: volume.clone(), name, source, sub, readonly });
            }

            let host_path = if sub.is_none() && flags.is_empty() && !is_for_user {
                host.clone()
            } else {
                let dir = self.config.pod_dir(uid).join("volume-subpaths");
                let target = dir.join(&vm.name).join(&container.name).join(i.to_string());
                let sub = sub.as_deref().unwrap_or(".").into();
                let pin = Pin { volume: host.clone(), sub, target: target.clone(), flags, propagation };
                pins.push((vm.name.clone(), pin));
                target
            };

            mounts.push(Mount {
                container_path,
                host_path,
                readonly,
                recursive_read_only: matches!(
                    vm.recursive_read_only.as_deref(),
                    Some("Enabled" | "IfPossible")
                ),
                propagation,
                ..Mount::default()
            });
        }
        let is_ours = |vm: &VolumeMount| {
            mounted.places.get(&vm.name).is_some_and(|place| place.access == Access::Managed)
        };
        let ours: Vec<bool> = container.volume_mounts.iter().flatten().map(is_ours).collect();
        let managed = ["/etc/hosts".to_owned(), message_path(container).to_owned()];
        let name = container.name.clone();
        let config = self.config.clone();
        let user = PodName::of(pod, uid);
        tokio::task::spawn_blocking(move || {
            // After a reboot, containers start without a new setup of their PVCs.
            for path in on_disks {
                local_path::disk::ensure_mounted(&config, &path).map_err(MountError::Disk)?;
            }
            // First, because a missing subPath must not be created in the wrong copy.
            let mut opened = BTreeMap::new();
            for mount in &local_mounts {
                let directory = file_system::open(&config, &mount.name, &mount.volume);
                opened.extend(directory.map_err(MountError::Disk)?.map(|it| (&mount.volume, it)));
                config.volumes_in_use.check_sub_path(&mount.volume, &mount.sub)?;
            }
            for dir in shared {
                layout::share(&dir).map_err(|source| MountError::Propagation { path: dir, source })?;
            }
            for (volume_name, pin) in pins {
                pin.mount(opened.get(&pin.volume)).map_err(|e| {
                    tracing::debug!(error = %e, volume = volume_name, "subPath could not be prepared");
                    MountError::SubPath { volume: volume_name, container: name.clone() }
                })?;
            }
            for mount in local_mounts.iter().filter(|mount| !mount.readonly) {
                config.volumes_in_use.acquire(&mount.volume, &mount.sub, &user, mount.source.as_ref())?;
            }
            // The runtime cannot create mount points in read-only volumes.
            for (outer, _) in mounts.iter().zip(&ours).filter(|(_, ours)| **ours) {
                for (point, is_dir) in nested::mountpoints(&outer.container_path, &mounts, &managed) {
                    subpath::make_mountpoint(&outer.host_path, &point, is_dir).map_err(|source| {
                        MountError::MountPoint { path: point, parent: outer.container_path.clone(), source }
                    })?;
                }
            }
            Ok(mounts)
        })
        .await?
    }

    /// Creates the missing path of a `hostPath` volume or PersistentVolume, if its type allows that.
    async fn create_again(&self, pod: &Pod, uid: &str, volume: &str) -> bool {
        let config = self.config.clone();
        let record_path = self.path(uid, "claim", volume);
        let create = move || claim::create_again(&config, &record_path);

        matches!(tokio::task::spawn_blocking(create).await, Ok(Ok(true)))
            || super::host::create_again(pod, volume).await
    }
}

/// Returns how the name of a user's PersistentVolume would start, for a pod of release 0.3, which did not record it.
fn name_prefix(pod: &Pod, volume: &str) -> String {
    let volume = spec_of(pod).volumes.iter().flatten().find(|it| it.name == volume);
    let claim = volume.and_then(|volume| volume.persistent_volume_claim.as_ref());
    claim.map(|claim| format!("{}-", claim.claim_name)).unwrap_or_default()
}

/// A container's mount of a `local` or `hostPath` PersistentVolume.
struct LocalMount {
    volume: PathBuf,
    /// The name of the PersistentVolume, or its [`name_prefix`].
    name: String,
    source: Option<claim::VolumeSource>,
    sub: PathBuf,
    readonly: bool,
}

/// A bind mount that the runtime receives in place of a volume.
struct Pin {
    volume: PathBuf,
    sub: PathBuf,
    target: PathBuf,
    flags: MsFlags,
    propagation: MountPropagation,
}

impl Pin {
    /// `opened` takes the place of the volume's path.
    fn mount(&self, opened: Option<&Directory>) -> io::Result<()> {
        // The bind mount of an earlier start may refer to a directory that has since been replaced.
        teardown::remove_tree(&self.target)?;
        match opened {
            // Even a lookup of "." needs a permission that a file server may deny to root.
            Some(volume) if self.sub == Path::new(".") => subpath::bind_opened(&volume.fd, &self.target)?,
            Some(volume) => subpath::bind(&subpath::path_of(&volume.fd), &self.sub, &self.target)?,
            None => subpath::bind(&self.volume, &self.sub, &self.target)?,
        }

        // Unmounting the copy must not affect the original.
        if self.propagation != MountPropagation::Bidirectional {
            layout::set_propagation(&self.target, MsFlags::MS_SLAVE | MsFlags::MS_REC)?;
        }
        mount_options::apply(&self.target, self.flags)
    }
}
