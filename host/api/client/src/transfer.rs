//! Sends large archives to a node, or receives them, through the API server's proxy for nodes.
//!
//! A transfer is a sequence of `POST /transfers/ID/NUMBER` requests. The body of request 0 is an [`Operation`]. The
//! following ones carry its input, and requests with an empty body then fetch its output. Each response starts with
//! [`DATA`], [`END`] or [`WAIT`]. The latest request can be repeated, so a transfer survives a broken connection.

use crate::{ApiError, HttpsClient};
use bytes::Bytes;
use http::Method;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::Instant;

/// The maximum size of the data in one request or response.
pub const MAX_PART: usize = 1 << 20;
/// The request was handled. Any further bytes are output.
pub const DATA: u8 = b'D';
/// The operation has succeeded, and there is no more output.
pub const END: u8 = b'E';
/// The node is busy; repeat the request.
pub const WAIT: u8 = b'W';
/// How long a request of a running transfer is retried.
pub const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const MAX_QUERY_BYTES: usize = 64 << 20;

/// What a node does with a transfer.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Operation {
    /// The input is an image archive. The output lists the imported references.
    ImportImages,
    /// The output is a [`VolumeContents`], as JSON.
    InspectVolume {
        /// The name of the PersistentVolume.
        name: String,
    },
    /// The output is a zstd-compressed tar archive of a volume that no pod uses. An imperfect copy is an error.
    MoveVolume {
        /// The name of the PersistentVolume.
        name: String,
    },
    /// The output is a zstd-compressed tar archive of a volume, followed by a [`VolumeReport`].
    #[serde(rename_all = "camelCase")]
    BackUpVolume {
        /// The name of the PersistentVolume.
        name: String,
        /// For how long the containers that write to the volume may be frozen.
        freeze_seconds: u32,
    },
    /// The input is an exported archive. The output is the path of the volume's previous files, if it had any.
    RestoreVolume {
        /// The name of the PersistentVolume.
        name: String,
        /// Whether the volume may contain files.
        replace: bool,
    },
    /// The output is a JSON list of [`KeptVolume`].
    ListKeptVolumes,
    /// Makes a kept directory that of a volume. The output is as for `RestoreVolume`.
    UndeleteVolume {
        /// The name of the PersistentVolume.
        name: String,
        /// The [`KeptVolume::path`].
        path: String,
        /// Whether the volume may contain files.
        replace: bool,
    },
    /// Treats the directory of a `local-path` volume as deleted, if no PersistentVolume refers to it. The directory of
    /// another volume, which has moved away, is only marked as outdated.
    DiscardVolume {
        /// The name of the PersistentVolume that it belonged to.
        name: String,
    },
}

/// What a node has at the path of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeContents {
    /// Files, and the node's pods have used them as this volume.
    OwnFiles,
    /// Files, which may be anybody's.
    Files,
    /// No files, and none are expected.
    Empty,
    /// The volume's data should be there, and is missing or outdated.
    Lost,
}

impl VolumeContents {
    /// Returns whether the node has files that may be the volume's latest.
    #[must_use]
    pub const fn has_files(self) -> bool {
        matches!(self, Self::OwnFiles | Self::Files)
    }
}

/// The directory of a `local-path` volume that no PersistentVolume refers to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KeptVolume {
    /// Where the directory is on its node.
    pub path: String,
    /// Why no PersistentVolume refers to it.
    pub state: KeptState,
    /// When it was deleted, in RFC 3339.
    pub deleted: Option<String>,
    /// When the node will erase it at the latest, in RFC 3339.
    pub expires: Option<String>,
    /// The manifest of its PersistentVolume.
    pub manifest: serde_json::Value,
}

/// Why no PersistentVolume refers to a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeptState {
    /// Its PVC was deleted.
    Deleted,
    /// It is an earlier copy of a volume that is now on another node, or an orphan that the operator has discarded.
    Discarded,
    /// The cluster has lost its PersistentVolume, or has restored that on another node. It is never erased.
    Orphaned,
    /// Its PersistentVolume had the reclaim policy `Retain`, and was deleted. It is never erased.
    Retained,
}

/// For how many seconds a backup may freeze containers, unless the PVC specifies otherwise.
pub const DEFAULT_FREEZE_SECONDS: u32 = 10;
/// The longest freeze that a PVC can allow, in seconds.
pub const MAX_FREEZE_SECONDS: u32 = 300;

/// Whether an archive holds the state of its whole volume at one instant.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VolumeReport {
    /// Which files are missing from the archive, or changed while they were copied.
    pub warning: Option<String>,
    /// Whether another attempt is likely to do better.
    pub retry: bool,
}

