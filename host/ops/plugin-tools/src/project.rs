//! A plugin project: a directory with `orlop-plugin.json`, the source files and, unless it is generated, `manifest.json`.
//!
//! `orlop-plugin.json` specifies how the plugin is built, and the author may edit it:
//!
//! - `name`: the name of the module that `orlop plugin build` produces
//! - `manifestName`: the name in a generated manifest, if it is not `name`
//! - `language`: a display name
//! - `requires`: the required tools, each with `shell`, a command that succeeds if the tool is installed, and
//!   `install`, the instructions to show otherwise
//! - `build`: commands, each a list of arguments, that run in the project directory
//! - `artifact`: the component or core module that the commands produce, or the program for the `interpreter`
//! - `interpreter`: see [`Interpreter`]
//! - `manifest`: `generated` if the module describes itself
//! - `world`: the world in `wit/` that a core module implements, if it is not the manifest's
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

/// A module that runs the project's program. It is built once, and shared by projects with the same inputs and commands.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Interpreter {
    /// The tools that are required if it is not cached.
    #[serde(default)]
    pub requires: Vec<Requirement>,
    /// The files and directories that the commands read.
    pub inputs: Vec<PathBuf>,
    /// The build commands.
    pub build: Vec<Vec<String>>,
    /// The module that the commands produce.
    pub artifact: String,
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
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BuildPlan {
    /// The module's name.
    pub name: String,
    /// The name in a generated manifest, if it is not that of the module.
    pub manifest_name: Option<String>,
    /// The language's display name.
    pub language: String,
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
    /// The module that interprets the artifact.
    pub interpreter: Option<Interpreter>,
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
        if object["kind"] != "CustomResourceDefinition" {
            return Err(ProjectError::NotACrd(object["kind"].clone()));
        }
        definitions.push(object);
    }
    Ok(definitions)
}

impl BuildPlan {
    /// Loads the `orlop-plugin.json` in a directory.
    pub(crate) fn load(directory: &Path) -> Result<Self, ProjectError> {
        let path = directory.join("orlop-plugin.json");
        let text = fs::read(&path).map_err(|source| ProjectError::Io { path: path.clone(), source })?;
        let plan = json_file::parse(&text).and_then(|plan: Self| {
            if plan.rego || !plan.artifact.is_empty() {
                Ok(plan)
            } else {
                Err(serde::de::Error::missing_field("artifact"))
            }
        });
        plan.map_err(|source| ProjectError::Malformed { path, source })
    }
}

impl Project {
    /// Loads the project in a directory.
    ///
    /// # Errors
    /// [`ProjectError`]
    pub fn load(directory: &Path) -> Result<Self, ProjectError> {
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
        Ok(Self { directory: directory.to_owned(), plan, manifest })
    }

    /// Returns the files that are named almost like an optional file which the project lacks, each with that name.
    pub(crate) fn misnamed_files(&self) -> Vec<(PathBuf, &'static str)> {
        let intended = |path: &Path| match path.file_stem()?.to_ascii_lowercase().to_str()? {
            "crd" | "crds" => Some(CRD_FILE),
            // A Rego project reads Gatekeeper's Config from a file of any name.
            "config" if !self.plan.rego => Some(CONFIG_FILE),
            "endpoint" | "endpoints" => Some(ENDPOINTS_FILE),
            _ => None,
        };
        let is_ignored = |path: &Path| self.plan.ignore.iter().any(|it| self.directory.join(it) == path);

        let files = fs::read_dir(&self.directory).into_iter().flatten().flatten().map(|entry| entry.path());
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

    /// Returns the directory of the golden tests.
    #[must_use]
    pub fn tests(&self) -> PathBuf {
        self.directory.join("tests")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_optional_file_with_another_spelling_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let plan = r#"{"name": "t", "language": "C", "artifact": "t.wasm", "manifest": "generated",
            "ignore": ["config.json"]}"#;
        for name in ["orlop-plugin.json", "CRDs.yml", "crd.py", "config.json", "endpoints.yaml"] {
            fs::write(directory.path().join(name), plan).unwrap();
        }

        let project = Project::load(directory.path()).unwrap();

        assert_eq!(project.misnamed_files(), [(directory.path().join("CRDs.yml"), CRD_FILE)]);
    }
}
