//! Downloads the files of a backup from a master. One POST to [`PATH`] starts an export, and each further POST returns
//! the next part.

use crate::archive::{MAX_BYTES, MAX_FILES, Manifest, create};
use crate::error::BackupError;
use async_trait::async_trait;
use base64::Engine;
use orlop_client::https::HttpsClient;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::io::Write;
use std::path::Path;

/// The path at which masters export backups.
pub const PATH: &str = "/orlop/v1/backup";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum ExportRequest {
    /// Returns the value of [`Manifest::cluster`].
    Cluster,
    /// Returns the value of [`orlop_pki::Keyring::last_revocation`].
    LastRevocation,
    Begin,
    /// `number` counts from 0, so that a lost response is detected.
    Part {
        session: String,
        number: u64,
    },
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ExportStarted {
    pub(crate) session: String,
    pub(crate) manifest: Manifest,
}

/// Data to append to `file`. The response after the last part is `null`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) file: String,
    /// Base64.
    pub(crate) data: String,
}

/// A master that exports backups.
#[async_trait]
pub trait Source: Send + Sync {
    /// Sends a POST to [`PATH`].
    ///
    /// # Errors
    /// The master's error.
    async fn request(&self, request: &Value) -> Result<Value, BackupError>;

    /// Returns an administrator's client, through which the nodes' volumes are read.
    ///
    /// # Errors
    /// If there are no usable credentials.
    fn client(&self) -> Result<HttpsClient, BackupError>;
}

#[async_trait]
impl Source for HttpsClient {
    fn client(&self) -> Result<HttpsClient, BackupError> {
        Ok(self.clone())
    }

    async fn request(&self, request: &Value) -> Result<Value, BackupError> {
        let response = self.raw(http::Method::POST, PATH, request.to_string().into()).await?;
        serde_json::from_slice(&response).map_err(BackupError::Response)
    }
}

pub(crate) async fn cluster(source: &dyn Source) -> Result<String, BackupError> {
    serde_json::from_value(source.request(&json!(ExportRequest::Cluster)).await?)
        .map_err(BackupError::Response)
}

/// Returns `None` also if the master does not respond, which the next backup reports.
pub(crate) async fn last_revocation(source: &dyn Source) -> Option<jiff::Timestamp> {
    let response = source.request(&json!(ExportRequest::LastRevocation)).await.ok()?;
    jiff::Timestamp::from_second(response.as_i64()?).ok()
}

/// Writes all files into `directory`, unless they exceed `max_bytes`.
pub(crate) async fn fetch(
    source: &dyn Source,
    directory: &Path,
    max_bytes: u64,
) -> Result<Manifest, BackupError> {
    let ExportStarted { session, manifest } =
        serde_json::from_value(source.request(&json!(ExportRequest::Begin)).await?)
            .map_err(BackupError::Response)?;
    let (mut open, mut files, mut bytes) = (None, 0, 0);
    for number in 0.. {
        let response =
            source.request(&json!(ExportRequest::Part { session: session.clone(), number })).await?;
        let Some(Part { file, data }) = serde_json::from_value(response).map_err(BackupError::Response)?
        else {
            break;
        };
        let data = base64::engine::general_purpose::STANDARD.decode(data).map_err(BackupError::Base64)?;
        let mut out = match open.take() {
            Some((name, out)) if name == file => out,
            _ => {
                files += 1;
                create(directory, &file).map_err(BackupError::Pack)?
            }
        };
        bytes += data.len() as u64;
        if files > MAX_FILES || bytes > max_bytes.min(MAX_BYTES) {
            return Err(BackupError::TooLarge);
        }
        let written = tokio::task::spawn_blocking(move || out.write_all(&data).map(|()| out)).await?;
        open = Some((file, written.map_err(BackupError::write(directory))?));
    }
    Ok(manifest)
}
