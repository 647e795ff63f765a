//! Frees the disk space that exited containers and finished pods hold until their objects are deleted.

use super::filesystem::Filesystem;
use crate::config::NodeConfig;
use crate::pod::handle::Handle;
use crate::registry::Registry;
use orlop_apimachinery::ErrorChain;
use orlop_container::Runtime;
use orlop_container::cri::{PodSandboxFilter, PodSandboxState};
use orlop_container::usage::measure;
use std::path::Path;
use std::sync::Arc;

/// Smaller logs are worth more to their user than their space is to the node.
const LARGE_LOG_BYTES: u64 = 1 << 20;

/// A static pod would run again after a restart if its containers were gone.
fn has_finished(pod: &Arc<Handle>) -> bool {
    let published = pod.published.borrow();
    !pod.is_static && published.is_finished && published.has_final_status
}

/// Removes the files of all exited containers, and the containers of finished pods, whose images are then unused too.
pub(super) async fn remove_containers(registry: &Registry, runtime: &dyn Runtime) {
    if let Err(error) = runtime.remove_exited_layers().await {
        tracing::warn!(error = %ErrorChain(&error), "cannot remove the files of an exited container");
    }

    let sandboxes = runtime.list_pod_sandbox(PodSandboxFilter::default()).await.unwrap_or_default();

    for sandbox in sandboxes.iter().filter(|sandbox| sandbox.state != PodSandboxState::Ready) {
        if registry.get(&sandbox.metadata.uid).as_ref().is_some_and(has_finished)
            && let Err(error) = runtime.remove_pod_sandbox(&sandbox.id).await
        {
            tracing::warn!(error = %ErrorChain(&error), "cannot remove the containers of a finished pod");
        }
    }
}

/// Removes the large logs of finished pods, if they are on the file system of `disk`.
pub(super) async fn remove_large_logs(registry: &Registry, config: &NodeConfig, disk: &Path) {
    let directory = |handle: Arc<Handle>| {
        let meta = &handle.published().pod.metadata;
        Some(config.pod_log_dir(meta.namespace.as_ref()?, meta.name.as_ref()?, &handle.uid))
    };
    let directories: Vec<_> = registry.all().into_iter().filter(has_finished).filter_map(directory).collect();

    let Some(disk) = Filesystem::of(disk) else { return };
    let is_large_on_disk = move |directory: &Path| {
        // The directory is usually a symlink.
        disk.holds(directory) && measure(&directory.join(".")).used_bytes > LARGE_LOG_BYTES
    };

    let remove = move || {
        for directory in directories.iter().filter(|directory| is_large_on_disk(directory)) {
            let result = crate::logs::layout::remove(directory);
            tracing::warn!(path = %directory.display(), ?result, "removing the logs of a finished pod to free space");
        }
    };

    // The task fails only if it panics, and a panic is logged.
    let _ = tokio::task::spawn_blocking(remove).await;
}
