//! `PluginChunk` objects, which hold the modules that are too large for a `Plugin`.
//!
//! A module is cut at fixed offsets, and each part is compressed alone and named after its content. Modules that share
//! an interpreter therefore share all chunks but the last.
//!
//! Invariant: such a module never enters the manager's module store. A revision could name its digest there, and so gain
//! the trust that the policy places in files or registries.

use crate::object::MAX_MODULE;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::read::{GzEncoder, MultiGzDecoder};
use futures::{StreamExt, TryStreamExt};
use orlop_apimachinery::Object;
use orlop_apimachinery::status::Reason;
use orlop_client::{Api, ApiClient, ApiError, Patch};
use orlop_plugin::Digest;
use orlop_plugin_api::PluginChunk;
use orlop_plugin_api::labels::UNUSED;
use orlop_types::Decode as _;
use orlop_types::resources::PLUGIN_CHUNKS;
use serde_json::{Value, json};
use std::io::{self, Read};
use std::num::NonZero;
use std::sync::Arc;
use std::thread;

/// The maximum size of a chunk after decompression.
pub const CHUNK_BYTES: usize = 1 << 20;
const MAX_CHUNKS: u64 = MAX_MODULE / CHUNK_BYTES as u64;
const CONCURRENT_REQUESTS: usize = 4;

