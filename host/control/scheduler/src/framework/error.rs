//! The ways in which a plugin call fails.

/// A failed plugin call.
#[derive(Clone, Debug, thiserror::Error)]
pub enum PluginError {
    /// The plugin trapped or the runtime aborted it. The instance is discarded.
    #[error("plugin trapped: {message}")]
    Trap {
        /// The runtime's message.
        message: String,
    },
    /// The plugin did not return in time. The instance is discarded.
    #[error("plugin missed its deadline")]
    Deadline,
    /// The plugin exceeded its memory limit. The instance is discarded.
    #[error("plugin exceeded its memory limit")]
    MemoryLimit,
    /// The result is invalid, for example a bit set of the wrong length. The instance is no longer trusted.
    #[error("plugin returned an invalid result: {message}")]
    BadOutput {
        /// What was wrong with it.
        message: String,
    },
    /// A rule has failed for a node. Only recordings have this error, because the call itself succeeds.
    #[error("rule failed: {message}")]
    RuleFailed {
        /// The error, with the author's file and line if they are known.
        message: String,
    },
    /// The plugin has read the pod's name, which it was not given. This is no failure: the call is repeated with the name.
    #[error("plugin needs the pod's name")]
    NeedsName,
    /// The plugin returned its own error: invalid arguments, or a pod that it cannot evaluate.
    #[error("{message}")]
    Refused {
        /// The plugin's message.
        message: String,
    },
}

impl PluginError {
    /// Whether the instance is still usable.
    #[must_use]
    pub const fn keeps_instance(&self) -> bool {
        matches!(self, Self::Refused { .. } | Self::NeedsName)
    }

    /// Whether the plugin ran out of time or memory.
    pub(crate) const fn is_exhaustion(&self) -> bool {
        matches!(self, Self::Deadline | Self::MemoryLimit)
    }
}
