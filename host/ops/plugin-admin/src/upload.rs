//! Uploads the chunks of modules, dependencies and interpreters. Chunks that the cluster has are skipped, so an interrupted upload resumes.

use crate::error::is_forbidden;
use crate::session::FIELD_MANAGER;
use crate::spec::ResolvedSource;
use anyhow::{Context, Result};
use futures::TryStreamExt;
use orlop_apimachinery::Reason;
use orlop_client::{Api, ApiError, HttpsClient, Patch};
use orlop_plugin_api::PluginChunk;
use orlop_plugin_api::labels::UNUSED;
use orlop_plugin_set::chunks::Chunk;
use serde_json::json;

const CONCURRENT_UPLOADS: usize = 4;

/// Returns the number of chunks that it has created.
pub(crate) async fn upload(client: &HttpsClient, chunks: &[Chunk]) -> Result<usize> {
    let uploads: Vec<_> = chunks.iter().map(|chunk| Ok(upload_one(client, chunk))).collect();

    let created =
        futures::stream::iter(uploads).try_buffer_unordered(CONCURRENT_UPLOADS).try_collect::<Vec<_>>();
    let created = created.await.context("cannot upload the module")?;
    Ok(created.into_iter().filter(|is_created| *is_created).count())
}

/// Uploads the interpreter of a program, and returns whether the cluster lacked it.
pub(crate) async fn interpreter(client: &HttpsClient, located: &ResolvedSource) -> Result<bool> {
    let Some(interpreter) = &located.interpreter else { return Ok(false) };
    match upload(client, &interpreter.chunks).await {
        // The cluster may have it anyway. If not, the plugin's status says so.
        Err(error) if is_forbidden(&error) => Ok(false),
        created => Ok(created? > 0),
    }
}

async fn upload_one(client: &HttpsClient, chunk: &Chunk) -> Result<bool> {
    match reuse(client, &chunk.name).await {
        Ok(()) => return Ok(false),
        Err(error) if error.is_not_found() => {}
        Err(error) => return Err(error.into()),
    }

    match Api::<PluginChunk>::all(client).with_field_manager(FIELD_MANAGER).create(&chunk.to_object()).await {
        Ok(_) => Ok(true),
        Err(error) if error.is(Reason::AlreadyExists) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Keeps an existing chunk from being collected, without downloading it.
async fn reuse(client: &HttpsClient, name: &str) -> Result<(), ApiError> {
    let metadata = client.metadata_only();
    let chunks = Api::<PluginChunk>::all(&metadata).undecoded();

    if chunks.get(name).await?.label(UNUSED).is_some() {
        chunks.patch(name, Patch::merge(json!({ "metadata": { "labels": { UNUSED: null } } }))).await?;
    }
    Ok(())
}
