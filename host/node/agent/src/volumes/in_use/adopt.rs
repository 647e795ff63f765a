//! Brings the records up to date when the agent starts, before it stops or starts any container.
//!
//! A container that an earlier release has started has no record, so its mounts are read from `/proc`.

use super::entry::{Entry, PodName};
use super::location::Location;
use super::record::Directory;
use super::{InUseError, with_timeout};
use crate::config::NodeConfig;
use crate::container::sandbox::POD_UID;
use crate::pod::ephemeral::all_containers;
use crate::pod::model::spec_of;
use crate::volumes::{claim, local_path, subpath};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_container::cri::{ContainerFilter, ContainerState};
use orlop_container::{Runtime, mount_table};
use orlop_types::core::v1::Pod;
use orlop_types::prelude::*;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A writable mount of a local PersistentVolume in a running container.
pub(super) struct RunningMount {
    pub(super) pod: PodName,
    pub(super) container_id: String,
    pub(super) volume: PathBuf,
    pub(super) mount_path: PathBuf,
}

/// Only logs failures, because one volume must not keep the node from starting.
pub(crate) async fn run(config: &Arc<NodeConfig>, runtime: &dyn Runtime, saved_pods: &[Arc<Object>]) {
    let own = config.clone();
    let mut results = vec![with_timeout(move || follow_data_directory(&own)).await];

    let adoptions = running_mounts(config, runtime, saved_pods).await.into_iter().map(|mount| {
        let volumes = config.volumes_in_use.clone();
        with_timeout(move || {
            let mut entry = Entry::lock(&volumes, &mount.volume)?;
            if entry.is_used_by(&mount.pod.uid) {
                return Ok(());
            }
            adopt(&mut entry, &mount, &processes(&mount.container_id)?)
        })
    });
    results.extend(futures::future::join_all(Vec::from_iter(adoptions)).await);

    for error in results.into_iter().filter_map(Result::err) {
        tracing::warn!(error = %ErrorChain(&error), "cannot record a volume that is in use");
    }
}

/// Keeps a replaced volume blocked after it has moved with the data directory.
fn follow_data_directory(config: &NodeConfig) -> Result<(), InUseError> {
    let volumes = &config.volumes_in_use;
    for earlier in volumes.list()?.0 {
        let path = local_path::after_move(config, earlier.clone());
        if path != earlier {
            Entry::lock(volumes, &path)?.take_over(Entry::lock(volumes, &earlier)?)?;
        }
    }
    Ok(())
}

async fn running_mounts(
    config: &NodeConfig,
    runtime: &dyn Runtime,
    saved_pods: &[Arc<Object>],
) -> Vec<RunningMount> {
    let filter = ContainerFilter { state: Some(ContainerState::Running), ..ContainerFilter::default() };
    let running = runtime.list_containers(filter).await.unwrap_or_else(|error| {
        tracing::warn!(error = %ErrorChain(&error), "cannot list the containers that use volumes");
        Vec::new()
    });

    let mut mounts = Vec::new();
    for object in saved_pods {
        let uid = object.uid();
        let volumes = claim::local_paths(&config.pod_dir(uid)).await;
        if volumes.is_empty() {
            continue;
        }
        // The node reports a pod that it cannot decode when it loads it.
        let Ok(pod) = Pod::decode(object) else { continue };

        for container in running.iter().filter(|it| it.labels.get(POD_UID).is_some_and(|of| of == uid)) {
            let spec = all_containers(spec_of(&pod)).find(|spec| spec.name == container.metadata.name);
            let wanted = spec.iter().flat_map(|spec| spec.volume_mounts.iter().flatten());
            mounts.extend(wanted.filter(|mount| mount.read_only != Some(true)).filter_map(|mount| {
                Some(RunningMount {
                    pod: PodName::of(&pod, uid),
                    container_id: container.id.clone(),
                    volume: volumes.get(&mount.name)?.clone(),
                    mount_path: Path::new("/").join(&mount.mount_path),
                })
            }));
        }
    }
    mounts
}

/// Returns the PIDs in a container. Every runtime names the cgroup after the container's ID.
fn processes(container_id: &str) -> io::Result<Vec<String>> {
    let is_inside = |pid: &String| {
        pid.parse::<u32>().is_ok()
            && fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|text| text.contains(container_id))
    };
    let names = fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    Ok(names.filter(is_inside).collect())
}

/// Records what these processes have mounted. If they do not show it, as in a VM, the volume is recorded as it is.
pub(super) fn adopt(entry: &mut Entry, mount: &RunningMount, pids: &[String]) -> Result<(), InUseError> {
    entry.compare(|_| false);

    match pids.iter().find_map(|pid| mounted_in(pid, &mount.mount_path)) {
        Some(mounted) if !is_in_volume(&mounted.location, &mount.volume)? => {
            entry.add_replaced(mounted, &mount.pod)
        }
        _ => entry.add(Path::new(""), &mount.pod),
    }
}

fn mounted_in(pid: &str, mount_path: &Path) -> Option<Directory> {
    let mount = mount_table::of_process(pid).ok()?.into_iter().find(|mount| mount.point == mount_path)?;
    let root = PathBuf::from(format!("/proc/{pid}/root"));
    let directory = subpath::open_existing(&root, mount_path.strip_prefix("/").ok()?).ok()?;

    directory.metadata().ok().filter(fs::Metadata::is_dir)?;
    Directory::new(&directory, Location::of_mount(&mount)).ok()
}

/// Returns whether `location` is in the volume, or on a disk that is mounted in it.
fn is_in_volume(location: &Location, volume: &Path) -> io::Result<bool> {
    let Ok(volume) = volume.canonicalize() else { return Ok(false) };
    let mounts = mount_table::of_process("thread-self")?;
    let mut disks = mounts.iter().filter(|mount| mount.point.starts_with(&volume) && mount.point != volume);

    Ok(Location::of(&File::open(&volume)?)?.contains(location)
        || disks.any(|disk| Location::of_mount(disk).contains(location)))
}
