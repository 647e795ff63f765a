//! `persistentVolumeClaim` and `ephemeral`: the PersistentVolume that a PVC is bound to.
//!
//! After setup, the volume's location is recorded in the pod's directory. The pod thus keeps its volume while the API
//! server is unreachable, and after its PVC is deleted.

use super::error::{ClaimError, SetupError};
use super::kind::{self, Context, Identity, Kind, Prepared};
use super::local_path::{expected, foreign, has_provisioned_name};
use super::mount_options;
use super::mounted::{Access, Place};
use crate::config::NodeConfig;
use crate::pod::ephemeral::all_containers;
use crate::pod::model::spec_of;
use async_trait::async_trait;
use nix::mount::MsFlags;
use orlop_apimachinery::local_path::RESTORING_ON;
use orlop_apimachinery::{NodeSelector, Object};
use orlop_client::ApiClient;
use orlop_record::{Bare, Member, Record};
use orlop_types::core::v1::{
    EphemeralVolumeSource, HostPathVolumeSource, PersistentVolumeClaimVolumeSource, PersistentVolumeSpec,
};
use orlop_types::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use orlop_types::prelude::*;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

/// The extension of the record that holds the name of a `local` PersistentVolume.
const LOCAL: &str = "local";
/// The extension of the record that holds its mount options, separated by commas.
const OPTIONS: &str = "options";
/// The extension of the record that holds a [`VolumeSource`].
const SOURCE: &str = "source";
/// The extension of the empty file which shows that the PersistentVolume records where its data is.
const HAS_DATA: &str = "has-data";

/// The `local` or `hostPath` PersistentVolume of a claim. The pods of earlier releases have no such record.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct VolumeSource {
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) host_path: Option<HostPathVolumeSource>,
}

impl Record for VolumeSource {
    const FORMAT: u32 = 1;
    const MEMBER: Member = Member::Version;
}

impl VolumeSource {
    /// Blocks.
    pub(super) fn read(record_path: &Path) -> Option<Self> {
        Self::read_file_or_warn(&record_path.with_extension(SOURCE))
    }
}

/// The PersistentVolume of a claim.
#[derive(Serialize, Deserialize)]
pub(super) struct Bound {
    pub(super) claim: String,
    pub(super) name: String,
    pub(super) spec: PersistentVolumeSpec,
    /// The whole object, if it was just read from the API.
    #[serde(skip)]
    pub(super) object: Option<Arc<Object>>,
}

impl Record for Bound {
    const FORMAT: u32 = 1;
    const MEMBER: Member = Member::Version;
}

#[async_trait]
impl Kind for PersistentVolumeClaimVolumeSource {
    async fn prepare(&self, cx: &Context<'_>) -> Prepared {
        let access = if self.read_only == Some(true) { Access::ReadOnly } else { Access::Writable };
        prepare(cx, &self.claim_name, false, access).await
    }
}

#[async_trait]
impl Kind for EphemeralVolumeSource {
    async fn prepare(&self, cx: &Context<'_>) -> Prepared {
        let claim = format!("{}-{}", cx.pod.metadata.name.as_deref().unwrap_or_default(), cx.name);
        prepare(cx, &claim, true, Access::Writable).await
    }
}

/// Whether a container wants the volume as a block device.
pub(super) fn is_device(cx: &Context<'_>) -> bool {
    all_containers(spec_of(cx.pod))
        .any(|c| c.volume_devices.iter().flatten().any(|device| device.name == cx.name))
}

fn is_mounted(cx: &Context<'_>) -> bool {
    all_containers(spec_of(cx.pod))
        .any(|c| c.volume_mounts.iter().flatten().any(|mount| mount.name == cx.name))
}

