//! Generates a project's manifest, and checks it as a cluster would.

use super::{BuildError, write};
use crate::project::{Project, read_crds};
use crate::resources;
use crate::workbench::Workbench;
use orlop_plugin::{Manifest, PluginError};
use orlop_plugin_set::{manifest_names, sections};
use serde_json::{Map, Value, json};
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
pub(super) fn generate(project: &Project, workbench: &Workbench, wasm: &[u8]) -> Result<Vec<u8>, BuildError> {
    let crds = read_crds(&project.directory)?;
    let described = workbench.describe(wasm).map_err(|error| match error {
        PluginError::Refused { message, .. } => BuildError::Program(message),
        other => BuildError::Describe(other),
    })?;
    let mut fields: Map<String, Value> = serde_json::from_str(&described)
        .map_err(|error| BuildError::Describe(PluginError::bad_output(error.to_string())))?;

    let name = json!(project.plan.manifest_name.as_ref().unwrap_or(&project.plan.name));
    if let Some(Value::Object(controller)) = fields.get_mut("controller") {
        controller.entry("name").or_insert_with(|| name.clone());
    }
    if project.plan.manifest_name.is_some() || !fields.contains_key("name") {
        fields.insert("name".to_owned(), name);
    }
    if !crds.is_empty()
        && let Value::Array(declared) = fields.entry("customResourceDefinitions").or_insert(json!([]))
    {
        declared.extend(crds);
    }

    // The file is for review, and errors refer to it.
    let manifest = Value::Object(fields);
    let path = project.output().join("manifest.json");
    write(&path, format!("{manifest:#}\n").as_bytes())?;

    let compact = manifest.to_string().into_bytes();
    check_parsed(&Manifest::parse(&compact).map_err(|error| invalid(&path, error))?, &path)?;
    Ok(compact)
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
