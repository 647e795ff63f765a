//! The directories of `local-path` volumes. They are created once, and removed when the provisioner requests it.
//!
//! Whether a directory has ever existed is recorded on the PersistentVolume, in the label [`CREATE_ON`], because a
//! record on the node could be lost together with the data.

use super::error::SetupError;
use super::kind::Context;
use super::teardown;
use crate::api::{self, PODS, VOLUMES};
use crate::config::NodeConfig;
use orlop_apimachinery::local_path::{CREATE_ON, REMOVE_ON, REMOVED};
use orlop_apimachinery::{ErrorChain, Object, json};
use orlop_client::{
    ApiClient, ApiError, Informer, ListOptions, PatchType, ResourceRef, WorkQueue, WriteOptions,
};
use serde_json::{Value, json};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Why the directory of a `local-path` volume was not created or removed. The work queue retries.
#[derive(Debug, thiserror::Error)]
enum ProvisionError {
    #[error("cannot remove {path}")]
    Remove {
        path: String,
        #[source]
        source: io::Error,
    },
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
        create(path).await?;
        // API servers of 0.1 deny this, which must not keep the pod from starting; `run` tries again.
        if let Err(error) = mark_created(cx.set.client.as_ref(), volume).await {
            tracing::debug!(volume = volume.name(), %error, "cannot record yet that the directory exists");
        }
        return Ok(());
    }
    if tokio::fs::try_exists(path).await.unwrap_or(true) {
        return Ok(());
    }
    if volume.label(CREATE_ON).is_none()
        && is_first_use(&cx.get(&PODS, cx.namespace(), pod_name(cx)).await?.to_value(), volume)
    {
        return create(path).await;
    }
    Err(SetupError::DirectoryLost {
        path: path.to_owned(),
        volume: volume.name().to_owned(),
        node: node.clone(),
    })
}

fn pod_name<'a>(cx: &Context<'a>) -> &'a str {
    cx.pod.metadata.name.as_deref().unwrap_or_default()
}

/// For a volume of the 0.1 provisioner, which has no label: whether it was provisioned while `pod` was waiting, and the pod
/// has never run a container.
fn is_first_use(pod: &Value, volume: &Object) -> bool {
    let statuses = ["initContainerStatuses", "containerStatuses"].map(|list| pod["status"][list].as_array());
    let has_run = |status: &Value| status["containerID"].as_str().is_some_and(|id| !id.is_empty());
    pod["metadata"]["creationTimestamp"]
        .as_str()
        .is_some_and(|created| created <= &*volume.meta().creation_timestamp)
        && !statuses.into_iter().flatten().flatten().any(has_run)
}

/// Creates a directory unless it exists: open to any user of a pod, inside one that users of the host cannot enter.
async fn create(path: &Path) -> Result<(), SetupError> {
    let directory = path.to_owned();
    let work = move || -> io::Result<()> {
        // A pod and `run` may both get here, and the pod must not start before the mode is set.
        static LOCK: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
        let _guard = LOCK.lock();
        if !directory.try_exists()? {
            orlop_durable::create_dir_all(&directory, 0o700)?;
            fs::set_permissions(&directory, Permissions::from_mode(0o777))?;
            fs::File::open(&directory)?.sync_all()?;
        }
        Ok(())
    };
    let created = tokio::task::spawn_blocking(work).await.map_err(io::Error::other).flatten();
    created.map_err(|source| SetupError::CreateDir { path: path.to_owned(), source })
}

async fn mark_created(client: &dyn ApiClient, volume: &Object) -> Result<(), ApiError> {
    let patch = json!({"metadata": {"uid": volume.uid(), "labels": {CREATE_ON: ""}}});
    api::patch(client, ResourceRef::new(&VOLUMES, "", volume.name()).subresource("status"), &patch)
        .await
        .map(drop)
}

