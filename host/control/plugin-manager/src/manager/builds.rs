//! Chooses the build for a program that has the [name] of an interpreter, and records it in the Plugin.
//!
//! A master offers only its own build, which a child process takes from the binary or makes from the sources in it. The
//! first master to annotate a Plugin decides, so all masters run the same bytes, also after an upgrade.

use super::report::MANAGER;
use super::stage::blocking;
use orlop_apimachinery::ErrorChain;
use orlop_client::{Api, ApiClient};
use orlop_plugin_api::Plugin;
use orlop_plugin_set::interpreter::{self, InterpreterError, Language, name};
use orlop_plugin_set::object::{FetchError, ModuleError, StageError};
use parking_lot::Mutex;
use serde_json::json;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::process::Command;

const BUILD_TIMEOUT: Duration = Duration::from_mins(30);

#[derive(Debug, thiserror::Error)]
enum BuildError {
    #[error("this process cannot build interpreters")]
    NoCommand,
    #[error("cannot start the build")]
    Start(#[source] io::Error),
    #[error("the build took more than {BUILD_TIMEOUT:?}")]
    Timeout,
    #[error("the build has ended with {0}; its output is in the master's log")]
    Ended(ExitStatus),
    #[error("{0}")]
    Reported(String),
}

/// The result of the latest build in a language.
struct Outcome {
    name: String,
    finished: Instant,
    /// The digest of the interpreter.
    result: Result<String, BuildError>,
}

/// It is locked during a build.
type Latest = tokio::sync::Mutex<Option<Outcome>>;

#[derive(Default)]
pub(super) struct Builds {
    command: OnceLock<Vec<OsString>>,
    latest: Mutex<BTreeMap<Language, Arc<Latest>>>,
}

impl Builds {
    /// See [`crate::Options::interpreter_builder`]. Later calls have no effect.
    pub(super) fn set_command(&self, command: Vec<OsString>) {
        self.command.get_or_init(|| command);
    }

    /// Stores this master's build of an interpreter in the cluster, and returns its digest. Cancel-safe.
    pub(super) async fn provide(
        &self,
        client: &dyn ApiClient,
        language: Language,
        name: &str,
    ) -> Result<String, StageError> {
        let unavailable = |error: &BuildError| {
            let cause = ErrorChain(error).to_string();
            failure(InterpreterError::Unavailable { name: name.to_owned(), cause })
        };
        let requested = Instant::now();
        let latest = self.latest.lock().entry(language).or_default().clone();
        let mut latest = latest.lock().await;

        if let Some(outcome) = latest.as_ref().filter(|outcome| outcome.name == name) {
            match &outcome.result {
                Ok(digest) if interpreter::chunk_names(client, digest).await.is_ok() => {
                    return Ok(digest.clone());
                }
                // The plugins that have waited for one build share its failure.
                Err(error) if outcome.finished > requested => return Err(unavailable(error)),
                _ => {}
            }
        }

        let result = match self.build(name).await {
            Ok(module) => Ok(store(client, module).await?),
            Err(error) => Err(error),
        };
        let outcome = latest.insert(Outcome { name: name.to_owned(), finished: Instant::now(), result });
        outcome.result.as_ref().cloned().map_err(unavailable)
    }

    async fn build(&self, name: &str) -> Result<Vec<u8>, BuildError> {
        let (program, arguments) =
            self.command.get().and_then(|command| command.split_first()).ok_or(BuildError::NoCommand)?;
        tracing::info!(interpreter = name, "preparing an interpreter, for which plugins are waiting");

        let mut command = Command::new(program);
        command.args(arguments).arg(name).stdin(Stdio::null()).kill_on_drop(true);
        let output = tokio::time::timeout(BUILD_TIMEOUT, command.output()).await;
        let output = output.map_err(|_| BuildError::Timeout)?.map_err(BuildError::Start)?;
        if output.status.success() {
            return Ok(output.stdout);
        }

        let log = String::from_utf8_lossy(&output.stderr);
        tracing::warn!(interpreter = name, output = log.trim(), "cannot build an interpreter");
        Err(match str::from_utf8(&output.stdout).map(str::trim) {
            Ok("") | Err(_) => BuildError::Ended(output.status),
            Ok(message) => BuildError::Reported(message.to_owned()),
        })
    }
}

async fn store(client: &dyn ApiClient, module: Vec<u8>) -> Result<String, StageError> {
    let unpackable = |error| StageError::Fetch(FetchError::Module(ModuleError::Compression(error)));
    let packed = blocking(move || interpreter::pack(&module).map_err(unpackable)).await?;

    packed.store(client).await.map_err(failure)?;
    Ok(packed.digest)
}

/// Records a build in a Plugin unless it has one for this name, and returns the one that it then has. Cancel-safe.
pub(super) async fn record(
    client: &dyn ApiClient,
    plugin: &str,
    name: &str,
    digest: String,
) -> Result<String, StageError> {
    let plugins = Api::<Plugin>::all(client).with_field_manager(MANAGER).undecoded();
    let recording = plugins.modify(plugin, |object| {
        let patch = json!({ "metadata": { "annotations": { name::annotation(name): digest } } });
        name::recorded_build(&object, name).is_none().then_some(patch)
    });

    let object = recording.await.map_err(|error| failure(InterpreterError::Record(error)))?;
    Ok(name::recorded_build(&object, name).unwrap_or(digest))
}

fn failure(error: InterpreterError) -> StageError {
    StageError::Fetch(error.into())
}
