//! Turns a batch script and its options into a Job, for `orlop queue submit` and `orlop queue shell`. It does no I/O.
//!
//! The Job contains the script and its launcher, so one API request submits all of it or nothing.
//! It sets no user and mounts no home directory: admission does that.
//!
//! An option, a variable or a command in the job does what it does under Slurm, or it is refused.
#![forbid(unsafe_code)]

mod allocation;
mod array;
mod constraint;
mod context;
mod description;
mod directives;
mod directories;
mod environment;
mod error;
mod hostlist;
mod inheritance;
mod launcher;
mod objects;
mod options;
mod pattern;
mod placement;
mod plan;
mod script;
mod site_options;
mod values;

pub use array::Array;
pub use context::{Context, Credentials, Enclosing, JOB_IDS};
pub use directives::Sbatch;
pub use directories::{PROJECTS_ANNOTATION, project_claim};
pub use error::Error;
pub use objects::{ARRAY_ANNOTATION, CONTAINER, ID_LABEL, SHELL_COMMAND, SHELL_LEASE, SIGNAL_COMMAND};
pub use options::{BatchOptions, JobOptions};
pub use plan::Plan;
pub use script::{MAX_SCRIPT_BYTES, Script};

#[cfg(test)]
mod tests;
