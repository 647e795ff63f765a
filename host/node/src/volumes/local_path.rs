//! The folders of the class `local-path`: made for their first pod, removed when the provisioner says so.

use super::teardown;
use crate::api::VOLUMES;
use crate::config::NodeConfig;
use orlop_apimachinery::Object;
use orlop_apimachinery::local_path::{REMOVE_ON, REMOVED};
use orlop_client::{ApiClient, Informer, ListOptions, PatchType, ResourceRef, WorkQueue, WriteOptions};
use serde_json::json;
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Makes the folder of a volume unless it is there: open to any user of a pod, in one that users of the machine cannot enter.
pub(super) fn make(path: &Path) -> io::Result<()> {
    if path.try_exists()? {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o777))
}

/// Removes folders until `cancel`.
pub(crate) async fn run(config: Arc<NodeConfig>, client: Arc<dyn ApiClient>, cancel: CancellationToken) {
    let queue = WorkQueue::<String>::default();
    let options =
        ListOptions { label_selector: format!("{REMOVE_ON}={}", config.node_name), ..ListOptions::default() };
    let changed = queue.clone();
    let informer =
        Informer::new(client.clone(), VOLUMES.clone(), options).with_handler(Box::new(move |delta| {
            delta.new.iter().for_each(|new| changed.add(new.name().to_owned()))
        }));
    let (_, follow) = informer.start(cancel.clone());
    let work = async {
        while let Some(name) = queue.get().await {
            // No data is removed on the word of a cache.
            let done = match client.get(ResourceRef::new(&VOLUMES, "", &name)).await {
                Ok(volume) => remove(&config, client.as_ref(), &volume).await,
                Err(error) if error.is_not_found() => Ok(()),
                Err(error) => Err(error.to_string()),
            };
            if let Err(error) = done {
                tracing::warn!(
                    volume = name,
                    error,
                    "the folder of a volume could not be removed, trying on"
                );
                queue.add_rate_limited(name.clone());
            } else {
                queue.forget(&name);
            }
            queue.done(&name);
        }
    };
    tokio::join!(follow, cancel.run_until_cancelled(work));
}

/// Says in the status of the volume how it went. Nothing is removed but the folder of its name among the node's own.
async fn remove(config: &NodeConfig, client: &dyn ApiClient, volume: &Object) -> Result<(), String> {
    let (value, path) = (volume.to_value(), config.local_path_dir.join(volume.name()));
    let is_due =
        value["status"]["phase"] == "Released" && value["spec"]["persistentVolumeReclaimPolicy"] == "Delete";
    if !is_due || value["status"]["reason"] == REMOVED {
        return Ok(());
    }
    let named = value["spec"]["local"]["path"].as_str().unwrap_or_default().to_owned();
    let removal = tokio::task::spawn_blocking(move || {
        if path == Path::new(&named) && !path.is_symlink() {
            teardown::remove_tree(&path).map_err(|error| format!("cannot remove {named}: {error}"))
        } else if Path::new(&named).exists() {
            Err(format!("{named} is not in the node's folder for volumes: remove it by hand"))
        } else {
            Ok(())
        }
    });
    let removed = removal.await.map_err(|error| error.to_string())?;
    let status = json!({"reason": removed.is_ok().then_some(REMOVED), "message": removed.as_ref().err()});
    let patch = json!({"metadata": {"uid": volume.uid()}, "status": status}).to_string();
    let at = ResourceRef::new(&VOLUMES, "", volume.name()).subresource("status");
    client
        .patch(at, PatchType::Merge, patch.into(), &WriteOptions::default())
        .await
        .map_err(|e| e.to_string())?;
    removed
}
