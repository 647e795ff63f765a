//! Deletes the chunks that no `Plugin` or `PluginRevision` uses, and restores those of the binary's interpreters.
//!
//! An unused chunk first gets the label [`UNUSED`], and is deleted if it is unchanged [`GRACE_PERIOD`] later. An upload
//! that reuses the chunk removes the label, so the deletion's precondition fails. Every pass reads the store, not a cache.

use orlop_apimachinery::{ErrorChain, Object, ObjectError};
use orlop_client::{Api, ApiClient, ApiError, DeleteOptions, Patch, ResourceRef};
use orlop_plugin_api::PluginChunk;
use orlop_plugin_api::labels::UNUSED;
use orlop_plugin_set::chunks::ChunkError;
use orlop_plugin_set::interpreter::{self, InterpreterError, Interpreters};
use orlop_types::meta::v1::ListMeta;
use orlop_types::resources::{PLUGIN_CHUNKS, PLUGIN_REVISIONS, PLUGINS};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_mins(10);
const GRACE_PERIOD: Duration = Duration::from_hours(1);

/// Why a pass has stopped. The next pass tries again.
#[derive(Debug, thiserror::Error)]
enum CollectError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Interpreter(#[from] InterpreterError),
    #[error("invalid list of PluginChunks")]
    List(#[source] ObjectError),
    #[error("cannot parse the source of {object}")]
    Source {
        object: String,
        #[source]
        source: serde_json::Error,
    },
}

/// Collects chunks periodically, while this master `leads`. Never returns. Cancel-safe.
pub(crate) async fn run(client: Arc<dyn ApiClient>, embedded: Interpreters, leads: impl Fn() -> bool) {
    let mut collector = Collector { embedded, ..Collector::default() };
    loop {
        tokio::time::sleep(INTERVAL).await;
        if leads()
            && let Err(error) = collector.collect(client.as_ref(), Instant::now()).await
        {
            tracing::warn!(error = %ErrorChain(&error), "cannot delete unused plugin chunks");
        }
    }
}

#[derive(Default)]
struct Collector {
    embedded: Interpreters,
    /// When this process first saw each labeled chunk, by name and resourceVersion.
    labeled_since: HashMap<(String, u64), Instant>,
}

impl Collector {
    async fn collect(&mut self, client: &dyn ApiClient, now: Instant) -> Result<(), CollectError> {
        let chunks = list_chunks(client).await?;
        let References { chunks: mut used, interpreters } = references(client).await?;

        let stored: HashSet<_> = chunks.iter().map(|chunk| chunk.name()).collect();
        for digest in &interpreters {
            let mut names = interpreter_chunks(client, digest).await?;
            if names.iter().any(|name| !stored.contains(name.as_str())) {
                self.restore(client, digest).await;
                names = interpreter_chunks(client, digest).await?;
            }
            used.extend(names);
        }

        let mut labeled_since = HashMap::new();
        for chunk in chunks {
            let result = match (used.contains(chunk.name()), chunk.label(UNUSED)) {
                (true, None) => continue,
                (true, Some(_)) => set_label(client, &chunk, None).await,
                (false, None) => set_label(client, &chunk, Some("true")).await,
                (false, Some(_)) => {
                    let version = (chunk.name().to_owned(), chunk.meta().resource_version);
                    let since = self.labeled_since.get(&version).copied().unwrap_or(now);
                    if now.duration_since(since) < GRACE_PERIOD {
                        labeled_since.insert(version, since);
                        continue;
                    }
                    delete(client, &chunk).await
                }
            };
            match result {
                Err(error) if error.is_conflict() || error.is_not_found() => {}
                result => result?,
            }
        }

        self.labeled_since = labeled_since;
        Ok(())
    }

    /// Running plugins do not need the chunks, but a master that restarts with another binary does.
    async fn restore(&self, client: &dyn ApiClient, digest: &str) {
        if let Err(error) = interpreter::restore(client, digest, self.embedded).await {
            tracing::warn!(error = %ErrorChain(&error), "an interpreter is incomplete");
        }
    }
}

/// Returns the chunks to keep for an interpreter. Anyone who may write a Plugin can name a missing or invalid index, so
/// that must not stop the collection.
async fn interpreter_chunks(client: &dyn ApiClient, digest: &str) -> Result<Vec<String>, CollectError> {
    let Ok(index) = interpreter::index_name(digest) else { return Ok(Vec::new()) };

    match interpreter::chunk_names(client, digest).await {
        Err(
            InterpreterError::Missing(_)
            | InterpreterError::NotAnIndex(_)
            | InterpreterError::Chunk(ChunkError::Invalid(..)),
        ) => Ok(vec![index.to_owned()]),
        names => Ok(names?),
    }
}

/// Returns at least the metadata of all chunks. A remote server sends them in pages, so they are never all in memory.
async fn list_chunks(client: &dyn ApiClient) -> Result<Vec<Arc<Object>>, CollectError> {
    #[derive(Deserialize)]
    struct Page {
        metadata: ListMeta,
        items: Vec<Item>,
    }
    #[derive(Deserialize)]
    struct Item {
        metadata: Value,
    }

    if !client.prefers_watch_list() {
        return Ok(Api::<PluginChunk>::all(client).undecoded().list().await?);
    }

    let mut chunks = Vec::new();
    let mut next = String::new();
    loop {
        let body = client
            .query(ResourceRef::new(&PLUGIN_CHUNKS, "", ""), &[("limit", "8"), ("continue", &next)])
            .await?;
        let page: Page =
            serde_json::from_slice(&body).map_err(ObjectError::Malformed).map_err(CollectError::List)?;
        for Item { metadata } in page.items {
            chunks.push(Arc::new(
                Object::from_value(&json!({ "metadata": metadata })).map_err(CollectError::List)?,
            ));
        }

        next = page.metadata.continue_.unwrap_or_default();
        if next.is_empty() {
            return Ok(chunks);
        }
    }
}

/// What Plugins and their revisions name.
#[derive(Default)]
struct References {
    /// The chunks of modules and of dependencies.
    chunks: HashSet<String>,
    interpreters: BTreeSet<String>,
}

async fn references(client: &dyn ApiClient) -> Result<References, CollectError> {
    #[derive(Deserialize)]
    struct Fields {
        spec: Option<Spec>,
    }
    #[derive(Deserialize)]
    struct Spec {
        source: Option<Source>,
    }
    #[derive(Deserialize)]
    struct Source {
        chunks: Option<Vec<String>>,
        program: Option<Program>,
    }
    #[derive(Deserialize)]
    struct Program {
        interpreter: Option<String>,
        dependencies: Option<Vec<String>>,
    }

    // References move from Plugins to their revisions, so this order misses none.
    let mut used = References::default();
    for gvr in [&PLUGINS, &PLUGIN_REVISIONS] {
        for object in Api::dynamic(client, gvr, "").list().await? {
            let fields: Fields = object.parse().map_err(|source| CollectError::Source {
                object: format!("{}/{}", gvr.resource, object.name()),
                source,
            })?;
            let Some(source) = fields.spec.and_then(|spec| spec.source) else { continue };

            used.chunks.extend(source.chunks.into_iter().flatten());
            if let Some(program) = source.program {
                used.chunks.extend(program.dependencies.into_iter().flatten());
                let build =
                    |given: String| interpreter::name::recorded_build(&object, &given).unwrap_or(given);
                used.interpreters.extend(program.interpreter.map(build));
            }
        }
    }
    Ok(used)
}

async fn set_label(client: &dyn ApiClient, chunk: &Object, value: Option<&str>) -> Result<(), ApiError> {
    let patch = Patch::merge(json!({ "metadata": { "labels": { UNUSED: value } } }));
    Api::<PluginChunk>::all(client).patch(chunk.name(), patch).await.map(drop)
}

async fn delete(client: &dyn ApiClient, chunk: &Object) -> Result<(), ApiError> {
    let options =
        DeleteOptions { resource_version: Some(chunk.meta().resource_version), ..DeleteOptions::default() };
    Api::<PluginChunk>::all(client).delete_with(chunk.name(), &options).await.map(drop)
}

#[cfg(test)]
pub(crate) mod tests;
