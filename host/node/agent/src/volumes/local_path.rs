//! The directories of `local-path` volumes. They are created once, limited to their size, and [`kept`] for
//! some days after the provisioner has requested their removal.
//!
//! Whether a directory has ever existed is recorded on the PersistentVolume, in the label [`CREATE_ON`], because a
//! record on the node could be lost together with the data.

pub(crate) mod archive;
mod directory;
pub(super) mod disk;
pub(super) mod expected;
mod export;
pub(super) mod foreign;
pub(crate) mod freezer;
pub(crate) mod kept;

use super::error::SetupError;
use super::kind::Context;
use crate::config::NodeConfig;
use crate::objects::FIRST_READ_TIMEOUT;
use kept::orphans::{Report, ScanError};
use orlop_apimachinery::local_path::{
    CREATE_ON, LIMIT_ON, NOT_REPORTED, ORPHANS, PROVISIONER, PersistentVolume, Phase, REMOVE_ON, REMOVED,
    RESTORING_ON,
};
use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{Api, ApiClient, ApiError, Cache, Informer, ListOptions, Patch, WorkQueue};
use orlop_types::core::v1::{self as core, Pod};
use orlop_types::prelude::*;
use orlop_types::resources::PERSISTENT_VOLUMES;
use parking_lot::Mutex;
use serde_json::json;
use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The annotation that tells whether the file system limited the volume when its directory was created.
const SIZE_ENFORCED: &str = "orlop.dev/size-enforced";
/// The key in the work queue for the report of orphans. No volume has this name.
const REPORT: &str = "";
/// How often that report is compared with the Node.
const REPORT_PERIOD: Duration = Duration::from_secs(2);

