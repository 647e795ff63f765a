//! Turns what the user names into a module: a module file, a source file, a directory of source files, or a project.

use super::show;
use anyhow::{Context, Result};
use orlop_plugin::Inspection;
use orlop_plugin_admin::{module, registry};
use orlop_plugin_tools::builder::{self, BuildError, Options};
use orlop_plugin_tools::languages::language_of;
use orlop_plugin_tools::project::Project;
use orlop_plugin_tools::workbench::Workbench;
use orlop_roles::{embedded, user_cache};
use std::path::Path;

/// Whether a path must be built before it is a module.
pub(crate) fn is_project(path: &Path) -> bool {
    path.is_dir() || language_of(path).is_some()
}

/// Returns the validated module of any path.
pub(crate) fn load(path: &Path) -> Result<(Vec<u8>, Inspection)> {
    if !is_project(path) {
        return module::load(path);
    }
    module::checked(path, of_project(&project(path)?, &super::author::workbench()?)?)
}

/// Like [`load`], for one of many paths. A workbench loads each interpreter only once.
pub(super) fn load_with(path: &Path, workbench: &Workbench) -> Result<(Vec<u8>, Inspection)> {
    if !is_project(path) {
        return module::load(path);
    }
    module::checked(path, of_project(&project(path)?, workbench)?)
}

/// Like [`load`], on a thread that may block.
pub(super) async fn load_local(path: &Path) -> Result<(Vec<u8>, Inspection)> {
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || load(&path)).await?
}

/// Returns the module of a path or of a registry reference.
pub(super) async fn load_or_pull(file: &Path) -> Result<(Vec<u8>, Inspection)> {
    match registry::reference(file) {
        Some(reference) => registry::pull(reference).await,
        None => load_local(file).await,
    }
}

/// Loads a project. The name of a file must not make it replace a built-in plugin by accident.
pub(super) fn project(path: &Path) -> Result<Project> {
    let mut project = Project::load(path)?;

    let name = &project.plan.name;
    let is_reserved = embedded::get().plugins.iter().any(|(builtin, _)| builtin == name);
    if is_reserved && !project.has_plan_file {
        eprintln!("note: a built-in plugin has the name {name}, so yours is called custom-{name}");
        project.plan.name = format!("custom-{name}");
    }
    Ok(project)
}

/// Returns the module of a project. Build commands run only if their result is missing or stale.
pub(super) fn of_project(project: &Project, workbench: &Workbench) -> Result<Vec<u8>> {
    let file = project.module();
    if project.source.is_none() {
        if builder::is_current(project) {
            return std::fs::read(&file).with_context(|| format!("cannot read {}", file.display()));
        }
        let state = if file.is_file() { "out of date" } else { "missing" };
        eprintln!("{} is {state}; building", file.display());
    }

    let wasm = build(project, workbench, true)?;

    // Scripts apply this file after `orlop plugin test`. A read-only project can still be tested.
    if project.source.is_some()
        && project.has_plan_file
        && let Err(error) = builder::save(project, &wasm)
    {
        eprintln!("warning: {}", super::format_error(&error.into()));
    }
    Ok(wasm)
}

/// Builds a project, and shows what a plugin has logged before it failed. See [`builder::module`].
pub(super) fn build(
    project: &Project,
    workbench: &Workbench,
    records_sources: bool,
) -> Result<Vec<u8>, BuildError> {
    let interpreters = user_cache::interpreters();
    let dependencies = user_cache::dependencies();
    let options = Options {
        workbench,
        interpreters: interpreters.as_deref(),
        dependencies: dependencies.as_deref(),
        records_sources,
    };
    let result = builder::module(project, options);

    // The log has the stack trace of a plugin that failed while it generated its manifest.
    let log = workbench.take_log();
    if let Err(error) = &result {
        let message = error.to_string();
        for line in log.iter().filter(|line| !line.ends_with(&message)) {
            eprintln!("{}", show::printable(line));
        }
    }
    result
}
