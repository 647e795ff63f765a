//! Records which containers a shutdown stops, so that the next boot does not report their exits as their own.

use jiff::Timestamp;
use orlop_container::Runtime;
use orlop_container::cri::ContainerState;
use orlop_record::{Member, Record};
use serde::{Deserialize, Serialize};
use std::path::Path;

/// In the pod's directory.
const FILE: &str = "shutdown.json";

/// See the module.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Interruption {
    /// When the shutdown began to stop them.
    pub(crate) time: Timestamp,
    /// The IDs of the containers that were running.
    containers: Vec<Box<str>>,
}

impl Record for Interruption {
    const FORMAT: u32 = 1;
    const MEMBER: Member = Member::Version;
}

impl Interruption {
    /// Must be called before the containers get their hooks or signals. A failure does not prevent the shutdown.
    pub(crate) async fn record(runtime: &dyn Runtime, pod_dir: &Path, ids: Vec<&str>) {
        // The caller may not have seen yet that one has exited by itself.
        let mut containers = Vec::new();
        for id in ids {
            if runtime.container_status(id).await.is_ok_and(|it| it.state != ContainerState::Exited) {
                containers.push(id.into());
            }
        }
        if containers.is_empty() {
            return;
        }

        let file = pod_dir.join(FILE);
        let record = Self { time: Timestamp::now(), containers };
        let written = tokio::task::spawn_blocking(move || record.write_file_and_directory(&file)).await;
        if let Err(error) = written.map_err(std::io::Error::other).flatten() {
            tracing::warn!(path = %pod_dir.display(), %error, "cannot record that the shutdown stops a pod");
        }
    }

    /// Returns the record of a pod. If one of its containers still runs, the shutdown was abandoned, and the record is
    /// removed: that container may yet fail by itself. Blocks.
    pub(crate) fn recover(pod_dir: &Path, is_running: impl Fn(&str) -> bool) -> Option<Self> {
        let file = pod_dir.join(FILE);
        let record = Self::read_file_or_warn(&file)?;
        if !record.containers.iter().any(|id| is_running(id)) {
            return Some(record);
        }

        if let Err(error) = std::fs::remove_file(&file).and_then(|()| orlop_durable::sync_parent(&file)) {
            tracing::warn!(path = %file.display(), %error, "cannot remove the record of a shutdown");
        }
        None
    }

    pub(crate) fn has_stopped(&self, container_id: &str) -> bool {
        self.containers.iter().any(|id| **id == *container_id)
    }
}