/// Why the directory of a `local-path` volume was not created or removed. The work queue retries.
#[derive(Debug, thiserror::Error)]
enum ProvisionError {
    #[error("cannot remove {path}")]
    Remove {
        path: String,
        #[source]
        source: io::Error,
    },
    #[error("cannot limit the size of the volume")]
    Limit(#[source] io::Error),
    #[error("cannot update the volume's directory or its record")]
    Record(#[source] io::Error),
    #[error("invalid PersistentVolume")]
    Decode(#[from] serde_json::Error),
    #[error(transparent)]
    Scan(#[from] ScanError),
    #[error("{path} is not in the node's directory for volumes: remove it by hand")]
    Foreign { path: String },
    #[error(transparent)]
    Create(#[from] SetupError),
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// Creates the directory of a new volume.
///
/// # Errors
/// If the directory of a volume that has been used is missing.
pub(super) async fn provide(cx: &Context<'_>, path: &Path) -> Result<(), SetupError> {
    let Some(volume) = cx.bound.and_then(|bound| bound.object.as_deref()) else { return Ok(()) };
    let node = &cx.set.config.node_name;
    if volume.label(CREATE_ON) == Some(node) {
        let is_limited = create(&cx.set.config, path, volume).await?;
        // A failure must not keep the pod from starting; `run` tries again.
        if let Err(error) = mark_created(cx.set.client.as_ref(), volume, is_limited).await {
            tracing::debug!(volume = volume.name(), %error, "cannot record yet that the directory exists");
        }
        return Ok(());
    }
    if recover(&cx.set.config, path, volume).await.unwrap_or(true) {
        let directory = path.to_owned();
        if tokio::task::spawn_blocking(move || kept::is_superseded(&directory))
            .await
            .map_err(io::Error::other)?
        {
            return Err(SetupError::Superseded { volume: volume.name().to_owned() });
        }
        return Ok(());
    }
    if volume.label(CREATE_ON).is_none()
        && is_first_use(&cx.api::<Pod>(cx.namespace()).get(pod_name(cx)).await?, volume)
    {
        return create(&cx.set.config, path, volume).await.map(drop);
    }
    Err(SetupError::DirectoryLost {
        path: path.to_owned(),
        volume: volume.name().to_owned(),
        node: node.clone(),
    })
}

/// Returns whether the directory exists, after bringing it back if it was deleted.
async fn recover(config: &Arc<NodeConfig>, path: &Path, volume: &Object) -> io::Result<bool> {
    let config = config.clone();
    let path = path.to_owned();
    let uid = volume.uid().to_owned();
    tokio::task::spawn_blocking(move || kept::recover(&config, &path, &uid))
        .await
        .map_err(io::Error::other)?
}

fn pod_name<'a>(cx: &Context<'a>) -> &'a str {
    cx.pod.metadata.name.as_deref().unwrap_or_default()
}

/// For a volume of the 0.1 provisioner, which has no label: whether it was provisioned while `pod` was waiting, and the pod
/// has never run a container.
fn is_first_use(pod: &Pod, volume: &Object) -> bool {
    let status = pod.status();
    let mut statuses = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    let has_run = statuses.any(|status| status.container_id.as_ref().is_some_and(|id| !id.is_empty()));

    let provisioned = volume.meta().creation_timestamp.parse::<jiff::Timestamp>().ok();
    !has_run
        && pod
            .creation_timestamp()
            .zip(provisioned)
            .is_some_and(|(created, provisioned)| created <= provisioned)
}

/// Logs a volume that cannot be decoded. It then has no directory on this node, so nothing is created or removed for it.
fn spec_of_volume(volume: &Object) -> Option<core::PersistentVolumeSpec> {
    match core::PersistentVolume::decode(volume) {
        Ok(volume) => volume.spec,
        Err(error) => {
            tracing::warn!(error = %ErrorChain(&error), "ignoring a volume that cannot be decoded");
            None
        }
    }
}

/// Returns the directory of a volume, if it is a `local-path` volume of this node.
pub(super) fn own_path(config: &NodeConfig, volume: &Object) -> Option<PathBuf> {
    let path = PathBuf::from(spec_of_volume(volume)?.local?.path);
    if path == config.local_path_dir.join(volume.name()) {
        return Some(path);
    }

    // It may be in an earlier `--local-path-dir`. Annotations can be forged, but no unrelated directory has such a name.
    let is_own = volume.annotation("pv.kubernetes.io/provisioned-by").as_deref() == Some(PROVISIONER)
        && volume.annotation("volume.kubernetes.io/selected-node").as_deref()
            == Some(config.node_name.as_str())
        && path.ends_with(volume.name())
        && has_provisioned_name(&path);
    is_own.then(|| after_move(config, path))
}

/// Returns where a volume is since the data directory was moved. One that was left behind stays in use where it is.
pub(super) fn after_move(config: &NodeConfig, path: PathBuf) -> PathBuf {
    let was_moved = config.moved_volume_dirs.iter().any(|directory| path.parent() == Some(directory));
    let moved = config.local_path_dir.join(path.file_name().unwrap_or_default());
    if was_moved && (moved.exists() || !path.exists()) { moved } else { path }
}

/// Whether a directory is named as the provisioner names volumes.
pub(super) fn has_provisioned_name(path: &Path) -> bool {
    let uid = path.file_name().and_then(|name| name.to_str()?.strip_prefix("pvc-"));
    path.is_absolute() && uid.is_some_and(|uid| uuid::Uuid::try_parse(uid).is_ok())
}

/// Creates a volume's directory unless it exists. Returns whether its size is enforced.
async fn create(config: &Arc<NodeConfig>, path: &Path, volume: &Object) -> Result<bool, SetupError> {
    let config = config.clone();
    let (owned, limit) = (path.to_owned(), directory::limit(volume));
    let owner = kept::Owner::of(volume, false);
    let uid = volume.uid().to_owned();
    let work = move || {
        disk::ensure_mounted(&config, &owned)?;
        kept::recover(&config, &owned, &uid)?;
        owner.save(&owned)?;

        directory::ensure(&owned, limit)
            .and_then(|()| Ok(limit.is_some() && orlop_quota::set_limit(&owned, limit)?))
    };
    let created = tokio::task::spawn_blocking(work).await.map_err(io::Error::other).flatten();
    created.map_err(|source| SetupError::CreateDir { path: path.to_owned(), source })
}

async fn mark_created(client: &dyn ApiClient, volume: &Object, is_limited: bool) -> Result<(), ApiError> {
    let annotations = json!({SIZE_ENFORCED: is_limited.to_string()});
    let patch =
        json!({"metadata": {"uid": volume.uid(), "labels": {CREATE_ON: ""}, "annotations": annotations}});
    let volumes = Api::<core::PersistentVolume>::all(client).with_timeout(FIRST_READ_TIMEOUT);
    volumes.patch_status(volume.name(), Patch::strategic(patch)).await.map(drop)
}

/// Creates, resizes and removes directories, and reports orphans on the `node`, until `cancel`.
pub(crate) async fn run(
    config: Arc<NodeConfig>,
    client: Arc<dyn ApiClient>,
    node: Cache,
    cancel: CancellationToken,
) {
    // This remembers the disk even if the node never creates another volume.
    let own = config.clone();
    let checked = tokio::task::spawn_blocking(move || disk::ensure_mounted(&own, &own.local_path_dir));
    if let Ok(Err(error)) = checked.await {
        tracing::warn!(%error, "local-path volumes cannot be created");
    }

    let queue = WorkQueue::<String>::default();
    queue.add(REPORT.to_owned());
    // The last state of the volumes that are being deleted, which may be gone before their turn.
    let deleted: Arc<Mutex<HashMap<String, Arc<Object>>>> = Arc::default();
    let follow = |label: &str| {
        let options =
            ListOptions { label_selector: format!("{label}={}", config.node_name), ..ListOptions::default() };
        let changed = queue.clone();
        let deleted = deleted.clone();
        let informer = Informer::new(client.clone(), PERSISTENT_VOLUMES.clone(), options).with_handler(
            Box::new(move |delta| {
                let Some(volume) = delta.new.as_ref().or(delta.old.as_ref()) else { return };
                if volume.is_being_deleted() {
                    deleted.lock().insert(volume.name().to_owned(), Arc::clone(volume));
                }
                changed.add(volume.name().to_owned());
                changed.add(REPORT.to_owned());
            }),
        );
        informer.start(cancel.clone()).1
    };

    let report = tokio::sync::Mutex::new(None);
    let work = async {
        while let Some(name) = queue.get().await {
            let done = if name == REPORT {
                let mut report = report.lock().await;
                *report = None;
                let published =
                    Report::publish(&config, client.as_ref(), node.get("", &config.node_name).as_deref())
                        .await;
                published.map(|published| *report = Some(published)).map_err(ProvisionError::from)
            } else {
                let last_state = deleted.lock().remove(&name);
                update(&config, client.as_ref(), &name, last_state).await
            };

            if let Err(ProvisionError::Scan(ScanError::Io(error))) = &done
                && node
                    .get("", &config.node_name)
                    .is_some_and(|node| node.label(ORPHANS) == Some(NOT_REPORTED))
            {
                config.warn(&format!("the node cannot report its volumes, for which new PVCs wait: {error}"));
            }
            if let Err(error) = done {
                tracing::warn!(volume = name, error = %ErrorChain(&error), "cannot update local-path volumes, trying again");
                queue.add_rate_limited(name.clone());
            } else {
                queue.forget(&name);
            }
            queue.done(&name);
        }
    };
    let compare = async {
        loop {
            orlop_polling::tick(REPORT_PERIOD).await;
            let Some(node) = node.get("", &config.node_name) else { continue };

            // Without a report, the queue retries with backoff, unless new volumes are waiting for this node.
            let is_due = match &*report.lock().await {
                Some(report) => !report.is_current(&node).await,
                None => node.label(ORPHANS).is_some(),
            };
            if is_due {
                queue.add(REPORT.to_owned());
            }
        }
    };

    let loops = cancel.run_until_cancelled(async { tokio::join!(work, compare) });
    tokio::join!(follow(CREATE_ON), follow(LIMIT_ON), follow(REMOVE_ON), loops);
}

/// Brings a volume's directory up to date. `last_state` is the volume while it was being deleted.
async fn update(
    config: &Arc<NodeConfig>,
    client: &dyn ApiClient,
    name: &str,
    last_state: Option<Arc<Object>>,
) -> Result<(), ProvisionError> {
    // Read the volume from the API server, because a stale cache must never cause data to be removed.
    match (Api::<core::PersistentVolume>::all(client).undecoded().get(name).await, last_state) {
        (Ok(volume), _) if volume.label(REMOVE_ON) == Some(&config.node_name) => {
            remove(config, client, volume).await
        }
        (Ok(volume), _) => record(config, client, &volume).await,
        (Err(error), Some(volume)) if error.is_not_found() => record_owner(config, &volume, true).await,
        (Err(error), None) if error.is_not_found() => Ok(()),
        (Err(error), _) => Err(error.into()),
    }
}

/// Records whose data a volume's directory is, if the directory exists.
async fn record_owner(config: &NodeConfig, volume: &Object, is_released: bool) -> Result<(), ProvisionError> {
    let Some(path) = own_path(config, volume) else { return Ok(()) };
    let owner = kept::Owner::of(volume, is_released);

    let save =
        move || if path.try_exists()? && !kept::is_superseded(&path) { owner.save(&path) } else { Ok(()) };
    tokio::task::spawn_blocking(save).await?.map_err(ProvisionError::Record)
}

/// Creates and records the directory of a new volume without waiting for a pod. This also records a directory that an agent
/// of 0.1 has created, or that [`provide`] could not record. Applies the current size to an existing volume.
async fn record(
    config: &Arc<NodeConfig>,
    client: &dyn ApiClient,
    volume: &Object,
) -> Result<(), ProvisionError> {
    let view = PersistentVolume::of(volume)?;
    // All nodes may have the same path, so that does not tell whether the volume has moved away.
    let is_elsewhere = view.provisioned_on().is_some_and(|node| node != config.node_name);
    let Some(path) =
        own_path(config, volume).filter(|_| !is_elsewhere && view.annotation(RESTORING_ON).is_none())
    else {
        return Ok(());
    };

    if view.phase() == Phase::Released {
        return record_owner(config, volume, true).await;
    }
    if volume.label(CREATE_ON) == Some(&config.node_name) {
        return Ok(mark_created(client, volume, create(config, &path, volume).await?).await?);
    }
    recover(config, &path, volume).await.map_err(ProvisionError::Record)?;
    let recorded = record_owner(config, volume, false).await;

    let Some(limit) = directory::limit(volume) else { return recorded };
    match tokio::task::spawn_blocking(move || orlop_quota::set_limit(&path, Some(limit))).await? {
        // The volume's pod reports a lost directory.
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(ProvisionError::Limit(error)),
        _ => recorded,
    }
}

/// Takes the directory of a released volume out of use, and reports the result in the volume's status. Only its
/// [`own_path`] is ever removed.
async fn remove(
    config: &Arc<NodeConfig>,
    client: &dyn ApiClient,
    volume: Arc<Object>,
) -> Result<(), ProvisionError> {
    let decoded = core::PersistentVolume::decode(&volume).map_err(ApiError::from)?;
    let is_due = decoded.status().phase.as_deref() == Some("Released")
        && decoded.spec().persistent_volume_reclaim_policy.as_deref() == Some("Delete");
    if !is_due || decoded.status().reason.as_deref() == Some(REMOVED) {
        return Ok(());
    }

    let path = own_path(config, &volume);
    let named = decoded.spec().local.as_ref().map(|local| local.path.clone()).unwrap_or_default();
    let config = config.clone();
    let released = volume.clone();
    let removal = tokio::task::spawn_blocking(move || {
        if let Some(path) = path.filter(|path| !path.is_symlink()) {
            disk::ensure_mounted(&config, &path)
                .and_then(|()| config.volumes_in_use.check_unless_lost(&path).map_err(io::Error::other))
                .and_then(|()| kept::delete(&path, &released))
                .and_then(|()| config.volumes_in_use.forget(&path).map_err(io::Error::other))
                .map_err(|source| ProvisionError::Remove { path: named, source })
        } else if Path::new(&named).exists() {
            Err(ProvisionError::Foreign { path: named })
        } else {
            Ok(())
        }
    });
    let removed = removal.await?;
    let message = removed.as_ref().err().map(|error| ErrorChain(error).to_string());
    let status = json!({"reason": removed.is_ok().then_some(REMOVED), "message": message});
    let patch = Patch::merge(json!({"status": status})).if_uid(volume.uid());
    Api::<core::PersistentVolume>::all(client).patch_status(volume.name(), patch).await?;
    removed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_without_the_label_is_new_only_to_the_pod_that_waited_for_it() {
        let at =
            |second: u8| json!({"name": "a", "creationTimestamp": format!("2026-01-01T00:00:0{second}Z")});
        let volume = Object::from_value(&json!({"metadata": at(1)})).unwrap();
        let has_run = json!({"containerStatuses": [{"containerID": "runc://1"}]});
        for (created, status, is_new) in
            [(0, json!({}), true), (1, json!({}), true), (2, json!({}), false), (0, has_run, false)]
        {
            let pod = json!({"metadata": at(created), "status": status});
            assert_eq!(is_first_use(&Pod::from_manifest(&pod).unwrap(), &volume), is_new, "{pod}");
        }
    }

    #[tokio::test]
    async fn a_volume_in_an_earlier_directory_is_recognized_but_no_other_directory() {
        let cluster = crate::tests::Cluster::new();
        let uid = "pvc-5f0c3a52-7f0e-4c56-9d57-0a1b2c3d4e5f";
        for (name, directory, node, is_own) in [
            (uid, uid, "node-a", true),
            (uid, uid, "node-b", false),
            (uid, "home", "node-a", false),
            ("home", "home", "node-a", false),
        ] {
            let annotations = json!({"pv.kubernetes.io/provisioned-by": PROVISIONER, "volume.kubernetes.io/selected-node": node});
            let spec = json!({"local": {"path": format!("/earlier/{directory}")}});
            let volume = json!({"metadata": {"name": name, "annotations": annotations}, "spec": spec});
            assert_eq!(
                own_path(&cluster.config, &Object::from_value(&volume).unwrap()).is_some(),
                is_own,
                "{volume}"
            );
        }
    }
}
