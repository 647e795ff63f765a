//! Generates a project's manifest, and checks it as a cluster would.

use super::{BuildError, write};
use crate::project::Project;
use crate::resources;
use crate::workbench::Workbench;
use orlop_plugin::{Manifest, PluginError};
use orlop_plugin_set::program::manifest::{Completion, complete, to_text};
use orlop_plugin_set::{manifest_names, sections};
use serde_json::Value;
use std::error::Error;
use std::path::Path;

/// Checks that a cluster would accept the project's `manifest.json`, if it has one, and knows every name in it.
///
/// # Errors
/// [`BuildError::Manifest`] or [`BuildError::UnknownNames`].
pub fn check(project: &Project) -> Result<(), BuildError> {
    let Some(written) = &project.manifest else { return Ok(()) };
    check_parsed(&written.parsed, &project.directory.join("manifest.json"))
}

/// Returns the module's own manifest, completed with the project's name and CRDs.
pub(super) fn generate(project: &Project, workbench: &Workbench, wasm: &[u8]) -> Result<Value, BuildError> {
    let crds = project.crds()?;
    let described = workbench.describe(wasm).map_err(|error| match error {
        PluginError::Refused { message, .. } => BuildError::Program(message),
        other => BuildError::Describe(other),
    })?;

    let plan = &project.plan;
    let name = plan.manifest_name.as_ref().unwrap_or(&plan.name);
    let completion = Completion { name, overrides_name: plan.manifest_name.is_some(), crds };
    let manifest = complete(&described, completion)
        .map_err(|error| BuildError::Describe(PluginError::bad_output(error.to_string())))?;
    let text = to_text(&manifest);

    let path = if let Some(source) = &project.source {
        source.directory.join(&source.main)
    } else {
        // The file is for review, and errors refer to it.
        let path = project.output().join("manifest.json");
        write(&path, text.as_bytes())?;
        path
    };
    check_parsed(&Manifest::parse(text.as_bytes()).map_err(|error| invalid(&path, error))?, &path)?;
    Ok(manifest)
}

fn check_parsed(manifest: &Manifest, path: &Path) -> Result<(), BuildError> {
    sections::check(manifest).map_err(|error| invalid(path, error))?;
    resources::check_crds(manifest).map_err(|error| invalid(path, error))?;

    let unknown = manifest_names::unknown(manifest);
    if unknown.is_empty() { Ok(()) } else { Err(BuildError::UnknownNames { path: path.to_owned(), unknown }) }
}

fn invalid(path: &Path, error: impl Error + Send + Sync + 'static) -> BuildError {
    BuildError::Manifest { path: path.to_owned(), source: Box::new(error) }
}
