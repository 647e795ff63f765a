//! Errors from loading or calling a plugin.

use crate::manifest::ManifestError;
use crate::retired::Retired;
use std::time::Duration;

/// A plugin failure. No failure harms the host. Users read these messages in the status of a `Plugin` object.
#[derive(Debug, thiserror::Error)]
pub enum PluginError {
    /// The code trapped: a panic, an out-of-bounds access or a stack overflow. The instance is discarded; a new one may
    /// work.
    #[error("trapped: {message}")]
    Trap {
        /// The plugin's own message, or the kind of trap, or both.
        message: String,
    },
    /// The call did not finish in time and was interrupted. The instance is discarded.
    #[error("missed its deadline of {} ms", .deadline.as_millis())]
    Deadline {
        /// The deadline of the call.
        deadline: Duration,
    },
    /// The plugin tried to exceed its limit. The instance is discarded.
    #[error("exceeded its limit of {limit} {what}")]
    MemoryLimit {
        /// `bytes of memory` or `table elements`.
        what: &'static str,
        /// The limit.
        limit: usize,
    },
    /// The plugin's declared inputs are larger than an instance's memory limit. The plugin was not called.
    #[error("{message}")]
    InputTooLarge {
        /// Which input is too large, and how to fix it.
        message: String,
    },
    /// The plugin lacks permission for an action.
    #[error("denied: {message}")]
    Denied {
        /// The denied action.
        message: String,
    },
    /// The plugin returned a value that its interface forbids. The instance is discarded.
    #[error("returned an invalid result: {message}")]
    BadOutput {
        /// What was wrong.
        message: String,
    },
    /// A scheduling rule reported an exception or an invalid value for a node. The instance remains usable.
    #[error("{message}")]
    RuleFailed {
        /// The error, with the author's file and line if they are known.
        message: String,
    },
    /// A controller's plan reported an error, or one of its writes failed. The key is retried.
    #[error("{message}")]
    PlanFailed {
        /// What failed, and why.
        message: String,
    },
    /// An admission plugin with `queries` reached no verdict. The instance is kept, and the client may retry.
    #[error("could not decide: {message}")]
    Undecided {
        /// The plugin's message, or the limit that it reached.
        message: String,
    },
    /// The plugin targets another world or version, or has an import that its world does not offer. Not retryable.
    #[error("incompatible: {message}")]
    Incompatible {
        /// The mismatch.
        message: String,
    },
    /// This release no longer runs modules of this form. Not retryable: the author must rebuild the plugin.
    #[error(transparent)]
    Retired(#[from] Retired),
    /// The bytes are not a loadable WebAssembly module or component. Not retryable.
    #[error("not a loadable WebAssembly plugin: {message}")]
    Malformed {
        /// The decoder's message.
        message: String,
    },
    /// The manifest is missing or invalid. Not retryable.
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    /// The plugin's `init` or self-test returned an error. Not retryable with this configuration.
    #[error("{stage} failed: {message}")]
    Refused {
        /// `load`, `describe`, `init` or `self-test`.
        stage: &'static str,
        /// The plugin's message.
        message: String,
    },
    /// The instance failed earlier and accepts no further calls.
    #[error("the plugin instance failed in an earlier call")]
    Gone,
}

impl PluginError {
    /// A short CamelCase word for conditions, events and metrics.
    #[must_use]
    pub const fn reason(&self) -> &'static str {
        match self {
            Self::Trap { .. } => "Trap",
            Self::Deadline { .. } => "Deadline",
            Self::MemoryLimit { .. } | Self::InputTooLarge { .. } => "MemoryLimit",
            Self::Denied { .. } => "Denied",
            Self::BadOutput { .. } => "BadOutput",
            Self::RuleFailed { .. } => "RuleFailed",
            Self::PlanFailed { .. } => "PlanFailed",
            Self::Undecided { .. } => "Undecided",
            Self::Incompatible { .. } => "Incompatible",
            Self::Retired(_) => Retired::REASON,
            Self::Malformed { .. } => "Malformed",
            Self::Manifest(_) => "BadManifest",
            Self::Refused { .. } => "Refused",
            Self::Gone => "Gone",
        }
    }

    /// Creates the error for a return value that the plugin's interface forbids.
    #[must_use]
    pub fn bad_output(message: impl Into<String>) -> Self {
        Self::BadOutput { message: message.into() }
    }
}
