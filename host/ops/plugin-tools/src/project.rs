//! A plugin project: a directory with `manifest.json`, `orlop-plugin.json` and the source files.
//!
//! `orlop-plugin.json` specifies how the plugin is built, and the author may edit it:
//!
//! - `name`: the name of the module that `orlop plugin build` produces
//! - `language`: a display name
//! - `requires`: the required tools, each with `shell`, a command that succeeds if the tool is installed, and
//!   `install`, the instructions to show otherwise
//! - `build`: commands, each a list of arguments, that run in the project directory
//! - `artifact`: the component or core module that the commands produce
//! - `ignore`: files and directories whose changes do not make `orlop dev` build again
//!
//! In `build` and `artifact`, `{target}` is cargo's target directory (`CARGO_TARGET_DIR`, or `target`).

use crate::json_file;
use orlop_plugin::{Manifest, ManifestError};
use serde::Deserialize;
use serde_json::Value;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Why a directory cannot be loaded as a plugin project.
#[derive(Debug, thiserror::Error)]
pub enum ProjectError {
    /// A file is missing or cannot be read.
    #[error("cannot read {}; is this a plugin directory? `orlop plugin new` creates one", .path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The file is not as described in [`crate::project`].
    #[error("{} is malformed", .path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The parser's error.
        #[source]
        source: serde_json::Error,
    },
    /// The manifest is invalid.
    #[error("invalid manifest {}", .path.display())]
    Manifest {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: ManifestError,
    },
}

/// A tool or library that the build requires.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Requirement {
    /// A shell command that succeeds if it is installed. On failure, the command may print what it found instead.
    pub shell: String,
    /// Installation instructions.
    pub install: String,
}

/// The contents of `orlop-plugin.json`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BuildPlan {
    /// The module's name.
    pub name: String,
    /// The language's display name.
    pub language: String,
    /// The required tools.
    #[serde(default)]
    pub requires: Vec<Requirement>,
    /// The build commands.
    pub build: Vec<Vec<String>>,
    /// The file that the commands produce.
    pub artifact: String,
    /// Files and directories that are not [sources](crate::sources), relative to the project directory.
    #[serde(default)]
    pub ignore: Vec<PathBuf>,
}

/// A plugin project.
#[derive(Clone, Debug)]
pub struct Project {
    /// The project directory.
    pub directory: PathBuf,
    /// How the plugin is built.
    pub plan: BuildPlan,
    /// The validated `manifest.json`.
    pub manifest: Manifest,
    /// The manifest as compact JSON.
    pub manifest_json: Vec<u8>,
}

impl BuildPlan {
    /// Loads the `orlop-plugin.json` in a directory.
    pub(crate) fn load(directory: &Path) -> Result<Self, ProjectError> {
        let path = directory.join("orlop-plugin.json");
        let text = fs::read(&path).map_err(|source| ProjectError::Io { path: path.clone(), source })?;
        json_file::parse(&text).map_err(|source| ProjectError::Malformed { path, source })
    }
}

impl Project {
    /// Loads the project in a directory.
    ///
    /// # Errors
    /// [`ProjectError`]
    pub fn load(directory: &Path) -> Result<Self, ProjectError> {
        let read = |name: &str| {
            let path = directory.join(name);
            fs::read(&path).map_err(|source| ProjectError::Io { path, source })
        };
        let malformed = |name: &str, source| ProjectError::Malformed { path: directory.join(name), source };
        let plan = BuildPlan::load(directory)?;
        let text = read("manifest.json")?;
        let manifest = Manifest::parse(&text)
            .map_err(|source| ProjectError::Manifest { path: directory.join("manifest.json"), source })?;
        // The manifest is embedded in the module, so it is minified.
        let compact: Value = json_file::parse(&text).map_err(|e| malformed("manifest.json", e))?;
        Ok(Self {
            directory: directory.to_owned(),
            plan,
            manifest,
            manifest_json: compact.to_string().into_bytes(),
        })
    }

    /// Returns the path of the built module.
    #[must_use]
    pub fn module(&self) -> PathBuf {
        self.directory.join("target/orlop").join(format!("{}.wasm", self.plan.name))
    }

    /// Returns the directory of the golden tests.
    #[must_use]
    pub fn tests(&self) -> PathBuf {
        self.directory.join("tests")
    }
}
