//! The outcome of a preemption attempt.

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Preemption {
    /// The profile has no plugin for it.
    Unavailable,
    /// The pod may not preempt others, for this reason.
    Ineligible(String),
    /// A node was found; the pod is nominated for it.
    Found,
    /// No node was found. Holds the number of nodes per reason.
    NotFound(Vec<(String, u32)>),
}
