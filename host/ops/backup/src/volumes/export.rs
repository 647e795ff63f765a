//! Copies volumes from their nodes to a backup location.

use super::destination::get_volume;
use super::inventory::{Item, Site, inspect, inventory, list_nodes, locate};
use super::{SEGMENT_BYTES, Segment, Volume, VolumeError, Volumes};
use crate::location::VOLUME_INFIX;
use futures::StreamExt;
use orlop_apimachinery::local_path::{EXPECTS_DATA, Phase, RESTORING_ON};
use orlop_apimachinery::{ErrorChain, Object, duration};
use orlop_client::transfer::{
    DEFAULT_FREEZE_SECONDS, MAX_FREEZE_SECONDS, Operation, Transfer, VolumeContents, VolumeReport,
};
use orlop_client::{Api, ApiError, HttpsClient};
use orlop_types::core::v1::PersistentVolumeClaim;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The annotation of a PVC that limits for how long its pods are frozen.
pub(super) const FREEZE: &str = "orlop.dev/backup-freeze";
const MAX_ATTEMPTS: u32 = 3;
const MAX_MESSAGE_CHARS: usize = 2000;
/// How many volumes are copied at a time, each of another namespace. Each holds a segment in memory.
const PARALLEL_NAMESPACES: usize = 3;
/// How long a node may take for the next part of a volume. Before the first, it visits every file.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// For how long after the start of a backup an unreachable node is tried again. A scheduled backup may be due as soon as
/// the cluster has started.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

fn printable(message: &str) -> String {
    message.replace(char::is_control, " ").chars().take(MAX_MESSAGE_CHARS).collect()
}

fn freeze_seconds(annotation: Option<&str>) -> Result<u32, VolumeError> {
    let Some(text) = annotation else { return Ok(DEFAULT_FREEZE_SECONDS) };
    let nanoseconds = duration::parse(text).ok().filter(|nanoseconds| nanoseconds % 1_000_000_000 == 0);
    let seconds = nanoseconds.and_then(|nanoseconds| u32::try_from(nanoseconds / 1_000_000_000).ok());
    seconds.filter(|seconds| *seconds <= MAX_FREEZE_SECONDS).ok_or(VolumeError::InvalidFreeze)
}

/// The volumes of a backup, and what it has of each so far.
pub(crate) struct Progress {
    items: Vec<Item>,
    nodes: Vec<Arc<Object>>,
    began: Instant,
    /// By position in `items`.
    volumes: Mutex<BTreeMap<usize, Volume>>,
}

impl Progress {
    pub(crate) async fn list(client: &HttpsClient) -> Result<Self, VolumeError> {
        let items = inventory(client).await?;
        let nodes = if items.is_empty() { Vec::new() } else { list_nodes(client).await? };
        let pending = |item: &Item| Volume {
            claim: item.name.clone(),
            error: Some("it is still being copied, or the backup was interrupted".to_owned()),
            ..Volume::default()
        };

        let volumes = Mutex::new(items.iter().map(pending).enumerate().collect());
        Ok(Self { items, nodes, began: Instant::now(), volumes })
    }

    /// Returns the node to copy a volume from, or `None` if the volume has never had data.
    async fn source(&self, client: &HttpsClient, item: &Item) -> Result<Option<String>, VolumeError> {
        let volume = item.volume.as_ref().ok_or(VolumeError::Lost)?;
        if volume.annotation(RESTORING_ON).is_some() {
            return Err(VolumeError::Held);
        }

        // Operators often prepare more volumes than pods use, and the directory of such a volume may not exist.
        let is_unused = volume.provisioned_on().is_none() && volume.annotation(EXPECTS_DATA).is_none();
        match locate(client, &self.nodes, volume).await? {
            Site::Node(node) if is_unused => {
                Ok((inspect(client, &node, volume.name()).await? != VolumeContents::Empty).then_some(node))
            }
            Site::Node(node) => Ok(Some(node)),
            Site::Gone if is_unused && volume.phase() == Phase::Unbound => Ok(None),
            Site::Gone => Err(VolumeError::NodeGone),
            Site::Nowhere { is_lost: false } => Ok(None),
            Site::Nowhere { is_lost: true } => Err(VolumeError::NoFiles),
        }
    }

    /// Starts the export of a volume, and returns it with its node.
    async fn connect<'a>(
        &self,
        client: &'a HttpsClient,
        item: &Item,
    ) -> Result<Option<(Transfer<'a>, String)>, VolumeError> {
        let freeze = item.claim.as_ref().and_then(|claim| claim.annotation(FREEZE));
        let name = item.volume.as_ref().ok_or(VolumeError::Lost)?.name().to_owned();
        let operation = Operation::BackUpVolume { name, freeze_seconds: freeze_seconds(freeze.as_deref())? };

        loop {
            let attempt = async {
                let Some(node) = self.source(client, item).await? else { return Ok(None) };
                let transfer =
                    Transfer::start(client, &node, &operation).await.map_err(VolumeError::on(&node))?;
                Ok(Some((transfer, node)))
            };

            match attempt.await {
                Err(VolumeError::Node { source, .. })
                    if is_unreachable(&source) && self.began.elapsed() < CONNECT_TIMEOUT =>
                {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
                connected => return connected,
            }
        }
    }

    pub(crate) fn index(&self) -> Vec<Volume> {
        self.volumes.lock().values().cloned().collect()
    }
}

fn is_unreachable(error: &ApiError) -> bool {
    !matches!(error, ApiError::Status(status) if status.code < 500)
}

