//! `spec.source.program`: a program's readable source, from which [`crate::program::join`] makes its module.

use super::SpecError;
use crate::chunks::{self, ChunkError};
use crate::program::{Files, check_files};
use orlop_client::ApiClient;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `spec.source.program`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Program {
    /// The digest of the interpreter's index chunk, as `sha256:<hex>`.
    pub interpreter: String,
    /// See [`Files`].
    pub main: String,
    pub files: BTreeMap<String, String>,
    /// The names of the chunks that hold [`Files::dependencies`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dependencies: Vec<String>,
    /// JSON. It is text, so that no API server or YAML tool changes a byte of it.
    pub manifest: String,
}

impl Program {
    pub(super) fn check(&self) -> Result<(), SpecError> {
        let invalid = |path, message| SpecError::Field { path, message };

        if !self.interpreter.strip_prefix("sha256:").is_some_and(chunks::is_hex) {
            let message = "must be `sha256:` and 64 hexadecimal digits".to_owned();
            return Err(invalid("source.program.interpreter", message));
        }
        if !self.dependencies.is_empty() {
            chunks::check_names(&self.dependencies)
                .map_err(|error| invalid("source.program.dependencies", error.to_string()))?;
        }
        check_files(&self.main, &self.files).map_err(|error| invalid("source.program", error.to_string()))
    }

    /// Returns the files, with the dependencies from their chunks. Cancel-safe.
    ///
    /// # Errors
    /// See [`ChunkError`].
    pub async fn read_files(&self, client: &dyn ApiClient) -> Result<Files, ChunkError> {
        let dependencies = match self.dependencies.as_slice() {
            [] => Vec::new(),
            names => chunks::read(client, names).await?,
        };
        Ok(Files { main: self.main.clone(), files: self.files.clone(), dependencies })
    }
}
