//! Staging of `spec.source.program`: joins it with its interpreter, and checks its code against its manifest.
//!
//! Invariant: only the manifest in the object determines what a plugin gets. What the code declares can only get it refused.

use super::stage::blocking;
use orlop_client::ApiClient;
use orlop_plugin::{InterpretedModule, Interpreter, Kind, Manifest, ManifestError, PluginError};
use orlop_plugin_set::interpreter::Interpreters;
use orlop_plugin_set::object::{FetchError, Fetched, Module, Program, StageError};
use orlop_plugin_set::program::manifest::differences;
use orlop_plugin_set::{chunks, interpreter};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};

/// The number of differences that a status names.
const MAX_DIFFERENCES: usize = 3;

/// It is locked while its interpreter is read.
type Entry = tokio::sync::Mutex<Weak<Interpreter>>;

/// The interpreters that revisions use, by digest and kind of plugin, so that a new revision does not read its own again.
#[derive(Default)]
pub(super) struct LoadedInterpreters {
    entries: Mutex<HashMap<(String, Kind), Arc<Entry>>>,
    embedded: OnceLock<Interpreters>,
}

impl LoadedInterpreters {
    /// Sets the interpreters of the binary. Later calls have no effect.
    pub(super) fn set_embedded(&self, embedded: Interpreters) {
        self.embedded.get_or_init(|| embedded);
    }

    pub(super) fn embedded(&self) -> Interpreters {
        self.embedded.get().copied().unwrap_or_default()
    }

    /// Returns the module of a program. Cancel-safe.
    pub(super) async fn fetch(
        &self,
        client: &dyn ApiClient,
        program: &Program,
    ) -> Result<Fetched, StageError> {
        let kind = Manifest::parse(program.manifest.as_bytes()).map_err(PluginError::from)?.kind;
        let interpreter = self.get_or_read(client, &program.interpreter, kind).await?;

        let dependencies = match program.dependencies.as_slice() {
            [] => Ok(Vec::new()),
            names => chunks::retain_and_read(client, names).await,
        };
        let sections =
            program.sections(dependencies.map_err(|error| StageError::Fetch(FetchError::Chunks(error)))?);

        let module = blocking(move || Ok(InterpretedModule::new(interpreter, &sections)?)).await?;
        Ok(Fetched { module: Module::Interpreted(module), signature: None })
    }

    async fn get_or_read(
        &self,
        client: &dyn ApiClient,
        digest: &str,
        kind: Kind,
    ) -> Result<Arc<Interpreter>, StageError> {
        let entry = self.entry(digest, kind);
        let mut loaded = entry.lock().await;

        // Other masters need the cluster's copy, so its deletion must not go unnoticed.
        if let Some(interpreter) = loaded.upgrade()
            && interpreter::chunk_names(client, digest).await.is_ok()
        {
            return Ok(interpreter);
        }

        let code = interpreter::provide(client, digest, self.embedded())
            .await
            .map_err(|error| StageError::Fetch(error.into()))?;
        let interpreter = Arc::new(blocking(move || Ok(Interpreter::new(code, kind)?)).await?);
        *loaded = Arc::downgrade(&interpreter);
        Ok(interpreter)
    }

    fn entry(&self, digest: &str, kind: Kind) -> Arc<Entry> {
        let is_used = |entry: &Arc<Entry>| {
            Arc::strong_count(entry) > 1 || entry.try_lock().is_ok_and(|loaded| loaded.strong_count() > 0)
        };

        let mut entries = self.entries.lock();
        entries.retain(|_, entry| is_used(entry));
        entries.entry((digest.to_owned(), kind)).or_default().clone()
    }
}

/// Refuses the program of the Plugin `object` if the result of its `describe` differs from its manifest.
pub(super) fn check_description(object: &str, program: &Program, described: &str) -> Result<(), StageError> {
    let manifest = serde_json::from_str(&program.manifest)
        .map_err(|error| PluginError::from(ManifestError::Syntax { message: error.to_string() }))?;
    let mut found = differences(described, &manifest)
        .map_err(|error| PluginError::bad_output(format!("its description is not a JSON object: {error}")))?;
    if found.is_empty() {
        return Ok(());
    }

    if found.len() > MAX_DIFFERENCES {
        let omitted = found.split_off(MAX_DIFFERENCES).len();
        found.push(format!("and {omitted} more"));
    }

    // A plugin is named after its file or its directory, and the object does not record the latter.
    let is_named_after_main =
        program.main.rsplit_once('.').is_some_and(|(stem, _)| stem.replace('_', "-") == object);
    let path = if is_named_after_main { &program.main } else { "PATH" };
    Err(StageError::ManifestMismatch { path: path.to_owned(), differences: found.join("; ") })
}