async fn prepare(cx: &Context<'_>, claim: &str, is_own: bool, access: Access) -> Prepared {
    // The record is a symlink, because creating one is atomic and removal never follows it.
    let record_path = cx.path("claim");
    if let Ok(path) = tokio::fs::read_link(&record_path).await {
        // A file server that hangs must not stop the refresh of the pod's other volumes.
        if let Err(error) = super::space::space(&path).await.ok_or(SetupError::Unresponsive)? {
            let config = cx.set.config.clone();
            let create = move || create_again(&config, &record_path);
            let created = tokio::task::spawn_blocking(create).await.map_err(io::Error::other).flatten();
            if !matches!(created, Ok(true)) {
                return Err(SetupError::PathLost { path, source: created.err().unwrap_or(error.into()) });
            }
        }
        return Ok((Place { path, access }, Box::new(|| Ok(()))));
    }
    // After a reboot, the volume is mounted again from the saved description.
    let (namespace, description) = (cx.namespace(), record_path.with_extension("json"));
    let bound = match Bound::read_file_or_warn(&description) {
        Some(bound) => bound,
        None => bound(cx, namespace, claim, is_own).await.map_err(|error| SetupError::Claim {
            namespace: namespace.to_owned(),
            claim: claim.to_owned(),
            source: Box::new(error),
        })?,
    };
    let volume = &bound.spec;
    let is_remote = volume.csi.is_some() || volume.nfs.is_some();
    let kind = kind::of_persistent(volume)?;
    match volume.volume_mode.as_deref() == Some("Block") {
        true if is_mounted(cx) => {
            return Err(SetupError::BlockInMounts);
        }
        false if is_device(cx) => {
            return Err(SetupError::FilesystemInDevices);
        }
        _ if volume.host_path.is_some() && volume.mount_options.iter().flatten().next().is_some() => {
            return Err(SetupError::MountOptions);
        }
        _ => {}
    }

    if let Some(volume) = &bound.object {
        expected::ensure_has_data(&cx.set.config, cx.pod, volume).await?;
    }
    let (Place { path, access: own }, step) = kind.prepare(&Context { bound: Some(&bound), ..*cx }).await?;
    let access = if own == Access::Writable { access } else { own };
    let place = Place { path: path.clone(), access };
    let config = cx.set.config.clone();
    let step = move || {
        // Of two pods that start together, the second must find the record of the first.
        let lock = setup_lock(&path);
        let _turn = lock.lock();
        if bound.spec.host_path.is_some() {
            ensure_may_create(&config, &path)?;
        }
        match super::file_system::open(&config, &bound.name, &path) {
            // The step follows links, so its error would tell what is behind a refused one.
            Err(refusal) if refusal.kind() == io::ErrorKind::Other => return Err(refusal),
            opened => step().and(opened.map(drop))?,
        }

        if bound.spec.local.is_some() {
            Bare(bound.name.clone()).write_file_and_directory(&record_path.with_extension(LOCAL))?;
            if let Some(options) = &bound.spec.mount_options {
                orlop_durable::write(
                    record_path.with_extension(OPTIONS),
                    options.join(","),
                    orlop_durable::PRIVATE,
                )?;
            }
        }
        if is_remote {
            return bound.write_file_and_directory(&description);
        }
        record_path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        if let Some(volume) = &bound.object {
            let source = VolumeSource {
                name: bound.name.clone(),
                uid: volume.uid().to_owned(),
                host_path: bound.spec.host_path.clone(),
            };
            source.write_file_and_directory(&record_path.with_extension(SOURCE))?;
        }
        std::os::unix::fs::symlink(path, record_path)
    };
    Ok((place, Box::new(step)))
}

/// Keeps an empty directory from being created in place of a `hostPath` volume whose files are elsewhere. Blocks.
fn ensure_may_create(config: &NodeConfig, path: &Path) -> io::Result<()> {
    super::local_path::disk::ensure_mounted(config, path)?;
    if path.exists() { Ok(()) } else { config.volumes_in_use.check(path).map_err(io::Error::other) }
}

/// Creates the missing path of the PVC with this record, as its type allows. Returns whether it is a `hostPath` volume.
/// Blocks.
pub(super) fn create_again(config: &NodeConfig, record_path: &Path) -> io::Result<bool> {
    let Some(source) = VolumeSource::read(record_path).and_then(|source| source.host_path) else {
        return Ok(false);
    };

    let path = Path::new(&source.path);
    if record_path.with_extension(HAS_DATA).exists() && !config.volumes_in_use.is_in_memory(path)? {
        return Err(io::Error::other("it has had data; restore that, or delete the pod"));
    }

    ensure_may_create(config, path)?;
    super::host::ensure(&source).map(|()| true)
}

/// Records on the `local` and `hostPath` PersistentVolumes of a pod that they have files on this node, once they do.
pub(super) async fn record_data(config: &NodeConfig, client: &dyn ApiClient, uid: &str) {
    let pod_dir = config.pod_dir(uid);
    for (name, path) in local_paths(&pod_dir).await {
        if has_provisioned_name(&path) && path.parent() == Some(&config.local_path_dir) {
            continue;
        }

        let record_path = pod_dir.join(super::layout::kind_dir("claim")).join(name);
        let done = record_path.with_extension(HAS_DATA);
        let is_done = done.clone();
        let read = move || {
            VolumeSource::read(&record_path)
                .filter(|_| !is_done.exists() && foreign::has_written_files(&path).unwrap_or(false))
        };
        let Ok(Some(source)) = tokio::task::spawn_blocking(read).await else { continue };

        // The next refresh tries again, and so does each backup.
        if expected::record_data(client, &config.node_name, &source.name, &source.uid).await.is_ok() {
            let _ = tokio::fs::write(done, "").await;
        }
    }
}

fn setup_lock(path: &Path) -> Arc<Mutex<()>> {
    static LOCKS: Mutex<BTreeMap<PathBuf, Arc<Mutex<()>>>> = Mutex::new(BTreeMap::new());
    let mut locks = LOCKS.lock();
    locks.retain(|_, lock| Arc::strong_count(lock) > 1);
    locks.entry(path.to_owned()).or_default().clone()
}

