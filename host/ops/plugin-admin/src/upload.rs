//! Uploads the chunks of modules, dependencies and interpreters. Chunks that the cluster has are skipped, so an interrupted upload resumes.

use crate::api::{FIELD_MANAGER, api};
use crate::spec::ResolvedSource;
use anyhow::{Context, Result};
use futures::TryStreamExt;
use kube::api::{Api, DynamicObject, Patch, PatchParams, PostParams, ResourceExt};
use orlop_plugin_set::chunks::{CHUNKS, Chunk, UNUSED};
use serde_json::json;

const CONCURRENT_UPLOADS: usize = 4;

/// Returns the number of chunks that it has created.
pub(crate) async fn upload(client: kube::Client, chunks: &[Chunk]) -> Result<usize> {
    let api = api(client, "PluginChunk", &CHUNKS.resource);
    let uploads: Vec<_> = chunks.iter().map(|chunk| Ok(upload_one(&api, chunk))).collect();

    let created =
        futures::stream::iter(uploads).try_buffer_unordered(CONCURRENT_UPLOADS).try_collect::<Vec<_>>();
    let created = created.await.context("cannot upload the module")?;
    Ok(created.into_iter().filter(|is_created| *is_created).count())
}

/// Uploads the interpreter of a program, and returns whether the cluster lacked it.
pub(crate) async fn interpreter(client: &kube::Client, located: &ResolvedSource) -> Result<bool> {
    let Some(interpreter) = &located.interpreter else { return Ok(false) };
    match upload(client.clone(), &interpreter.chunks).await {
        // The cluster may have it anyway. If not, the plugin's status says so.
        Err(error) if matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if status.code == 403) => {
            Ok(false)
        }
        created => Ok(created? > 0),
    }
}

async fn upload_one(api: &Api<DynamicObject>, chunk: &Chunk) -> Result<bool> {
    match reuse(api, &chunk.name).await {
        Ok(()) => return Ok(false),
        Err(kube::Error::Api(status)) if status.code == 404 => {}
        Err(error) => return Err(error.into()),
    }

    let parameters = PostParams { field_manager: Some(FIELD_MANAGER.into()), ..PostParams::default() };
    match api.create(&parameters, &serde_json::from_value(chunk.to_object())?).await {
        Ok(_) => Ok(true),
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Keeps an existing chunk from being collected.
async fn reuse(api: &Api<DynamicObject>, name: &str) -> kube::Result<()> {
    if api.get_metadata(name).await?.labels().contains_key(UNUSED) {
        let patch = Patch::Merge(json!({ "metadata": { "labels": { UNUSED: null } } }));
        api.patch_metadata(name, &PatchParams::default(), &patch).await?;
    }
    Ok(())
}
