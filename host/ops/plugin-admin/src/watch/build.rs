//! Has a project built, and validates the result.

use super::Options;
use crate::spec::ResolvedSource;
use crate::{Environment, module};
use anyhow::{Result, ensure};
use orlop_plugin::Inspection;
use std::path::{Path, PathBuf};

/// The result of a build.
pub(super) struct Module {
    pub(super) wasm: Vec<u8>,
    pub(super) inspection: Inspection,
    /// Set if the Plugin object can hold the source files.
    pub(super) program: Option<ResolvedSource>,
    /// The names of the source files in the module.
    pub(super) files: Vec<PathBuf>,
}

impl Module {
    fn new(environment: &Environment, project: &Path, wasm: Vec<u8>) -> Result<Self> {
        let (wasm, inspection) = module::checked(project, wasm)?;
        let parts = orlop_plugin_set::program::split(&wasm)?;
        let files =
            parts.into_iter().flat_map(|parts| parts.files.files.into_keys()).map(PathBuf::from).collect();
        Ok(Self { program: ResolvedSource::from_program(environment, &wasm)?, wasm, inspection, files })
    }
}

/// Cancel-safe.
pub(super) async fn build(environment: &Environment, options: &Options, project: &Path) -> Result<Module> {
    let what = if super::is_single_file(project) { "file" } else { "directory" };
    ensure!(project.exists(), "the {what} {} does not exist", project.display());
    let wasm = (options.build)(project.to_owned(), options.plugin_cache.clone()).await?;

    let environment = environment.clone();
    let project = project.to_owned();
    tokio::task::spawn_blocking(move || Module::new(&environment, &project, wasm)).await?
}
