//! A plugin project: a source file, a directory of source files, or a directory with `orlop-plugin.json`.
//!
//! `orlop-plugin.json` specifies how the plugin is built, and the author may edit it:
//!
//! - `name`: the name of the module that `orlop plugin build` produces
//! - `manifestName`: the name in a generated manifest, if it is not `name`
//! - `language`: a display name
//! - `main`: the Python, TypeScript or JavaScript file that defines the plugin. Such a project has a generated manifest,
//!   and no `artifact` or `world`
//! - `requires`: the required tools, each with `shell`, a command that succeeds if the tool is installed, and
//!   `install`, the instructions to show otherwise
//! - `build`: commands, each a list of arguments, that run in the project directory
//! - `artifact`: the component or core module that the commands produce
//! - `manifest`: `generated` if the module describes itself
//! - `world`: the world in `wit/` that a core module implements, if it is not the manifest's
//! - `ignore`: files and directories whose changes do not make `orlop dev` build again
//!
//! In `build` and `artifact`, `{target}` is cargo's target directory (`CARGO_TARGET_DIR`, or `target`).

mod discovery;

use crate::head::Head;
use crate::interpreters::Language;
use crate::json_file;
use crate::languages::{Source, find_plugins, language_of};
use orlop_plugin::{Manifest, ManifestError};
use serde::Deserialize;
use serde_json::Value;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

pub(crate) use discovery::has_main_file;

/// The file that specifies how a project is built.
pub const PLAN_FILE: &str = "orlop-plugin.json";

/// The file that holds a project's CustomResourceDefinitions.
pub const CRD_FILE: &str = "crd.yaml";

/// The file that holds the configuration for `orlop dev`.
pub const CONFIG_FILE: &str = "config.yaml";
/// The file that holds the endpoints for `orlop dev`.
pub const ENDPOINTS_FILE: &str = "endpoints.yaml";

/// The syntax of a file with objects or test input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Json,
    Yaml,
}

impl Format {
    /// Recognizes the extensions that kubectl reads, in any case.
    pub(crate) fn of(path: &Path) -> Option<Self> {
        match path.extension()?.to_ascii_lowercase().to_str()? {
            "json" => Some(Self::Json),
            "yaml" | "yml" => Some(Self::Yaml),
            _ => None,
        }
    }
}

/// Why a directory cannot be loaded as a plugin project.
#[derive(Debug, thiserror::Error)]
pub enum ProjectError {
    /// A file is missing or cannot be read.
    #[error("cannot read {}", .path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The file has another extension.
    #[error("{} is not a plugin; expected a .py, .ts, .js or .rego file, Gatekeeper's YAML, or a directory", .0.display())]
    NotAPlugin(PathBuf),
    /// Nothing in this directory defines a plugin.
    #[error(
        "{} has no orlop-plugin.json and no file that defines a plugin; is this a plugin directory? `orlop plugin new` creates one",
        .0.display()
    )]
    NoPlugin(PathBuf),
    /// The directory has more than one plugin.
    #[error("{} has several plugins: {}; specify one of these files", .directory.display(), .names.join(", "))]
    SeveralPlugins {
        /// The directory.
        directory: PathBuf,
        /// The main file of each plugin.
        names: Vec<String>,
    },
    /// A plugin cannot be named after this file or directory.
    #[error("cannot name a plugin after {}; rename it to at most 63 ASCII letters, digits and `-`", .0.display())]
    Name(PathBuf),
    /// The file is not as described in [`crate::project`].
    #[error("{} is malformed", .path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The parser's error.
        #[source]
        source: serde_json::Error,
    },
    /// This `orlop-plugin.json` has the key `interpreter`.
    #[error(
        "{} has the key `interpreter`, but a project can no longer build its own interpreter; to use Orlop's, delete \
         the directories orlop, toolchain and wit, remove `interpreter`, `artifact` and the template's entries in \
         `build` and `requires`, and set `main` to the source file, such as \"main\": \"plugin.py\"",
        .0.display()
    )]
    OwnInterpreter(PathBuf),
    /// The manifest is invalid.
    #[error("invalid manifest {}", .path.display())]
    Manifest {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: ManifestError,
    },
    /// The project has a `manifest.json` that would have no effect.
    #[error("{} is not used, because orlop-plugin.json has \"manifest\": \"generated\"; remove one of the two", .0.display())]
    UnusedManifest(PathBuf),
    /// The project has a `manifestName` that would have no effect.
    #[error("manifestName in orlop-plugin.json is only for generated manifests; remove it, and set `name` in {}", .0.display())]
    UnusedManifestName(PathBuf),
    /// The file of CRDs is not YAML.
    #[error("cannot use {CRD_FILE}")]
    Yaml(#[source] orlop_yaml::Error),
    /// The file of CRDs has an object of this other kind.
    #[error(
        "cannot use {CRD_FILE}: expected the kind CustomResourceDefinition, found {0}; create other objects with kubectl"
    )]
    NotACrd(Value),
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

