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
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{ApiClient, ApiError, ResourceRef};
use orlop_plugin::Digest;
use serde::Deserialize;
use serde_json::{Value, json};
use std::io::{self, Read};

/// `pluginchunks.orlop.dev`
pub static CHUNKS: Gvr = Gvr::new("orlop.dev", "v1", "pluginchunks");

/// The label of a chunk that is going to be deleted. Removing it prevents that.
pub const UNUSED: &str = "orlop.dev/unused";

/// The maximum size of a chunk after decompression.
pub const CHUNK_BYTES: usize = 1 << 20;
const MAX_CHUNKS: u64 = MAX_MODULE / CHUNK_BYTES as u64;
const CONCURRENT_READS: usize = 4;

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
    /// Returns the API object.
    #[must_use]
    pub fn to_object(&self) -> Value {
        json!({
            "apiVersion": CHUNKS.api_version(),
            "kind": "PluginChunk",
            "metadata": { "name": self.name },
            "data": STANDARD.encode(&self.data),
        })
    }
}

/// Cuts a module into chunks.
///
/// # Errors
/// If the compressor fails.
pub fn split(module: &[u8]) -> io::Result<Vec<Chunk>> {
    let compress = |part| {
        let mut data = Vec::new();
        GzEncoder::new(part, Compression::new(3)).read_to_end(&mut data)?;
        Ok(Chunk { name: Digest::of(&data).hex(), data })
    };
    module.chunks(CHUNK_BYTES).map(compress).collect()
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

    let reads: Vec<_> = names.iter().map(|name| read_one(client, name)).collect();
    futures::stream::iter(reads).buffered(CONCURRENT_READS).try_concat().await
}

/// Sets `module` in the spec of a `PluginRevision` whose source is chunks, as if the module were inline.
///
/// # Errors
/// See [`ChunkError`].
pub async fn embed(client: &dyn ApiClient, spec: &mut Value) -> Result<(), ChunkError> {
    let names =
        Option::<Vec<String>>::deserialize(&spec["source"]["chunks"]).map_err(|_| ChunkError::Names)?;
    if let Some(names) = names {
        let module = read(client, &names).await?;
        spec["module"] = tokio::task::spawn_blocking(|| STANDARD.encode(module)).await?.into();
    }
    Ok(())
}

async fn read_one(client: &dyn ApiClient, name: &str) -> Result<Vec<u8>, ChunkError> {
    let object = match client.get(ResourceRef::new(&CHUNKS, "", name)).await {
        Ok(object) => object,
        Err(error) if error.is_not_found() => return Err(ChunkError::Missing(name.to_owned())),
        Err(error) => return Err(ChunkError::Api(name.to_owned(), Box::new(error))),
    };

    let part = tokio::task::spawn_blocking(move || decode(&object)).await?;
    part.map_err(|error| ChunkError::Invalid(name.to_owned(), error))
}

fn decode(object: &Object) -> io::Result<Vec<u8>> {
    #[derive(Deserialize)]
    struct Fields {
        data: String,
    }

    // Only Orlop's own API server checks the name.
    let data = STANDARD.decode(object.parse::<Fields>()?.data).map_err(io::Error::other)?;
    if Digest::of(&data).hex() != object.name() {
        return Err(io::Error::other("its name is not the SHA-256 of its data"));
    }
    decompress(&data)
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
