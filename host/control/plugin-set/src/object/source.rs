//! Where a module comes from: `spec.source`.

use super::{EmbeddedModule, Module, Program, SpecError, StageError};
use crate::chunks::{self, ChunkError};
use crate::interpreter::InterpreterError;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use orlop_client::ApiClient;
use orlop_container::Registries;
use orlop_container::image::artifact;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::io::Read;
use std::time::Duration;

/// Largest module after decompression.
pub const MAX_MODULE: u64 = 64 << 20;

/// The longest that a registry may take for a module.
const MAX_PULL: Duration = Duration::from_mins(5);

/// Annotation of an OCI artifact that carries the signature.
pub const SIGNATURE: &str = "dev.orlop.plugin.signature";

/// `spec.source`; exactly one field is set.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Source {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inline: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chunks: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub builtin: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub program: Option<Program>,
}

/// A module, and the signature that came with it.
pub struct Fetched {
    pub module: Module,
    pub signature: Option<String>,
}

impl Fetched {
    pub const fn owned(module: Vec<u8>) -> Self {
        Self { module: Module::Bytes(module), signature: None }
    }
}

impl Source {
    pub(super) fn check(&self) -> Result<(), SpecError> {
        let Self { inline, chunks, file, builtin, image, program } = self;
        let given = [inline, file, builtin, image].iter().filter(|s| s.is_some()).count();
        if given + usize::from(chunks.is_some()) + usize::from(program.is_some()) != 1 {
            return Err(SpecError::Field {
                path: "source",
                message: "exactly one of program, inline, chunks, file, image and builtin must be set; to remove the \
                          source and the digest that `orlop plugin apply` has set, use `kubectl replace`"
                    .to_owned(),
            });
        }

        program.as_ref().map_or(Ok(()), Program::check)?;
        let checked = chunks.as_deref().map_or(Ok(()), chunks::check_names);
        checked.map_err(|error| SpecError::Field { path: "source", message: error.to_string() })
    }