impl VolumeReport {
    /// A report is sent as JSON, padded with spaces to this size.
    pub const BYTES: usize = 16 << 10;
}

/// A running transfer. The node abandons it if no request arrives for twice the [`RETRY_TIMEOUT`].
pub struct Transfer<'a> {
    client: &'a HttpsClient,
    path: String,
    number: u64,
}

fn invalid(message: &str) -> ApiError {
    ApiError::Transport { message: message.to_owned() }
}

impl<'a> Transfer<'a> {
    /// Starts an operation on a node.
    ///
    /// # Errors
    /// If the node is unreachable, or rejects the operation.
    pub async fn start(client: &'a HttpsClient, node: &str, operation: &Operation) -> Result<Self, ApiError> {
        if !orlop_apimachinery::names::dns1123_subdomain(node).is_empty() {
            return Err(invalid("invalid node name"));
        }
        let path = format!("/api/v1/nodes/{node}/proxy/transfers/{:032x}", rand::random::<u128>());
        let mut transfer = Self { client, path, number: 0 };
        match transfer.exchange(serde_json::json!(operation).to_string().into()).await {
            Err(error) if error.is_not_found() => {
                Err(invalid("the node does not exist, or does not run Orlop"))
            }
            other => other.map(|_| transfer),
        }
    }

    /// Sends more input.
    ///
    /// # Errors
    /// If the operation has failed, or the node stays unreachable.
    pub async fn send(&mut self, data: &[u8]) -> Result<(), ApiError> {
        for part in data.chunks(MAX_PART) {
            self.exchange(Bytes::copy_from_slice(part)).await?;
        }
        Ok(())
    }

    /// Ends the input, and returns the next part of the output, or `None` once the operation has succeeded.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn receive(&mut self) -> Result<Option<Bytes>, ApiError> {
        self.exchange(Bytes::new()).await
    }

    /// Runs an operation that has no input, and parses its output as JSON.
    ///
    /// # Errors
    /// As [`Self::start`], or if the output is invalid.
    pub async fn query<T: serde::de::DeserializeOwned>(
        client: &'a HttpsClient,
        node: &str,
        operation: &Operation,
    ) -> Result<T, ApiError> {
        let mut transfer = Self::start(client, node, operation).await?;
        let output = transfer.collect(MAX_QUERY_BYTES).await?;

        serde_json::from_slice(&output).map_err(|_| invalid("invalid response from the node"))
    }

    async fn collect(&mut self, limit: usize) -> Result<Vec<u8>, ApiError> {
        let mut output = Vec::new();
        while let Some(part) = self.receive().await? {
            output.extend(part);
            if output.len() > limit {
                return Err(invalid("the node's response is too large"));
            }
        }
        Ok(output)
    }

    /// Ends the input, waits for the operation, and returns its output as text without control characters.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn finish(mut self) -> Result<String, ApiError> {
        let output = self.collect(MAX_PART).await?;
        Ok(String::from_utf8_lossy(&output).replace(char::is_control, " "))
    }

    /// Runs other work, and meanwhile keeps the node from abandoning the transfer.
    pub async fn keep_alive_during<T>(&self, work: impl Future<Output = T>) -> T {
        let (mut work, latest) = (std::pin::pin!(work), format!("{}/{}", self.path, self.number - 1));
        loop {
            let repeat = async {
                tokio::time::sleep(RETRY_TIMEOUT / 2).await;
                self.client.raw(Method::POST, &latest, Bytes::new()).await
            };
            tokio::select! {
                result = &mut work => return result,
                _ = repeat => {}
            }
        }
    }

    async fn exchange(&mut self, body: Bytes) -> Result<Option<Bytes>, ApiError> {
        let (target, mut failing_since) = (format!("{}/{}", self.path, self.number), None);
        let is_first = self.number == 0;
        self.number += 1;
        loop {
            match self.client.raw(Method::POST, &target, body.clone()).await {
                Ok(response) => match response.first() {
                    Some(&DATA) => return Ok(Some(response.slice(1..))),
                    Some(&END) => return Ok(None),
                    Some(&WAIT) => failing_since = None,
                    _ => return Err(invalid("invalid response from the node")),
                },
                Err(ApiError::Status(status)) if status.code < 500 => return Err(status.into()),
                Err(error)
                    if is_first
                        || failing_since.get_or_insert_with(Instant::now).elapsed() > RETRY_TIMEOUT =>
                {
                    return Err(error);
                }
                Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
    }
}
