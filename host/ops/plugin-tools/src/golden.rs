//! Golden tests: inputs written as Kubernetes objects, each with its expected output.
//!
//! An input is `tests/NAME.json` or `tests/NAME.yaml`, and its expected output is `tests/NAME.expected.json`. Every
//! input may have `config`, the plugin's configuration. The other fields depend on the kind of plugin.
//!
//! Scheduler: `nodes`; `placed`, pods with `spec.nodeName`; `namespaces`, `services`, `replicationcontrollers`,
//! `replicasets` and `statefulsets`; `objects`, any others that the plugin reads or writes, as lists by
//! `apiVersion/resource`; and `pods`, which are tried in order. With `"place": true`, each pod is then placed on
//! its best node through the placement hooks, so the next pod sees it there. `usage` maps node names to their
//! measured `cpu` and `memory`. `moves` are proposed to the `rebalance` hook, each with the `pod` of `placed`, the node
//! `to`, `sourceScore`, `targetScore` and `rejectedBy`.
//!
//! Controller: `now`, and `requests`, each with `key`, `object` and `inputs` as in `orlop:controller`, and optionally
//! `attempt`, `failure` and `memo`. `changes`, each with `resource` and one of `add`, `update` and `delete`, show which
//! keys they enqueue. `objects`, lists by `apiVersion/resource`, exist before the first change.
//!
//! Admission: `requests`, each with `operation`, `resource` and `object`, and optionally `subresource`, `oldObject`,
//! `user`, `options`, `dryRun`, `seed`, `namespace`, `name` and `context`, which holds objects under the names in the
//! manifest.
//!
//! Cloud: `endpoints`, a list of URLs, and `requests`, each with `operation`, its `fields` and the provider's
//! `responses` in order. A response has `status` (default 200), `headers` and `body`, or `error`. The output shows the
//! requests that the plugin sent next to its result.
//!
//! Planner: `now`; `nodes`, `queues` and `reservations`, which are API objects; the records of past `usage`; and
//! `running` and `waiting` jobs. The output is the plan of one pass.
//!
//! For a plugin with `queries`, the input and each request may have `objects`, `https` and `images`, which answer them.
//! A controller with `primaries` needs no `key`, and its requests may have `children` and `finalizing`. The writes of a
//! controller go through the real controller manager to a real API server.
//!
//! A request may have a `title`, which is copied to the output. Objects get the API server's defaults.
//!
//! Anything that a host would reject appears in the output as a failure: a configuration that does not match the
//! manifest's `configSchema`, a controller response that is not a plan, or a write (also in PreBind and Bind) for which
//! the manifest requests no permission, or an object that the API server would not accept.

mod changes;
mod cloud;
pub(crate) mod collections;
mod controller;
mod defaults;
mod definitions;
mod diff;
mod effects;
mod error;
mod failures;
mod fixtures;
pub(crate) mod format;
mod normal_form;
mod objects;
mod planner;
mod policy;
pub(crate) mod scenario;
mod scheduler;
mod summary;

pub(crate) use controller::{ControllerInput, ControllerRequest};
pub use diff::difference;
pub use error::InputError;
pub use failures::{TestFailure, decision_errors, denies_or_warns, unexpected as unexpected_failures};
pub(crate) use fixtures::{Fixtures, HttpsResponse, ScriptedResponse};
pub use normal_form::shorten_errors;
pub(crate) use planner::{PlannerInput, Scene, WaitingJob};
pub(crate) use scheduler::{SchedulerInput, SchedulerTest, open_profiles};

use crate::json_file;
use crate::project::Format;
use crate::workbench::{CheckObject, Workbench};
use orlop_apimachinery::ErrorChain;
use orlop_plugin::{Compiled, Kind, Manifest};
use orlop_plugin_set::record::{Call, Failure};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// 2026-01-01T00:00:00Z.
const DEFAULT_NOW: u64 = 1_767_225_600_000;
/// Expected outputs contain random values that derive from this, so it must not change.
const SEED: &str = "orlop-golden-test";

/// Why a test cannot be run. The author must fix the input.
#[derive(Debug, thiserror::Error)]
pub enum GoldenError {
    /// A file cannot be read or written.
    #[error("cannot access {}", .path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The directory has no tests.
    #[error("there are no golden tests in {}: write inputs such as {}/first.json, then run `orlop plugin test --update`", .path.display(), .path.display())]
    Nothing {
        /// The directory.
        path: PathBuf,
    },
    /// An input is malformed.
    #[error("{}", .path.display())]
    Input {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: Box<InputError>,
    },
}

/// The format of the tests of one kind of plugin.
pub(crate) trait TestInput: DeserializeOwned {
    /// Checks the input against the manifest, and gives its objects the form in which a cluster passes them to the plugin.
    fn prepare(&mut self, manifest: &Manifest, check: CheckObject) -> Result<(), InputError>;
}

/// One golden test.
#[derive(Clone, Debug)]
pub struct Golden {
    /// The input file.
    pub path: PathBuf,
    input: Value,
}

/// Loads the tests in a directory, sorted by name.
///
/// # Errors
/// If there are none, or one cannot be read.
pub fn load(directory: &Path) -> Result<Vec<Golden>, GoldenError> {
    load_except(directory, &[])
}

