//! Turns a batch script and its options into a Job, for `orlop queue submit` and `orlop queue shell`. It does no I/O.
//!
//! The Job contains the script and its launcher, so one API request submits all of it or nothing.
//! It sets no user and mounts no home directory: admission does that.
#![forbid(unsafe_code)]

mod allocation;
mod array;
mod context;
mod directives;
mod directories;
mod environment;
mod error;
mod inheritance;
mod launcher;
mod objects;
mod options;
mod pattern;
mod plan;
mod script;
mod values;

pub use array::Array;
pub use context::{Context, JOB_IDS};
pub use directories::{PROJECTS_ANNOTATION, project_claim};
pub use error::Error;
pub use objects::{ARRAY_ANNOTATION, CONTAINER, ID_LABEL, SHELL_COMMAND, SHELL_LEASE};
pub use options::{BatchOptions, JobOptions};
pub use plan::Plan;
pub use script::{MAX_SCRIPT_BYTES, Script};

#[cfg(test)]
mod tests;
