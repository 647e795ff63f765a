//! Measures how far a pod's `local-path` volumes have outgrown their size, which not every file system enforces.

use crate::api::VOLUMES;
use crate::config::NodeConfig;
use crate::pod::handle::PodSnapshot;
use crate::volumes::local_path::{directory, own_path};
use orlop_client::{ApiClient, ResourceRef};
use orlop_container::usage::measure;
use std::path::Path;
use std::time::Duration;

/// Eviction must also work without an API server.
const API_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the bytes beyond the sizes of the volumes, and all their inodes. Returns `None` if the pod has none, or their
/// sizes are unknown.
pub(super) async fn excess(
    config: &NodeConfig,
    client: &dyn ApiClient,
    pod: &PodSnapshot,
) -> Option<(u64, u64)> {
    let paths: Vec<&Path> = pod.mounted.local_paths().collect();

    let mut total = None;
    for path in paths {
        let at = ResourceRef::new(&VOLUMES, "", path.file_name()?.to_str()?);
        let volume = tokio::time::timeout(API_TIMEOUT, client.get(at)).await.ok()?.ok()?;
        let (path, size) = (own_path(config, &volume)?, directory::size(&volume)?);

        let used = tokio::task::spawn_blocking(move || measure(&path)).await.ok()?;
        let (bytes, inodes) = total.get_or_insert((0, 0));
        *bytes += used.used_bytes.saturating_sub(size.get());
        *inodes += used.inodes_used;
    }
    total
}
