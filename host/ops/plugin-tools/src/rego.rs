//! Rego plugins: Rego files, Gatekeeper's ConstraintTemplates and Constraints, and the test suites of its tool gator.
//!
//! This module validates the files, and adds the program of the interpreter in `plugins/interpreters/rego` to them. Only that
//! interpreter parses and evaluates Rego, in the sandbox.

mod annotation;
mod constraint;
mod files;
mod generated;
mod policies;
#[path = "../../../../plugins/interpreters/rego/src/program.rs"]
mod program;
mod resources;
mod schema;
mod settings;
#[path = "../../../../plugins/interpreters/rego/src/source.rs"]
mod source;
pub mod suite;
mod template;

use crate::languages::Source;
use crate::sections;
use crate::workbench::Workbench;
use files::Files;
use orlop_plugin::PluginError;
use policies::Policies;
use std::io;
use std::path::PathBuf;

/// Why policies cannot be built or tested. Their author must fix the file.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages document the variants and their fields")]
pub enum RegoError {
    #[error("cannot read {}", .path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("invalid YAML or JSON in {}", .path.display())]
    Yaml { path: PathBuf, source: orlop_yaml::Error },
    #[error("{} is empty; restore it or delete it", .path.display())]
    EmptyFile { path: PathBuf },
    #[error("{object}: {}", .errors.join("; "))]
    Schema { object: String, errors: Vec<String> },
    #[error("{object}: {reason}")]
    Invalid { object: String, reason: String },
    #[error(
        "no policy can match a request; check its kinds, or add a Constraint to the file or directory of its ConstraintTemplate"
    )]
    NoConstraints,
    #[error("a Rego project has no `build`, `artifact` or `world`; remove them from orlop-plugin.json")]
    BuildSettings,
    #[error(
        "this binary was built without the Rego interpreter; run `cargo xtask plugins`, and build it again"
    )]
    NoInterpreter,
    /// The interpreter's message about a template or a case.
    #[error("{0}")]
    Evaluation(String),
    #[error("the Rego interpreter failed")]
    Interpreter(#[source] PluginError),
}

/// Returns the files of a plugin. Warnings go to standard error.
pub(crate) fn files(source: &Source) -> Result<orlop_plugin_set::program::Files, RegoError> {
    let found = if source.is_directory {
        Files::scan(&source.directory, &[source.ignore.as_slice(), &["tests".into()]].concat())?
    } else {
        Files::one(&source.directory, &source.main)?
    };
    let sources = found.into_sources()?;
    for warning in &sources.warnings {
        eprintln!("warning: {warning}");
    }

    let Policies { program, warnings } = Policies::new(&sources)?;
    for warning in warnings {
        eprintln!("warning: {warning}");
    }

    if program.rules.is_empty() {
        return Err(RegoError::NoConstraints);
    }
    generated::files(&sources, program)
}

fn with_interpreter(workbench: &Workbench, source: &[u8]) -> Result<Vec<u8>, RegoError> {
    match workbench.interpreters(None).get(crate::interpreters::Language::Rego) {
        Ok(code) if !code.is_empty() => Ok(sections::with_source(code, source)),
        _ => Err(RegoError::NoInterpreter),
    }
}

#[cfg(test)]
mod tests;