    /// Returns `image`, `file` or `inline`, or `None` for a built-in plugin. Chunks and programs count as `inline`,
    /// because they also come from API clients.
    pub const fn kind(&self) -> Option<&'static str> {
        match self {
            Self { builtin: Some(_), .. } => None,
            Self { image: Some(_), .. } => Some("image"),
            Self { file: Some(_), .. } => Some("file"),
            _ => Some("inline"),
        }
    }

    /// Whether the module is external, so that it may disappear or change.
    pub const fn is_fetched(&self) -> bool {
        self.image.is_some() || self.file.is_some()
    }

    /// Whether the module is assembled from `PluginChunk` objects, so that a `PluginRevision` does not hold it.
    pub const fn has_chunks(&self) -> bool {
        self.chunks.is_some() || self.program.is_some()
    }

    /// Returns the module of a source that [has chunks](Self::has_chunks). Cancel-safe.
    ///
    /// # Errors
    /// Fails if a chunk is missing, invalid or cannot be read.
    pub async fn assemble(&self, client: &dyn ApiClient) -> Result<Vec<u8>, FetchError> {
        match &self.program {
            Some(program) => program.join(client).await,
            None => chunks::read(client, self.chunks.as_deref().unwrap_or_default())
                .await
                .map_err(FetchError::Chunks),
        }
    }

    /// Fetches the bytes. Cancel-safe.
    pub fn fetch<'a>(
        &'a self,
        builtins: &'a [(&'static str, EmbeddedModule)],
        client: Option<&'a dyn ApiClient>,
    ) -> BoxFuture<'a, Result<Fetched, StageError>> {
        // Boxed, so that this crate compiles the future, and not the one that polls it.
        Box::pin(self.fetch_module(builtins, client))
    }

    async fn fetch_module(
        &self,
        builtins: &[(&'static str, EmbeddedModule)],
        client: Option<&dyn ApiClient>,
    ) -> Result<Fetched, StageError> {
        let (failed, unreadable) = (StageError::Fetch, |error| StageError::Fetch(FetchError::Module(error)));
        if let Some(name) = &self.builtin {
            let found = builtins.iter().find(|(n, _)| n == name);
            let &(_, module) = found.ok_or_else(|| failed(FetchError::UnknownBuiltin(name.clone())))?;
            let module = blocking(move || module.load()).await.map_err(unreadable)?;
            return Ok(Fetched { module, signature: None });
        }
        if self.has_chunks() {
            let client = client.ok_or_else(|| failed(FetchError::SourceTimeout))?;
            return self.assemble(client).await.map(Fetched::owned).map_err(failed);
        }
        if let Some(image) = &self.image {
            let artifact = tokio::time::timeout(
                MAX_PULL,
                artifact::pull_module(image, &Registries::from_host(), MAX_MODULE),
            )
            .await
            .map_err(|_| failed(FetchError::RegistryTimeout(image.clone())))?
            .map_err(|e| failed(FetchError::Registry(e.into())))?;
            let signature = artifact.annotations.get(SIGNATURE).cloned();
            let module = blocking(move || unpack(artifact.module)).await.map_err(unreadable)?;
            return Ok(Fetched { signature, ..Fetched::owned(module) });
        }
        let source = self.clone();
        let module = blocking(move || match source.file {
            Some(path) => unpack(
                open(&path).and_then(read_module).map_err(|source| ModuleError::File { path, source })?,
            ),
            None => unpack_text(source.inline.as_deref().unwrap_or_default()),
        });
        Ok(Fetched::owned(module.await.map_err(unreadable)?))
    }
}

/// Sets `module` in the spec of a `PluginRevision` whose source has chunks, as if the module were inline.
///
/// # Errors
/// See [`Source::assemble`].
pub async fn embed_module(client: &dyn ApiClient, spec: &mut Value) -> Result<(), FetchError> {
    let source = Option::<Source>::deserialize(&spec["source"]).map_err(FetchError::Syntax)?;
    if let Some(source) = source.filter(Source::has_chunks) {
        let module = source.assemble(client).await?;
        let encoded = tokio::task::spawn_blocking(|| STANDARD.encode(module)).await;
        spec["module"] = encoded.map_err(FetchError::Aborted)?.into();
    }
    Ok(())
}

/// A module could not be obtained from its source. Staging is retried with backoff.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("this binary has no built-in plugin \"{0}\"")]
    UnknownBuiltin(String),
    #[error("{0}: the registry took more than {MAX_PULL:?}")]
    RegistryTimeout(String),
    #[error(transparent)]
    Registry(Box<dyn std::error::Error + Send + Sync>),
    #[error(transparent)]
    Module(ModuleError),
    #[error(transparent)]
    Chunks(ChunkError),
    #[error(transparent)]
    Interpreter(InterpreterError),
    #[error("invalid spec.source")]
    Syntax(#[source] serde_json::Error),
    #[error("its source does not respond")]
    SourceTimeout,
    #[error("staging was aborted")]
    Aborted(#[source] tokio::task::JoinError),
    #[error("staging was aborted by an internal error")]
    Panicked,
    #[error("staging was aborted for a newer spec")]
    Superseded,
}

impl From<InterpreterError> for FetchError {
    fn from(error: InterpreterError) -> Self {
        match error {
            InterpreterError::Chunk(error) => Self::Chunks(error),
            error => Self::Interpreter(error),
        }
    }
}

/// A module could not be read or decoded.
#[derive(Debug, thiserror::Error)]
pub enum ModuleError {
    /// The file cannot be read.
    #[error("cannot read {path}")]
    File {
        /// The path in `source.file`.
        path: String,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The inline module is not base64.
    #[error("source.inline is not base64")]
    Base64(#[source] base64::DecodeError),
    /// The compressed stream is corrupt or expands beyond [`MAX_MODULE`].
    #[error("cannot decompress the module")]
    Compression(#[source] std::io::Error),
    /// The thread that read the module panicked or was cancelled.
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

/// Opens a regular file. Other types are never opened, because opening a device can have side effects and a pipe can
/// block forever.
fn open(path: &str) -> std::io::Result<std::fs::File> {
    use std::os::unix::fs::OpenOptionsExt;
    let is_regular = |meta: std::fs::Metadata| match meta.is_file() {
        true => Ok(()),
        false => Err(std::io::Error::new(std::io::ErrorKind::InvalidInput, "not a regular file")),
    };
    is_regular(std::fs::metadata(path)?)?;
    let flags = nix::fcntl::OFlag::O_NONBLOCK.bits();
    let file = std::fs::OpenOptions::new().read(true).custom_flags(flags).open(path)?;
    is_regular(file.metadata()?)?;
    Ok(file)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ModuleError> + Send + 'static,
) -> Result<T, ModuleError> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|e| Err(e.into()))
}

/// Decodes base64, ignoring whitespace, and decompresses the result if necessary.
pub fn unpack_text(text: &str) -> Result<Vec<u8>, ModuleError> {
    let text: String = text.split_ascii_whitespace().collect();
    unpack(STANDARD.decode(text).map_err(ModuleError::Base64)?)
}

/// Decompresses gzip or zstd, and returns other data unchanged.
pub fn unpack(bytes: Vec<u8>) -> Result<Vec<u8>, ModuleError> {
    if bytes.starts_with(&zstd::zstd_safe::MAGICNUMBER.to_le_bytes()) {
        return zstd::Decoder::new(bytes.as_slice()).and_then(read_module).map_err(ModuleError::Compression);
    }
    if !bytes.starts_with(&[0x1f, 0x8b]) {
        return Ok(bytes);
    }
    read_module(flate2::read::GzDecoder::new(bytes.as_slice())).map_err(ModuleError::Compression)
}

/// Returns the module gzipped and base64-encoded, or `None` if that exceeds `limit` bytes.
pub fn pack(module: &[u8], limit: usize) -> Option<String> {
    // Compression stops as soon as the result is too long.
    let mut packed = Vec::new();
    let gzip = flate2::bufread::GzEncoder::new(module, flate2::Compression::default());
    gzip.take(limit as u64 * 3 / 4 + 1).read_to_end(&mut packed).ok()?;

    let text = STANDARD.encode(packed);
    (text.len() <= limit).then_some(text)
}

/// Reads a whole module.
///
/// # Errors
/// `InvalidData` if it exceeds [`MAX_MODULE`].
pub fn read_module(from: impl Read) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.take(MAX_MODULE + 1).read_to_end(&mut bytes)?;
    if u64::try_from(bytes.len()).unwrap_or(u64::MAX) > MAX_MODULE {
        let message = format!("the module has more than {MAX_MODULE} bytes");
        return Err(std::io::Error::new(std::io::ErrorKind::InvalidData, message));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn inline_modules_may_be_compressed() {
        let text = pack(b"\0asm1234", 1000).unwrap();
        for text in [text.clone(), format!("{}\n {}", &text[..8], &text[8..]), STANDARD.encode(b"\0asm1234")]
        {
            let source = Source { inline: Some(text), ..Source::default() };
            assert_eq!(source.fetch(&[], None).await.unwrap().module.bytes().unwrap(), b"\0asm1234");
        }
        let source = Source { inline: Some("?".into()), ..Source::default() };
        let error = source.fetch(&[], None).await.err().unwrap();
        assert!(error.to_string().contains("source.inline is not base64"), "{error}");
        assert!(pack(&[7; 100], 10).is_none());
    }

    #[tokio::test]
    async fn fetch_errors_name_the_source() {
        let of = |source: Source| async move { source.fetch(&[], None).await.err().unwrap().to_string() };
        let missing = Source { file: Some("/does/not/exist".into()), ..Source::default() };
        assert!(of(missing).await.contains("/does/not/exist"));
        let none = Source { builtin: Some("none".into()), ..Source::default() };
        assert!(of(none).await.contains("no built-in plugin \"none\""));
        let name = Source { image: Some("oci://UPPER/case".into()), ..Source::default() };
        assert!(of(name).await.contains("UPPER"));
    }
}
