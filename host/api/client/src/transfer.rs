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

/// What a node does with a transfer.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Operation {
    /// The input is an image archive. The output lists the imported references.
    ImportImages,
    /// The output is a zstd-compressed tar archive of a `local-path` volume.
    ExportVolume {
        /// The name of the PersistentVolume.
        name: String,
    },
    /// Like `ExportVolume`, but an imperfect copy is not an error, and a [`VolumeReport`] follows the archive.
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
                Err(invalid("the node does not exist, or does not run Orlop 0.2 or later"))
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

    /// Ends the input, waits for the operation, and returns its output as text without control characters.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn finish(mut self) -> Result<String, ApiError> {
        let mut output = Vec::new();
        while let Some(part) = self.receive().await? {
            output.extend(part);
            if output.len() > MAX_PART {
                return Err(invalid("the node's response is too large"));
            }
        }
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