/// Like [`load`], without the files that belong to gator suites.
///
/// # Errors
/// See [`load`].
pub fn load_except(
    directory: &Path,
    suites: &[crate::rego::suite::Suite],
) -> Result<Vec<Golden>, GoldenError> {
    let excluded: Vec<_> = suites.iter().flat_map(|suite| suite.files()).flat_map(fs::canonicalize).collect();
    let failed = |source| GoldenError::Io { path: directory.to_owned(), source };
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            return Err(GoldenError::Nothing { path: directory.to_owned() });
        }
        Err(e) => return Err(failed(e)),
    };
    let mut paths = Vec::new();
    for entry in entries {
        let path = entry.map_err(failed)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        if Format::of(&path).is_some()
            && !name.ends_with(".expected.json")
            && !fs::canonicalize(&path).is_ok_and(|path| excluded.contains(&path))
        {
            paths.push(path);
        }
    }
    paths.sort();
    if paths.is_empty() {
        return Err(GoldenError::Nothing { path: directory.to_owned() });
    }
    paths.into_iter().map(Golden::read).collect()
}

impl Golden {
    fn read(path: PathBuf) -> Result<Self, GoldenError> {
        let text = fs::read(&path).map_err(|source| GoldenError::Io { path: path.clone(), source })?;
        let input = if Format::of(&path) == Some(Format::Json) {
            json_file::parse(&text).map_err(InputError::Json)
        } else {
            orlop_yaml::from_slice(&text).map_err(InputError::Yaml)
        };
        match input {
            Ok(input) => Ok(Self { path, input }),
            Err(error) => Err(GoldenError::Input { path, source: Box::new(error) }),
        }
    }

    /// Attributes an error to this test's input file.
    pub(crate) fn invalid(&self, error: InputError) -> GoldenError {
        GoldenError::Input { path: self.path.clone(), source: Box::new(error) }
    }

    /// Returns the test's display name.
    #[must_use]
    pub fn name(&self) -> String {
        self.path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Returns the path of the expected output.
    #[must_use]
    pub fn expected_path(&self) -> PathBuf {
        self.path.with_extension("expected.json")
    }

    /// Reads the expected output. Returns `None` if the file does not exist.
    ///
    /// # Errors
    /// If the file cannot be read or parsed.
    pub fn expected(&self) -> Result<Option<Value>, GoldenError> {
        let path = self.expected_path();
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(GoldenError::Io { path, source }),
        };
        json_file::parse(&text)
            .map(Some)
            .map_err(|e| GoldenError::Input { path, source: Box::new(InputError::Json(e)) })
    }

    /// Saves `output` as the expected output.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn update(&self, output: &Value) -> Result<(), GoldenError> {
        let path = self.expected_path();
        let text = serde_json::to_string_pretty(output).unwrap_or_default() + "\n";
        fs::write(&path, text).map_err(|source| GoldenError::Io { path, source })
    }

    /// The plugin's configuration.
    #[must_use]
    pub fn config(&self) -> Value {
        self.input.get("config").cloned().unwrap_or(Value::Null)
    }

    /// Runs the test and returns its output. A plugin failure is part of the output, not an error.
    ///
    /// # Errors
    /// If the input is invalid.
    pub fn run(&self, workbench: &Workbench, plugin: &Compiled) -> Result<Value, GoldenError> {
        self.play(workbench, plugin, &mut Vec::new())
    }

    /// Runs the test of a controller or an admission plugin, and returns the rounds of each decision.
    pub(crate) fn decisions(
        &self,
        workbench: &Workbench,
        plugin: &Compiled,
    ) -> Result<Vec<Vec<Call>>, GoldenError> {
        let mut decisions = Vec::new();
        self.play(workbench, plugin, &mut decisions)?;
        Ok(decisions)
    }

    fn play(
        &self,
        workbench: &Workbench,
        plugin: &Compiled,
        decisions: &mut Vec<Vec<Call>>,
    ) -> Result<Value, GoldenError> {
        let config = &self.config();
        match plugin.manifest().kind {
            Kind::Scheduler => {
                self.play_with(workbench, plugin, |input| scheduler::run(input, config, workbench, plugin))
            }
            Kind::Controller => self.play_with(workbench, plugin, |input| {
                controller::run(input, config, workbench, plugin, decisions)
            }),
            Kind::Planner => {
                self.play_with(workbench, plugin, |input| planner::run(input, config, workbench, plugin))
            }
            Kind::Cloud => {
                self.play_with(workbench, plugin, |input| cloud::run(input, config, workbench, plugin))
            }
            Kind::Admission => self.play_with(workbench, plugin, |input| {
                policy::run(input, config, workbench, plugin, decisions)
            }),
        }
    }

    /// Calls `run` with the prepared input, unless a host would reject the configuration.
    fn play_with<T: TestInput>(
        &self,
        workbench: &Workbench,
        plugin: &Compiled,
        run: impl FnOnce(&T) -> Result<Value, InputError>,
    ) -> Result<Value, GoldenError> {
        let input = self.prepared(workbench, plugin.manifest())?;
        if let Err(error) = workbench.check_config(plugin.manifest(), &self.config()) {
            let message = ErrorChain(&error).to_string();
            return Ok(failure(&Failure { reason: "InvalidSpec".to_owned(), message }));
        }
        run(&input).map_err(|error| self.invalid(error))
    }

    /// Checks the input, and returns it with its objects as a cluster would pass them to the plugin.
    pub(crate) fn prepared<T: TestInput>(
        &self,
        workbench: &Workbench,
        manifest: &Manifest,
    ) -> Result<T, GoldenError> {
        let mut input: T = format::read(format::ROOT, &self.input).map_err(|error| self.invalid(error))?;
        input.prepare(manifest, workbench.object_check()).map_err(|error| self.invalid(error))?;
        Ok(input)
    }
}

fn failure(failure: &Failure) -> Value {
    serde_json::json!({ "failure": failure })
}

#[cfg(test)]
mod tests;
