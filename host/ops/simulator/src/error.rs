//! The errors of a simulation.

use crate::input::InputError;
use crate::span::Span;
use std::path::PathBuf;

/// Why there is no report. Except for [`Error::Api`], the user must change an input.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read.
    #[error("cannot read {}", .path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// A file is invalid.
    #[error("{}", .path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The line and the problem.
        #[source]
        source: InputError,
    },
    /// The settings contradict each other or the workload.
    #[error("{0}")]
    Invalid(String),
    /// A request to the cluster failed.
    #[error("cannot list {resource}")]
    Api {
        /// The resource.
        resource: String,
        /// The cause.
        #[source]
        source: orlop_client::ApiError,
    },
    /// The WebAssembly runtime does not start.
    #[error(transparent)]
    Runtime(#[from] orlop_plugin::RuntimeError),
    /// A module is not a usable plugin.
    #[error("cannot load the plugin {plugin}")]
    Module {
        /// Its file or name.
        plugin: String,
        /// The cause.
        #[source]
        source: orlop_plugin::PluginError,
    },
    /// The scheduler rejects its configuration.
    #[error(transparent)]
    Scheduler(#[from] orlop_scheduler::SchedulerError),
    /// A plugin trapped or exceeded a limit. A cluster would go on, but its results would not be the policy's.
    #[error("the plugin {plugin} failed at simulated time {at}: {message}")]
    PluginFailed {
        /// Its name.
        plugin: String,
        /// The time since the start.
        at: Span,
        /// The failure.
        message: String,
    },
    /// One variant cannot be simulated.
    #[error("variant {name:?}")]
    Variant {
        /// Its name.
        name: String,
        /// The cause.
        #[source]
        source: Box<Error>,
    },
}
