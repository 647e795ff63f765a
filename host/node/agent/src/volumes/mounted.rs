//! The result of volume setup: the location of each of a pod's volumes on the node.

use super::error::MountError;
use orlop_container::cri::Device;
use orlop_types::core::v1::{Container, Pod, VolumeDevice};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The write access to a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// Containers may write.
    Writable,
    /// This pod may only read.
    ReadOnly,
    /// The node writes the files, as for ConfigMaps and Secrets.
    Managed,
}

/// Where a volume is on the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) path: PathBuf,
    pub(super) access: Access,
}

/// Where the volumes of a pod are on the node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mounted {
    pub(super) places: BTreeMap<String, Place>,
    /// The plugin of each volume.
    pub(super) plugins: BTreeMap<String, &'static str>,
}

impl Mounted {
    pub(super) fn extend(&mut self, other: Self) {
        self.places.extend(other.places);
        self.plugins.extend(other.plugins);
    }

    /// Whether every volume that a container of the pod uses is set up.
    pub(crate) fn is_complete(&self, pod: &Pod) -> bool {
        super::used(pod).iter().all(|volume| self.places.contains_key(&volume.name))
    }

    pub(super) fn place(&self, volume: &str, container: &Container) -> Result<&Place, MountError> {
        let missing =
            || MountError::UnknownVolume { volume: volume.to_owned(), container: container.name.clone() };
        self.places.get(volume).ok_or_else(missing)
    }

    /// Where a volume is.
    pub(crate) fn path(&self, volume: &str) -> Option<&Path> {
        self.places.get(volume).map(|place| place.path.as_path())
    }

    /// Whether one of the volumes is at or below this path.
    pub(super) fn contains(&self, path: &Path) -> bool {
        self.places.values().any(|place| place.path.starts_with(path))
    }

    /// Whether a writable volume is at or below this path.
    pub(super) fn can_write_in(&self, path: &Path) -> bool {
        self.places.values().any(|place| place.access == Access::Writable && place.path.starts_with(path))
    }

    /// The block devices of a container.
    pub(crate) fn devices(&self, container: &Container) -> Result<Vec<Device>, MountError> {
        let device = |wanted: &VolumeDevice| {
            let Place { path, access } = self.place(&wanted.name, container)?;
            let permissions = if *access == Access::Writable { "mrw" } else { "r" }.to_owned();
            Ok(Device { container_path: wanted.device_path.clone(), host_path: path.clone(), permissions })
        };
        container.volume_devices.iter().flatten().map(device).collect()
    }
}
