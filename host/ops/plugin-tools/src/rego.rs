//! Rego projects: Gatekeeper's ConstraintTemplates and Constraints, and the test suites of its tool gator.
//!
//! This module validates their files, and converts them to the program of the interpreter in `plugins/rego`. Only
//! that interpreter parses and evaluates Rego, in the sandbox.

mod constraint;
mod files;
mod policies;
#[path = "../../../../plugins/rego/src/program.rs"]
mod program;
mod resources;
mod schema;
pub mod suite;
mod template;

use crate::project::Project;
use crate::sections;
use crate::workbench::Workbench;
use files::{Files, Sources};
use orlop_plugin::PluginError;
use policies::Policies;
use serde_json::json;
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
        "the project has no Constraint that can match a request; add one for a ConstraintTemplate, outside tests/"
    )]
    NoConstraints,
    #[error(
        "a Rego project has no `build`, `artifact`, `interpreter` or `world`; remove them from orlop-plugin.json"
    )]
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

/// Returns the interpreter with a project's policies as its source section. Warnings go to standard error.
pub(crate) fn assemble(project: &Project, workbench: &Workbench) -> Result<Vec<u8>, RegoError> {
    let plan = &project.plan;
    if !plan.build.is_empty()
        || !plan.artifact.is_empty()
        || plan.interpreter.is_some()
        || plan.world.is_some()
    {
        return Err(RegoError::BuildSettings);
    }

    let excluded = [plan.ignore.as_slice(), &["tests".into()]].concat();
    let Sources { documents, warnings } = Files::scan(&project.directory, &excluded)?.into_sources()?;
    for warning in warnings {
        eprintln!("warning: {warning}");
    }

    let Policies { program, warnings } = Policies::new(&documents)?;
    for warning in warnings {
        eprintln!("warning: {warning}");
    }

    if program.rules.is_empty() {
        return Err(RegoError::NoConstraints);
    }
    with_interpreter(workbench, json!(program).to_string().as_bytes())
}

fn with_interpreter(workbench: &Workbench, source: &[u8]) -> Result<Vec<u8>, RegoError> {
    match workbench.rego_interpreter().unpack() {
        Ok(code) if !code.is_empty() => Ok(sections::with_source(code, source)),
        _ => Err(RegoError::NoInterpreter),
    }
}

#[cfg(test)]
mod tests;
