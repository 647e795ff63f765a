//! Copies volumes from their nodes to a backup location.

use super::{
    CLAIMS, INDEX, SEGMENT_BYTES, Segment, Volume, VolumeError, Volumes, claim_name, locate, selected,
};
use crate::BackupError;
use crate::location::VOLUME_INFIX;
use orlop_apimachinery::{ErrorChain, Object, duration};
use orlop_client::transfer::{DEFAULT_FREEZE_SECONDS, MAX_FREEZE_SECONDS, Operation, Transfer, VolumeReport};
use orlop_client::{ApiClient, ApiError, HttpsClient};
use std::path::Path;

/// The annotation of a PVC that limits for how long its pods are frozen.
pub(super) const FREEZE: &str = "orlop.dev/backup-freeze";
const MAX_ATTEMPTS: u32 = 3;
const MAX_MESSAGE_CHARS: usize = 2000;

fn printable(message: &str) -> String {
    message.replace(char::is_control, " ").chars().take(MAX_MESSAGE_CHARS).collect()
}

fn freeze_seconds(annotation: Option<&str>) -> Result<u32, VolumeError> {
    let Some(text) = annotation else { return Ok(DEFAULT_FREEZE_SECONDS) };
    let nanoseconds = duration::parse(text).ok().filter(|nanoseconds| nanoseconds % 1_000_000_000 == 0);
    let seconds = nanoseconds.and_then(|nanoseconds| u32::try_from(nanoseconds / 1_000_000_000).ok());
    seconds.filter(|seconds| *seconds <= MAX_FREEZE_SECONDS).ok_or(VolumeError::InvalidFreeze)
}

impl Volumes<'_> {
    /// Stores all volumes, and writes their index into `files`. A node's failure affects only its own volumes.
    pub(crate) async fn export_all(
        &self,
        client: &HttpsClient,
        backup: &str,
        files: &Path,
    ) -> Result<(), BackupError> {
        let mut index = Vec::new();
        for claim in client.list(&CLAIMS, &selected()).await?.items {
            let prefix = format!("{backup}{VOLUME_INFIX}{}", index.len());
            let mut volume = Volume { claim: claim_name(&claim), ..Volume::default() };
            match self.export(client, &claim, &prefix).await {
                Ok((segments, warning)) => {
                    volume.segments = segments;
                    volume.warning = warning.as_deref().map(printable);
                }
                // It has no data yet.
                Err(VolumeError::NotBound) => continue,
                Err(error @ (VolumeError::Location(_) | VolumeError::Cipher(_) | VolumeError::Io(_))) => {
                    return Err(volume.failed()(error));
                }
                Err(error) => {
                    volume.unsupported = matches!(error, VolumeError::Unsupported(_));
                    volume.error = Some(printable(&ErrorChain(&error).to_string()));
                }
            }
            index.push(volume);
        }

        std::fs::write(files.join(INDEX), format!("{:#}", serde_json::json!(index)))
            .map_err(BackupError::write(files))
    }

    /// Returns the segments of a volume, and why they may not be a faithful copy.
    async fn export(
        &self,
        client: &HttpsClient,
        claim: &Object,
        prefix: &str,
    ) -> Result<(Vec<Segment>, Option<String>), VolumeError> {
        let (name, node) = locate(client, claim).await?;
        let freeze_seconds = freeze_seconds(claim.annotation(FREEZE).as_deref())?;
        let operation = Operation::BackUpVolume { name: name.clone(), freeze_seconds };

        let mut attempt = 1;
        loop {
            let transfer = match Transfer::start(client, &node, &operation).await {
                Err(ApiError::Status(status)) if status.message.starts_with("invalid operation") => {
                    let transfer = Transfer::start(client, &node, &Operation::ExportVolume { name }).await?;
                    let warning = format!("node {node} cannot tell whether files changed; upgrade it");
                    return Ok((self.receive(transfer, prefix, 0).await?.0, Some(warning)));
                }
                transfer => transfer?,
            };
            let (segments, report) = self.receive(transfer, prefix, VolumeReport::BYTES).await?;
            let report: VolumeReport = serde_json::from_slice(&report).map_err(VolumeError::Report)?;
            if !report.retry || attempt == MAX_ATTEMPTS {
                return Ok((segments, report.warning));
            }

            for segment in segments {
                // If the bucket allows no deletions, the next attempt overwrites it.
                let _ = self.location.remove(&segment.file).await;
            }
            attempt += 1;
        }
    }

    /// Stores the output of a transfer, except for its last `trailer_bytes`, which are returned.
    async fn receive(
        &self,
        mut transfer: Transfer<'_>,
        prefix: &str,
        trailer_bytes: usize,
    ) -> Result<(Vec<Segment>, Vec<u8>), VolumeError> {
        let mut segments = Vec::new();
        let mut data = Vec::new();
        loop {
            let part = transfer.receive().await?;
            if part.as_ref().is_none_or(|part| data.len() + part.len() > SEGMENT_BYTES) {
                let last = data.split_off(data.len().saturating_sub(trailer_bytes));
                let stored =
                    self.store(format!("{prefix}-{:05}", segments.len()), std::mem::replace(&mut data, last));
                segments.push(transfer.keep_alive_during(stored).await?);
            }

            let Some(part) = part else { return Ok((segments, data)) };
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
