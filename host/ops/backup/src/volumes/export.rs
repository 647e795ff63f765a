//! Copies volumes from their nodes to a backup location.

use super::{CLAIMS, SEGMENT_BYTES, Segment, Volume, VolumeError, Volumes, claim_name, locate, selected};
use crate::location::VOLUME_INFIX;
use futures::StreamExt;
use orlop_apimachinery::{ErrorChain, Object, duration};
use orlop_client::transfer::{DEFAULT_FREEZE_SECONDS, MAX_FREEZE_SECONDS, Operation, Transfer, VolumeReport};
use orlop_client::{ApiClient, ApiError, HttpsClient, ResourceRef};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The annotation of a PVC that limits for how long its pods are frozen.
pub(super) const FREEZE: &str = "orlop.dev/backup-freeze";
const MAX_ATTEMPTS: u32 = 3;
const MAX_MESSAGE_CHARS: usize = 2000;
/// How many volumes are copied at a time, each of another namespace. Each holds a segment in memory.
const PARALLEL_NAMESPACES: usize = 3;
/// How long a node may take for the next part of a volume. Before the first, it visits every file.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(30 * 60);

fn printable(message: &str) -> String {
    message.replace(char::is_control, " ").chars().take(MAX_MESSAGE_CHARS).collect()
}

fn freeze_seconds(annotation: Option<&str>) -> Result<u32, VolumeError> {
    let Some(text) = annotation else { return Ok(DEFAULT_FREEZE_SECONDS) };
    let nanoseconds = duration::parse(text).ok().filter(|nanoseconds| nanoseconds % 1_000_000_000 == 0);
    let seconds = nanoseconds.and_then(|nanoseconds| u32::try_from(nanoseconds / 1_000_000_000).ok());
    seconds.filter(|seconds| *seconds <= MAX_FREEZE_SECONDS).ok_or(VolumeError::InvalidFreeze)
}

/// The PVCs of a backup, and what it has of each so far.
pub(crate) struct Progress {
    claims: Vec<Arc<Object>>,
    /// By position in `claims`.
    volumes: Mutex<BTreeMap<usize, Volume>>,
}

impl Progress {
    pub(crate) async fn list(client: &HttpsClient) -> Result<Self, ApiError> {
        let claims = client.list(&CLAIMS, &selected()).await?.items;
        let pending = |claim: &Arc<Object>| Volume {
            claim: claim_name(claim),
            error: Some("it is still being copied, or the backup was interrupted".to_owned()),
            ..Volume::default()
        };

        let volumes = Mutex::new(claims.iter().map(pending).enumerate().collect());
        Ok(Self { claims, volumes })
    }

    pub(crate) fn index(&self) -> Vec<Volume> {
        self.volumes.lock().values().cloned().collect()
    }
}

async fn is_deleted(client: &HttpsClient, claim: &Object) -> bool {
    match client.get(ResourceRef::new(&CLAIMS, claim.namespace(), claim.name())).await {
        Ok(current) => current.uid() != claim.uid(),
        Err(error) => error.is_not_found(),
    }
}

impl Volumes<'_> {
    /// Stores and verifies all volumes. Each succeeds or fails alone.
    pub(crate) async fn export_all(&self, client: &HttpsClient, backup: &str, progress: &Progress) {
        let mut namespaces: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (number, claim) in progress.claims.iter().enumerate() {
            namespaces.entry(claim.namespace()).or_default().push(number);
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
            let Some(claim) = progress.claims.get(number) else { continue };
            let mut volume = Volume { claim: claim_name(claim), ..Volume::default() };
            let prefix = format!("{backup}{VOLUME_INFIX}{number}");

            let exported = self.export(client, claim, &prefix, &mut volume.segments).await;
            match &exported {
                Ok(warning) => volume.warning = warning.as_deref().map(printable),
                Err(error) => {
                    volume.unsupported = matches!(error, VolumeError::Unsupported(_));
                    volume.error = Some(printable(&ErrorChain(error).to_string()));
                }
            }
            if matches!(exported, Err(VolumeError::Location(_) | VolumeError::Io(_))) {
                unstored.push(number);
            }

            let has_no_data = matches!(exported, Err(VolumeError::NotBound))
                || volume.problem().is_some() && is_deleted(client, claim).await;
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

    /// Adds the stored parts of a volume to `segments`, and returns why they may not be a faithful copy.
    async fn export(
        &self,
        client: &HttpsClient,
        claim: &Object,
        prefix: &str,
        segments: &mut Vec<Segment>,
    ) -> Result<Option<String>, VolumeError> {
        let (name, node) = locate(client, claim).await?;
        let freeze_seconds = freeze_seconds(claim.annotation(FREEZE).as_deref())?;
        let operation = Operation::BackUpVolume { name: name.clone(), freeze_seconds };

        let mut attempt = 1;
        let warning = loop {
            let transfer = match Transfer::start(client, &node, &operation).await {
                Err(ApiError::Status(status)) if status.message.starts_with("invalid operation") => {
                    let transfer = Transfer::start(client, &node, &Operation::ExportVolume { name }).await?;
                    self.receive(transfer, prefix, 0, segments).await?;
                    break Some(format!("node {node} cannot tell whether files changed; upgrade it"));
                }
                transfer => transfer?,
            };
            let report = self.receive(transfer, prefix, VolumeReport::BYTES, segments).await?;
            let report: VolumeReport = serde_json::from_slice(&report).map_err(VolumeError::Report)?;
            if !report.retry || attempt == MAX_ATTEMPTS {
                break report.warning;
            }

            self.discard(segments).await;
            attempt += 1;
        };

        for segment in segments.iter() {
            self.load(segment).await?;
        }
        Ok(warning)
    }

    async fn discard(&self, segments: &mut Vec<Segment>) {
        for segment in std::mem::take(segments) {
            // If the bucket allows no deletions, the next attempt overwrites it.
            let _ = self.location.remove(&segment.file).await;
        }
    }

    /// Stores the output of a transfer, except for its last `trailer_bytes`, which are returned.
    async fn receive(
        &self,
        mut transfer: Transfer<'_>,
        prefix: &str,
        trailer_bytes: usize,
        segments: &mut Vec<Segment>,
    ) -> Result<Vec<u8>, VolumeError> {
        let mut data = Vec::new();
        loop {
            let part = tokio::time::timeout(STALL_TIMEOUT, transfer.receive()).await;
            let part = part.map_err(|_| VolumeError::Stalled)??;
            if part.as_ref().is_none_or(|part| data.len() + part.len() > SEGMENT_BYTES) {
                let last = data.split_off(data.len().saturating_sub(trailer_bytes));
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
