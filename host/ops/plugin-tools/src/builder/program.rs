//! Joins source files, their interpreter and their generated manifest into a module, without writing any file.

use super::{BuildError, Options, manifest, run_commands};
use crate::languages::Source;
use crate::project::Project;
use crate::rego::RegoError;
use orlop_plugin::SOURCE_SECTION;
use orlop_plugin_set::program::{self, manifest::to_text};

pub(super) fn assemble(
    project: &Project,
    source: &Source,
    options: Options<'_>,
) -> Result<Vec<u8>, BuildError> {
    let plan = &project.plan;
    let has_build_settings = !plan.build.is_empty() || !plan.artifact.is_empty() || plan.world.is_some();
    if plan.rego && has_build_settings {
        return Err(RegoError::BuildSettings.into());
    }

    run_commands(project)?;
    let files = source.files(options.dependencies)?;

    let mut wasm = options.workbench.interpreters(options.interpreters).get(source.language)?;
    let interpreter_bytes = wasm.len();
    program::append_section(&mut wasm, SOURCE_SECTION, &files.encode());
    let manifest = manifest::generate(project, options.workbench, &wasm)?;

    wasm.truncate(interpreter_bytes);
    wasm.extend(program::sections(&files, &to_text(&manifest)));
    Ok(wasm)
}