/// A module cannot be assembled from its chunks.
#[derive(Debug, thiserror::Error)]
pub enum ChunkError {
    /// The list is invalid. The user must correct it.
    #[error("chunks must be 1 to {MAX_CHUNKS} names, each of 64 hexadecimal digits")]
    Names,
    /// The chunk with this name was deleted, or has not been uploaded yet.
    #[error("the PluginChunk {0} does not exist; upload it with `orlop plugin apply`")]
    Missing(String),
    /// The request for the chunk with this name has failed. Retryable.
    #[error("cannot read the PluginChunk {0}")]
    Api(String, #[source] Box<ApiError>),
    /// The chunk with this name cannot be created or kept. Retryable.
    #[error("cannot store the PluginChunk {0}")]
    Store(String, #[source] Box<ApiError>),
    /// The chunk with this name is corrupt or too large.
    #[error("the PluginChunk {0} is invalid")]
    Invalid(String, #[source] io::Error),
    /// The thread that decoded a chunk panicked or was cancelled.
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// A compressed part of a module.
#[derive(Debug)]
pub struct Chunk {
    /// The SHA-256 of `data`.
    pub name: String,
    /// In the gzip format.
    pub data: Vec<u8>,
}

impl Chunk {
    /// Names data that is already compressed.
    #[must_use]
    pub fn from_data(data: Vec<u8>) -> Self {
        Self { name: Digest::of(&data).hex(), data }
    }

    pub(crate) fn compress(part: &[u8]) -> io::Result<Self> {
        let mut data = Vec::new();
        GzEncoder::new(part, Compression::new(3)).read_to_end(&mut data)?;
        Ok(Self::from_data(data))
    }

    /// Returns the API object.
    #[must_use]
    pub fn to_object(&self) -> Value {
        json!({
            "apiVersion": PLUGIN_CHUNKS.api_version(),
            "kind": "PluginChunk",
            "metadata": { "name": self.name },
            "data": STANDARD.encode(&self.data),
        })
    }
}

/// Cuts a module into chunks, on all CPUs.
///
/// # Errors
/// If the compressor fails.
pub fn split(module: &[u8]) -> io::Result<Vec<Chunk>> {
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    let share = module.len().div_ceil(threads).max(1).next_multiple_of(CHUNK_BYTES);
    let compress =
        |share: &[u8]| share.chunks(CHUNK_BYTES).map(Chunk::compress).collect::<io::Result<Vec<_>>>();

    thread::scope(|scope| {
        let spawn = |share| thread::Builder::new().spawn_scoped(scope, move || compress(share));
        let mut chunks = Vec::new();
        for worker in module.chunks(share).map(spawn).collect::<io::Result<Vec<_>>>()? {
            chunks.extend(worker.join().map_err(|_| io::Error::other("the compressor panicked"))??);
        }
        Ok(chunks)
    })
}

pub(crate) fn check_names(names: &[String]) -> Result<(), ChunkError> {
    let is_valid = (1..=MAX_CHUNKS).contains(&(names.len() as u64)) && names.iter().all(|name| is_hex(name));
    is_valid.then_some(()).ok_or(ChunkError::Names)
}

/// Assembles a module. Cancel-safe.
///
/// # Errors
/// See [`ChunkError`].
pub async fn read(client: &dyn ApiClient, names: &[String]) -> Result<Vec<u8>, ChunkError> {
    check_names(names)?;

    let reads = names.iter().map(|name| async move { unpack(get_object(client, name).await?).await });
    futures::stream::iter(Vec::from_iter(reads)).buffered(CONCURRENT_REQUESTS).try_concat().await
}

/// Like [`read`], and keeps the collector from deleting chunks that it has found unused. Cancel-safe.
///
/// # Errors
/// See [`ChunkError`].
pub async fn retain_and_read(client: &dyn ApiClient, names: &[String]) -> Result<Vec<u8>, ChunkError> {
    check_names(names)?;

    let reads = names.iter().map(|name| async move { unpack(retain(client, name).await?).await });
    futures::stream::iter(Vec::from_iter(reads)).buffered(CONCURRENT_REQUESTS).try_concat().await
}

/// Returns a chunk's object, after removing the label [`UNUSED`] from it.
pub(crate) async fn retain(client: &dyn ApiClient, name: &str) -> Result<Arc<Object>, ChunkError> {
    let object = get_object(client, name).await?;
    if object.label(UNUSED).is_none() {
        return Ok(object);
    }

    let patch = Patch::merge(json!({ "metadata": { "labels": { UNUSED: null } } }));
    match Api::<PluginChunk>::all(client).patch(name, patch).await {
        Ok(_) => Ok(object),
        Err(error) if error.is_not_found() => Err(ChunkError::Missing(name.to_owned())),
        Err(error) => Err(ChunkError::Store(name.to_owned(), Box::new(error))),
    }
}

/// Creates the chunks that the cluster lacks, and retains the others. Cancel-safe.
pub(crate) async fn store(client: &dyn ApiClient, chunks: &[Chunk]) -> Result<(), ChunkError> {
    let writes = Vec::from_iter(chunks.iter().map(|chunk| store_one(client, chunk)));
    futures::stream::iter(writes).buffer_unordered(CONCURRENT_REQUESTS).try_collect().await
}

async fn store_one(client: &dyn ApiClient, chunk: &Chunk) -> Result<(), ChunkError> {
    match retain(client, &chunk.name).await {
        Err(ChunkError::Missing(_)) => {}
        result => return result.map(drop),
    }

    match Api::<PluginChunk>::all(client).create(&chunk.to_object()).await {
        Ok(_) => Ok(()),
        Err(error) if error.is(Reason::AlreadyExists) => Ok(()),
        Err(error) => Err(ChunkError::Store(chunk.name.clone(), Box::new(error))),
    }
}

/// Returns a chunk as it is stored.
pub(crate) async fn get(client: &dyn ApiClient, name: &str) -> Result<Chunk, ChunkError> {
    let object = get_object(client, name).await?;
    decode(&object).map_err(|error| ChunkError::Invalid(name.to_owned(), error))
}

async fn get_object(client: &dyn ApiClient, name: &str) -> Result<Arc<Object>, ChunkError> {
    match Api::<PluginChunk>::all(client).undecoded().get(name).await {
        Ok(object) => Ok(object),
        Err(error) if error.is_not_found() => Err(ChunkError::Missing(name.to_owned())),
        Err(error) => Err(ChunkError::Api(name.to_owned(), Box::new(error))),
    }
}

async fn unpack(object: Arc<Object>) -> Result<Vec<u8>, ChunkError> {
    let name = object.name().to_owned();
    let part = tokio::task::spawn_blocking(move || decompress(&decode(&object)?.data)).await?;
    part.map_err(|error| ChunkError::Invalid(name, error))
}

fn decode(object: &Object) -> io::Result<Chunk> {
    let stored = PluginChunk::decode(object).map_err(io::Error::other)?;
    let data = STANDARD.decode(stored.data).map_err(io::Error::other)?;

    // Only Orlop's own API server checks the name.
    let chunk = Chunk::from_data(data);
    if chunk.name != object.name() {
        return Err(io::Error::other("its name is not the SHA-256 of its data"));
    }
    Ok(chunk)
}

/// Decompresses the data of one chunk.
///
/// # Errors
/// If it is corrupt, or expands to more than [`CHUNK_BYTES`].
pub fn decompress(data: &[u8]) -> io::Result<Vec<u8>> {
    let mut part = Vec::with_capacity(CHUNK_BYTES + 1);
    MultiGzDecoder::new(data).take(CHUNK_BYTES as u64 + 1).read_to_end(&mut part)?;
    if part.len() > CHUNK_BYTES {
        return Err(io::Error::other(format!("it expands to more than {CHUNK_BYTES} bytes")));
    }
    Ok(part)
}

/// Whether this is a SHA-256 digest in lower-case hexadecimal digits.
pub fn is_hex(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

#[cfg(test)]
mod tests;
