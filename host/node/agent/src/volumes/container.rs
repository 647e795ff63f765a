//! What one container gets of the volumes of its pod.

use super::kind::{Access, Place};
use super::{ImageVolumes, Mounted, VolumeSet, layout, nested, subpath, teardown};
use crate::container::config::message_path;
use k8s_openapi::api::core::v1::{Container, VolumeDevice, VolumeMount};
use orlop_container::cri::{Device, Mount, MountPropagation};
use std::io;
use std::path::{Path, PathBuf};

impl Mounted {
    fn place(&self, volume: &str, container: &Container) -> Result<&Place, String> {
        let missing =
            || format!("cannot find volume {volume:?} to mount into container {:?}", container.name);
        self.places.get(volume).ok_or_else(missing)
    }

    /// Where a volume is.
    pub(crate) fn path(&self, volume: &str) -> Option<&Path> {
        self.places.get(volume).map(|place| place.path.as_path())
    }

    /// The block devices of a container.
    pub(crate) fn devices(&self, container: &Container) -> Result<Vec<Device>, String> {
        let device = |wanted: &VolumeDevice| {
            let Place { path, access } = self.place(&wanted.name, container)?;
            let permissions = if *access == Access::Writable { "mrw" } else { "r" }.to_owned();
            Ok(Device { container_path: wanted.device_path.clone(), host_path: path.clone(), permissions })
        };
        container.volume_devices.iter().flatten().map(device).collect()
    }
}

impl VolumeSet {
    /// The mounts of one container, with `subPath`s pinned. `expand` resolves `$(VAR)` in
    /// `subPathExpr`.
    ///
    /// # Errors
    /// The message of `CreateContainerConfigError`.
    pub(crate) async fn container_mounts(
        &self,
        uid: &str,
        container: &Container,
        mounted: &Mounted,
        images: &ImageVolumes,
        expand: impl Fn(&str) -> Result<String, String>,
    ) -> Result<Vec<Mount>, String> {
        let mut mounts = Vec::new();
        let mut pins = Vec::new();
        let mut shared = Vec::new();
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
            // A start that hangs in it could not be ended.
            if *access != Access::Managed {
                let space = super::space::space(host).await.ok_or_else(|| {
                    format!("volume {:?} does not answer: check its server or disk", vm.name)
                })?;
                // containerd would create an empty directory in its place.
                if space.err() == Some(nix::Error::ENOENT) {
                    return Err(format!(
                        "volume {:?} is missing: {} does not exist",
                        vm.name,
                        host.display()
                    ));
                }
            }
            let is_own = host.starts_with(self.config.pod_dir(uid));
            // Runtimes look the path up in the mount table, so it must not lead through symlinks.
            let resolved = host.parent().filter(|_| is_own).and_then(|kind| kind.canonicalize().ok());
            let host = &resolved.zip(host.file_name()).map_or(host.clone(), |(kind, name)| kind.join(name));
            if vm.mount_propagation.as_deref().is_some_and(|mode| mode != "None") {
                let kubelet_dir = Some(&self.config.kubelet_dir).filter(|dir| host.starts_with(dir));
                shared.extend(if is_own { Some(host) } else { kubelet_dir }.cloned());
            }
            let host_path = match sub {
                None => host.clone(),
                Some(sub) => {
                    let dir = self.config.pod_dir(uid).join("volume-subpaths");
                    let target = dir.join(&vm.name).join(&container.name).join(i.to_string());
                    pins.push((host.clone(), PathBuf::from(sub), target.clone(), vm.name.clone()));
                    target
                }
            };
            mounts.push(Mount {
                container_path,
                host_path,
                readonly: vm.read_only == Some(true) || *access != Access::Writable,
                recursive_read_only: matches!(
                    vm.recursive_read_only.as_deref(),
                    Some("Enabled" | "IfPossible")
                ),
                propagation: match vm.mount_propagation.as_deref() {
                    Some("HostToContainer") => MountPropagation::HostToContainer,
                    Some("Bidirectional") => MountPropagation::Bidirectional,
                    _ => MountPropagation::Private,
                },
                ..Mount::default()
            });
        }
        let is_ours = |vm: &VolumeMount| {
            mounted.places.get(&vm.name).is_some_and(|place| place.access == Access::Managed)
        };
        let ours: Vec<bool> = container.volume_mounts.iter().flatten().map(is_ours).collect();
        let managed = ["/etc/hosts".to_owned(), message_path(container).to_owned()];
        let name = container.name.clone();
        tokio::task::spawn_blocking(move || {
            for dir in shared {
                layout::share(&dir)
                    .map_err(|e| format!("cannot enable mount propagation for {}: {e}", dir.display()))?;
            }
            for (volume, sub, target, volume_name) in pins {
                // A pin of an earlier start may show a folder that was replaced since.
                repin(&volume, &sub, &target).map_err(|e| {
                    tracing::debug!(error = %e, volume = volume_name, "subPath could not be prepared");
                    format!(
                        "failed to prepare subPath for volumeMount \"{volume_name}\" of container \"{name}\""
                    )
                })?;
            }
            // The runtime can make no mountpoints in what containers may not write.
            for (outer, _) in mounts.iter().zip(&ours).filter(|(_, ours)| **ours) {
                for (point, is_dir) in nested::mountpoints(&outer.container_path, &mounts, &managed) {
                    subpath::make_mountpoint(&outer.host_path, &point, is_dir).map_err(|e| {
                        format!(
                            "failed to make the mountpoint {} in {}: {e}",
                            point.display(),
                            outer.container_path
                        )
                    })?;
                }
            }
            Ok(mounts)
        })
        .await
        .map_err(|e| e.to_string())?
    }
}

fn repin(volume: &Path, sub: &Path, target: &Path) -> io::Result<()> {
    if teardown::is_mount(target)? {
        nix::mount::umount2(target, nix::mount::MntFlags::MNT_DETACH)?;
    }
    subpath::bind(volume, sub, target)
}
