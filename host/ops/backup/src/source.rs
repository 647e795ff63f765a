//! The files of a backup on their way from a master: a POST to [`PATH`] begins, and each further one gives the next part.

use crate::archive::{MAX_BYTES, MAX_FILES, Manifest, create};
use anyhow::{Context, Result, bail, ensure};
use async_trait::async_trait;
use base64::Engine;
use orlop_client::https::HttpsClient;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::io::Write;
use std::path::Path;

/// Where masters give backups.
pub const PATH: &str = "/orlop/v1/backup";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Ask {
    /// Gets what [`Manifest::cluster`] would be.
    Cluster,
    Begin,
    /// `number` counts from 0, so that an answer that was lost is noticed.
    Part {
        session: String,
        number: u64,
    },
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Begun {
    pub(crate) session: String,
    pub(crate) manifest: Manifest,
}

/// Goes to the end of its file. After the last one comes `null`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Part {
    pub(crate) file: String,
    /// Base64.
    pub(crate) data: String,
}

/// A master.
#[async_trait]
pub trait Source: Send + Sync {
    /// POSTs to [`PATH`].
    ///
    /// # Errors
    /// What the master said.
    async fn ask(&self, request: &Value) -> Result<Value>;
}

#[async_trait]
impl Source for HttpsClient {
    async fn ask(&self, request: &Value) -> Result<Value> {
        match self.raw(http::Method::POST, PATH, request.to_string().into()).await {
            Err(error) if error.is_not_found() => {
                bail!("this master is of a release that gives no backups; upgrade it")
            }
            answer => Ok(serde_json::from_slice(&answer?)?),
        }
    }
}

pub(crate) async fn cluster(source: &dyn Source) -> Result<String> {
    serde_json::from_value(source.ask(&json!(Ask::Cluster)).await?)
        .context("the master's answer cannot be read")
}

/// Writes all files into `directory`.
pub(crate) async fn fetch(source: &dyn Source, directory: &Path) -> Result<Manifest> {
    let unread = "the master's answer cannot be read";
    let Begun { session, manifest } =
        serde_json::from_value(source.ask(&json!(Ask::Begin)).await?).context(unread)?;
    let (mut open, mut files, mut bytes) = (None, 0, 0);
    for number in 0.. {
        let answer = source.ask(&json!(Ask::Part { session: session.clone(), number })).await?;
        let Some(Part { file, data }) = serde_json::from_value(answer).context(unread)? else { break };
        let data = base64::engine::general_purpose::STANDARD.decode(data).context(unread)?;
        let mut out = match open.take() {
            Some((name, out)) if name == file => out,
            _ => {
                files += 1;
                create(directory, &file)?
            }
        };
        bytes += data.len() as u64;
        ensure!(files <= MAX_FILES && bytes <= MAX_BYTES, "the cluster is larger than a backup can be");
        let written = tokio::task::spawn_blocking(move || out.write_all(&data).map(|()| out)).await?;
        open = Some((file, written.with_context(|| format!("cannot write in {}", directory.display()))?));
    }
    Ok(manifest)
}