/// Returns whether the PVC, or the PersistentVolume without one, was deleted since it was listed.
async fn is_deleted(client: &HttpsClient, item: &Item) -> bool {
    match (&item.claim, &item.volume) {
        (Some(claim), _) => {
            let claims = Api::<PersistentVolumeClaim>::namespaced(client, claim.namespace()).undecoded();
            claims
                .get_opt(claim.name())
                .await
                .is_ok_and(|current| current.is_none_or(|it| it.uid() != claim.uid()))
        }
        (None, Some(volume)) => get_volume(client, volume.name()).await.is_ok_and(|current| {
            current.is_none_or(|it| it.uid() != volume.uid() || it.is_being_reclaimed())
        }),
        (None, None) => true,
    }
}

impl Volumes<'_> {
    /// Stores and verifies all volumes. Each succeeds or fails alone.
    pub(crate) async fn export_all(&self, client: &HttpsClient, backup: &str, progress: &Progress) {
        let mut namespaces: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (number, item) in progress.items.iter().enumerate() {
            namespaces.entry(item.claim.as_deref().map_or("", Object::namespace)).or_default().push(number);
        }

        let copies: Vec<_> =
            namespaces.values().map(|numbers| self.export_each(client, backup, progress, numbers)).collect();
        let unstored: Vec<usize> =
            futures::stream::iter(copies).buffer_unordered(PARALLEL_NAMESPACES).concat().await;

        // A volume that is too large for the location also fails those that are copied at the same time.
        if unstored.len() > 1 && namespaces.len() > 1 {
            self.export_each(client, backup, progress, &unstored).await;
        }
    }

    /// Copies some of the PVCs, one at a time. Returns those that failed because their data could not be stored.
    async fn export_each(
        &self,
        client: &HttpsClient,
        backup: &str,
        progress: &Progress,
        numbers: &[usize],
    ) -> Vec<usize> {
        let mut unstored = Vec::new();
        for &number in numbers {
            let Some(item) = progress.items.get(number) else { continue };
            let mut volume = Volume { claim: item.name.clone(), ..Volume::default() };
            let prefix = format!("{backup}{VOLUME_INFIX}{number}");

            let exported = self.export(client, progress, item, &prefix, &mut volume.segments).await;
            match &exported {
                Ok(report) => {
                    volume.warning = report.as_ref().and_then(|it| it.warning.as_deref()).map(printable)
                }
                Err(error) => {
                    volume.unsupported = matches!(error, VolumeError::Unsupported(_));
                    volume.error = Some(printable(&ErrorChain(error).to_string()));
                }
            }
            if matches!(exported, Err(VolumeError::Location(_) | VolumeError::Io(_))) {
                unstored.push(number);
            }

            let has_no_data =
                matches!(exported, Ok(None)) || volume.problem().is_some() && is_deleted(client, item).await;
            if has_no_data || exported.is_err() {
                self.discard(&mut volume.segments).await;
            }

            if has_no_data {
                progress.volumes.lock().remove(&number);
            } else {
                progress.volumes.lock().insert(number, volume);
            }
        }
        unstored
    }

    /// Adds the stored parts of a volume to `segments`. Returns the node's report, or `None` if there is no data.
    async fn export(
        &self,
        client: &HttpsClient,
        progress: &Progress,
        item: &Item,
        prefix: &str,
        segments: &mut Vec<Segment>,
    ) -> Result<Option<VolumeReport>, VolumeError> {
        let mut attempt = 1;
        let report = loop {
            let Some((transfer, node)) = progress.connect(client, item).await? else { return Ok(None) };
            let report = self.receive(transfer, &node, prefix, segments).await?;
            let report: VolumeReport = serde_json::from_slice(&report).map_err(VolumeError::Report)?;
            if !report.retry || attempt == MAX_ATTEMPTS {
                break report;
            }

            self.discard(segments).await;
            attempt += 1;
        };

        for segment in segments.iter() {
            self.load(segment).await?;
        }
        Ok(Some(report))
    }

    async fn discard(&self, segments: &mut Vec<Segment>) {
        for segment in std::mem::take(segments) {
            // If the bucket allows no deletions, the next attempt overwrites it.
            let _ = self.location.remove(&segment.file).await;
        }
    }

    /// Stores the output of a transfer, except for the report at its end, which is returned.
    async fn receive(
        &self,
        mut transfer: Transfer<'_>,
        node: &str,
        prefix: &str,
        segments: &mut Vec<Segment>,
    ) -> Result<Vec<u8>, VolumeError> {
        let mut data = Vec::new();
        loop {
            let part = tokio::time::timeout(STALL_TIMEOUT, transfer.receive()).await;
            let part = part.map_err(|_| VolumeError::Stalled)?.map_err(VolumeError::on(node))?;
            if part.as_ref().is_none_or(|part| data.len() + part.len() > SEGMENT_BYTES) {
                let last = data.split_off(data.len().saturating_sub(VolumeReport::BYTES));
                let stored =
                    self.store(format!("{prefix}-{:05}", segments.len()), std::mem::replace(&mut data, last));
                segments.push(transfer.keep_alive_during(stored).await?);
            }

            let Some(part) = part else { return Ok(data) };
            data.extend_from_slice(&part);
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_invalid_freeze_limit_is_an_error() {
        let parse = |text| super::freeze_seconds(Some(text)).ok();
        assert_eq!(["0s", "1m30s", "5m"].map(parse), [Some(0), Some(90), Some(300)]);
        assert_eq!(["", "10", "-1s", "500ms", "6m"].map(parse), [None; 5]);
    }
}