/// Records that directories exist, and removes directories, until `cancel`.
pub(crate) async fn run(config: Arc<NodeConfig>, client: Arc<dyn ApiClient>, cancel: CancellationToken) {
    let queue = WorkQueue::<String>::default();
    let follow = |label: &str| {
        let options =
            ListOptions { label_selector: format!("{label}={}", config.node_name), ..ListOptions::default() };
        let changed = queue.clone();
        let informer =
            Informer::new(client.clone(), VOLUMES.clone(), options).with_handler(Box::new(move |delta| {
                delta.new.iter().for_each(|new| changed.add(new.name().to_owned()))
            }));
        informer.start(cancel.clone()).1
    };
    let work = async {
        while let Some(name) = queue.get().await {
            // Read the volume from the API server, because a stale cache must never cause data to be removed.
            let done = match client.get(ResourceRef::new(&VOLUMES, "", &name)).await {
                Ok(volume) if volume.label(REMOVE_ON) == Some(&config.node_name) => {
                    remove(&config, client.as_ref(), &volume).await
                }
                Ok(volume) => record(&config, client.as_ref(), &volume).await,
                Err(error) if error.is_not_found() => Ok(()),
                Err(error) => Err(error.into()),
            };
            if let Err(error) = done {
                tracing::warn!(volume = name, error = %ErrorChain(&error), "cannot update a local-path volume, trying again");
                queue.add_rate_limited(name.clone());
            } else {
                queue.forget(&name);
            }
            queue.done(&name);
        }
    };
    tokio::join!(follow(CREATE_ON), follow(REMOVE_ON), cancel.run_until_cancelled(work));
}

/// Creates and records the directory of a new volume without waiting for a pod. This also records a directory that an agent
/// of 0.1 has created, or that [`provide`] could not record.
async fn record(config: &NodeConfig, client: &dyn ApiClient, volume: &Object) -> Result<(), ProvisionError> {
    let (value, path) = (volume.to_value(), config.local_path_dir.join(volume.name()));
    let is_here = value["spec"]["local"]["path"].as_str().is_some_and(|named| path == Path::new(named));
    if !is_here
        || volume.label(CREATE_ON) != Some(&config.node_name)
        || value["status"]["phase"] == "Released"
    {
        return Ok(());
    }
    create(&path).await?;
    Ok(mark_created(client, volume).await?)
}

/// Removes the directory of a released volume and reports the result in the volume's status. Only the directory with
/// the volume's name in the node's own volume directory is ever removed.
async fn remove(config: &NodeConfig, client: &dyn ApiClient, volume: &Object) -> Result<(), ProvisionError> {
    let (value, path) = (volume.to_value(), config.local_path_dir.join(volume.name()));
    let is_due =
        value["status"]["phase"] == "Released" && value["spec"]["persistentVolumeReclaimPolicy"] == "Delete";
    if !is_due || value["status"]["reason"] == REMOVED {
        return Ok(());
    }
    let named = json::path::text(&value, &["spec", "local", "path"]).to_owned();
    let removal = tokio::task::spawn_blocking(move || {
        if path == Path::new(&named) && !path.is_symlink() {
            teardown::remove_tree(&path).map_err(|source| ProvisionError::Remove { path: named, source })
        } else if Path::new(&named).exists() {
            Err(ProvisionError::Foreign { path: named })
        } else {
            Ok(())
        }
    });
    let removed = removal.await?;
    let message = removed.as_ref().err().map(|error| ErrorChain(error).to_string());
    let status = json!({"reason": removed.is_ok().then_some(REMOVED), "message": message});
    let patch = json!({"metadata": {"uid": volume.uid()}, "status": status}).to_string();
    let at = ResourceRef::new(&VOLUMES, "", volume.name()).subresource("status");
    client.patch(at, PatchType::Merge, patch.into(), &WriteOptions::default()).await?;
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
            assert_eq!(is_first_use(&pod, &volume), is_new, "{pod}");
        }
    }
}