/// Where a project's manifest comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ManifestOrigin {
    /// `manifest.json`.
    #[default]
    File,
    /// The module's `orlop:extensions/description`.
    Generated,
}

/// The contents of `orlop-plugin.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BuildPlan {
    /// The module's name.
    pub name: String,
    /// The name in a generated manifest, if it is not that of the module.
    pub manifest_name: Option<String>,
    /// The language's display name.
    #[serde(default)]
    pub language: String,
    /// The source file that defines the plugin, if an interpreter of Orlop runs it.
    pub main: Option<String>,
    /// The required tools.
    #[serde(default)]
    pub requires: Vec<Requirement>,
    /// The build commands.
    #[serde(default)]
    pub build: Vec<Vec<String>>,
    /// The file that the commands produce.
    #[serde(default)]
    pub artifact: String,
    /// Whether the project consists of [Gatekeeper policies](crate::rego), and has no commands or artifact.
    #[serde(default)]
    pub rego: bool,
    /// Where the manifest comes from.
    #[serde(default)]
    pub manifest: ManifestOrigin,
    /// The world of a core module, if it is not the manifest's.
    pub world: Option<String>,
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
    /// Absent if the manifest is generated.
    pub manifest: Option<ManifestFile>,
    /// Set if an interpreter of Orlop runs the plugin.
    pub source: Option<Source>,
    /// Whether `plan` was read from `orlop-plugin.json`.
    pub has_plan_file: bool,
}

/// A valid `manifest.json`.
#[derive(Clone, Debug)]
pub struct ManifestFile {
    /// The manifest.
    pub parsed: Manifest,
    /// The manifest as compact JSON, for the module.
    pub json: Vec<u8>,
}

impl ManifestFile {
    fn load(path: PathBuf) -> Result<Self, ProjectError> {
        let text = fs::read(&path).map_err(|source| ProjectError::Io { path: path.clone(), source })?;
        let parsed =
            Manifest::parse(&text).map_err(|source| ProjectError::Manifest { path: path.clone(), source })?;
        let compact: Value =
            json_file::parse(&text).map_err(|source| ProjectError::Malformed { path, source })?;
        Ok(Self { parsed, json: compact.to_string().into_bytes() })
    }
}

/// Returns the CRDs of the project in a directory, or none if it has no [`CRD_FILE`].
///
/// # Errors
/// If the file cannot be read, or has other objects.
pub fn read_crds(directory: &Path) -> Result<Vec<Value>, ProjectError> {
    let path = directory.join(CRD_FILE);
    let text = match fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(source) => return Err(ProjectError::Io { path, source }),
    };

    let mut definitions = Vec::new();
    for document in orlop_yaml::documents(&text) {
        let object: Value = document.and_then(|document| document.parse()).map_err(ProjectError::Yaml)?;
        if Head::of(&object).kind != "CustomResourceDefinition" {
            return Err(ProjectError::NotACrd(object["kind"].clone()));
        }
        definitions.push(object);
    }
    Ok(definitions)
}

impl BuildPlan {
    /// Loads the `orlop-plugin.json` in a directory.
    pub(crate) fn load(directory: &Path) -> Result<Self, ProjectError> {
        let path = directory.join(PLAN_FILE);
        let text = fs::read(&path).map_err(|source| ProjectError::Io { path: path.clone(), source })?;
        if json_file::parse::<Value>(&text).is_ok_and(|plan| !plan["interpreter"].is_null()) {
            return Err(ProjectError::OwnInterpreter(path));
        }

        json_file::parse(&text)
            .and_then(Self::checked)
            .map_err(|source| ProjectError::Malformed { path, source })
    }

    fn checked(self) -> Result<Self, serde_json::Error> {
        use serde::de::Error;

        let Some(main) = &self.main else {
            let has_product = self.rego || !self.artifact.is_empty();
            return if has_product { Ok(self) } else { Err(Error::missing_field("artifact")) };
        };
        if self.rego || !self.artifact.is_empty() || self.world.is_some() {
            return Err(Error::custom("`main` excludes `artifact`, `rego` and `world`"));
        }
        if language_of(Path::new(main)).is_none() {
            return Err(Error::custom("`main` must be a .py, .ts, .js or .rego file"));
        }
        Ok(Self { manifest: ManifestOrigin::Generated, ..self })
    }