/// Returns the UIDs of the pods, other than that of `pod_dir`, that have set up a PVC at `path`. Blocks.
pub(super) fn other_users(pod_dir: &Path, path: &Path) -> io::Result<Vec<String>> {
    let mut users = Vec::new();
    for pod in fs::read_dir(pod_dir.parent().ok_or(io::ErrorKind::InvalidInput)?)? {
        let pod = pod?.path();
        if pod == pod_dir {
            continue;
        }
        let records = match fs::read_dir(pod.join(super::layout::kind_dir("claim"))) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                continue;
            }
            records => records?,
        };
        if records.flatten().any(|record| fs::read_link(record.path()).is_ok_and(|used| used == path)) {
            users.extend(pod.file_name().map(|uid| uid.to_string_lossy().into_owned()));
        }
    }
    Ok(users)
}

/// Returns the paths of the `local` and `hostPath` PersistentVolumes that a pod has set up, by volume name.
pub(super) async fn local_paths(pod_dir: &Path) -> BTreeMap<String, PathBuf> {
    let records = pod_dir.join(super::layout::kind_dir("claim"));
    let read = move || {
        let records = fs::read_dir(records).into_iter().flatten().flatten();
        records
            .filter_map(|it| Some((it.file_name().into_string().ok()?, fs::read_link(it.path()).ok()?)))
            .collect()
    };
    tokio::task::spawn_blocking(read).await.unwrap_or_default()
}

/// Returns the flags for bind mounts of the PVC with this record.
pub(super) fn mount_flags(record_path: &Path) -> io::Result<MsFlags> {
    match fs::read_to_string(record_path.with_extension(OPTIONS)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(MsFlags::empty()),
        options => Ok(mount_options::split(&[options?]).filter_map(mount_options::flag).collect()),
    }
}

/// Returns the identity of the PVC with this record, which was set up at `path`. Blocks.
pub(super) fn identity(record_path: &Path, path: &Path, local_path_dir: &Path) -> Identity {
    if let Some(bound) = Bound::read_file_or_warn(&record_path.with_extension("json")) {
        return Identity { plugin: if bound.spec.nfs.is_some() { "nfs" } else { "csi" }, name: bound.name };
    }
    // Release 0.1 did not record the name, but the directory of a `local-path` volume has it.
    let directory = path.file_name().filter(|_| path.parent() == Some(local_path_dir));
    match Bare::read_file_or_warn(&record_path.with_extension(LOCAL))
        .map(|Bare(name)| name)
        .or_else(|| Some(directory?.to_str()?.to_owned()))
    {
        Some(name) => Identity { plugin: "local-volume", name },
        None => Identity { plugin: "host-path", name: String::new() },
    }
}

/// Returns the PersistentVolume of a PVC, after checking that the two refer to each other and that it is usable on this
/// node.
async fn bound(cx: &Context<'_>, namespace: &str, name: &str, is_own: bool) -> Result<Bound, ClaimError> {
    let claim = cx.api::<PersistentVolumeClaim>(namespace).get(name).await?;
    if claim.is_being_deleted() {
        return Err(ClaimError::Terminating);
    }
    if is_own && claim.controller_ref().is_none_or(|owner| owner.uid != cx.uid) {
        return Err(ClaimError::NotOwner);
    }

    let is_bound = claim.status().phase.as_deref() == Some("Bound");
    let volume = claim.spec().volume_name.clone().filter(|_| is_bound).ok_or(ClaimError::NotBound)?;
    let object = cx.api::<PersistentVolume>("").undecoded().get(&volume).await?;
    let spec = PersistentVolume::decode(&object)?.spec.unwrap_or_default();
    if spec.claim_ref.as_ref().and_then(|owner| owner.uid.as_ref()) != claim.metadata.uid.as_ref() {
        return Err(ClaimError::BoundElsewhere { volume });
    }
    if object.annotation(RESTORING_ON).is_some() {
        return Err(ClaimError::Restoring { volume });
    }

    if let Some(required) = spec.node_affinity.as_ref().and_then(|affinity| affinity.required.as_ref()) {
        let node = cx.api::<Node>("").undecoded().get(&cx.set.config.node_name).await?;
        let wanted = NodeSelector::from_value(&serde_json::json!(required));
        if !wanted.is_ok_and(|wanted| wanted.matches(node.name(), |key| node.label(key))) {
            return Err(ClaimError::NodeAffinity { volume });
        }
    }
    Ok(Bound { claim: name.to_owned(), name: volume, spec, object: Some(object) })
}

#[cfg(test)]
mod tests {
    #[test]
    fn format_1_is_read() {
        let text = r#"{"claim":"data","name":"pv","spec":{"nfs":{"path":"/srv","server":"192.0.2.1"}}}"#;
        assert!(
            <super::Bound as super::Record>::decode(text.as_bytes(), "data.json".as_ref())
                .unwrap()
                .spec
                .nfs
                .is_some()
        );
    }
}