    fn source(&self, directory: &Path) -> Option<Source> {
        let main = self.main.clone().unwrap_or_default();
        let language = if self.rego { Language::Rego } else { language_of(Path::new(&main))? };
        let ignore = self.ignore.clone();
        Some(Source { language, directory: directory.to_owned(), main, is_directory: true, ignore })
    }
}

impl Project {
    /// Loads the project in a file or directory.
    ///
    /// # Errors
    /// [`ProjectError`]
    pub fn load(path: &Path) -> Result<Self, ProjectError> {
        let metadata =
            path.metadata().map_err(|source| ProjectError::Io { path: path.to_owned(), source })?;
        if !metadata.is_dir() {
            discovery::file(path)
        } else if path.join(PLAN_FILE).exists() {
            Self::with_plan_file(path)
        } else {
            discovery::directory(path)
        }
    }

    fn with_plan_file(directory: &Path) -> Result<Self, ProjectError> {
        let plan = BuildPlan::load(directory)?;
        let path = directory.join("manifest.json");
        let manifest = match plan.manifest {
            ManifestOrigin::File if plan.manifest_name.is_some() => {
                return Err(ProjectError::UnusedManifestName(path));
            }
            ManifestOrigin::File => Some(ManifestFile::load(path)?),
            ManifestOrigin::Generated if path.exists() => return Err(ProjectError::UnusedManifest(path)),
            ManifestOrigin::Generated => None,
        };
        let source = plan.source(directory);
        Ok(Self { directory: directory.to_owned(), plan, manifest, source, has_plan_file: true })
    }

    /// Returns the source if the project is a single file.
    fn single_file(&self) -> Option<&Source> {
        self.source.as_ref().filter(|source| !source.is_directory)
    }

    /// Returns the directory of the optional files, such as [`CRD_FILE`]. A single file has none, because it can share
    /// its directory with anything.
    #[must_use]
    pub fn own_directory(&self) -> Option<&Path> {
        self.single_file().is_none().then_some(&self.directory)
    }

    /// Whether the project consists of Rego policies.
    #[must_use]
    pub fn is_rego(&self) -> bool {
        self.source.as_ref().is_some_and(|source| source.language == Language::Rego)
    }

    /// Returns the project's file or directory.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.single_file().map_or_else(|| self.directory.clone(), |source| self.directory.join(&source.main))
    }

    /// Returns the project's CRDs.
    ///
    /// # Errors
    /// See [`read_crds`].
    pub fn crds(&self) -> Result<Vec<Value>, ProjectError> {
        self.own_directory().map_or(Ok(Vec::new()), read_crds)
    }

    /// Returns the files that are named almost like an optional file which the project lacks, each with that name.
    pub(crate) fn misnamed_files(&self) -> Vec<(PathBuf, &'static str)> {
        let intended = |path: &Path| match path.file_stem()?.to_ascii_lowercase().to_str()? {
            "crd" | "crds" => Some(CRD_FILE),
            // A Rego project reads Gatekeeper's Config from a file of any name.
            "config" if !self.is_rego() => Some(CONFIG_FILE),
            "endpoint" | "endpoints" => Some(ENDPOINTS_FILE),
            _ => None,
        };
        let is_ignored = |path: &Path| self.plan.ignore.iter().any(|it| self.directory.join(it) == path);

        let files = self
            .own_directory()
            .into_iter()
            .flat_map(fs::read_dir)
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        files
            .filter(|path| Format::of(path).is_some() && !is_ignored(path))
            .filter_map(|path| intended(&path).map(|name| (path, name)))
            .filter(|(_, name)| !self.directory.join(name).exists())
            .collect()
    }

    /// Returns the directory that `orlop plugin build` writes to.
    #[must_use]
    pub fn output(&self) -> PathBuf {
        self.directory.join("target/orlop")
    }

    /// Returns the path of the built module.
    #[must_use]
    pub fn module(&self) -> PathBuf {
        self.output().join(format!("{}.wasm", self.plan.name))
    }

    /// Returns the directory of the golden tests. That of a single file is named after it, which is optional if it is
    /// the only plugin in its directory.
    #[must_use]
    pub fn tests(&self) -> PathBuf {
        let tests = self.directory.join("tests");
        let Some(source) = self.single_file() else { return tests };

        let own = tests.join(Path::new(&source.main).file_stem().unwrap_or_default());
        let is_alone = || {
            !self.directory.join(PLAN_FILE).exists()
                && find_plugins(&self.directory) == [source.main.as_str()]
        };
        if !own.exists() && tests.is_dir() && is_alone() { tests } else { own }
    }
}

#[cfg(test)]
mod tests;
