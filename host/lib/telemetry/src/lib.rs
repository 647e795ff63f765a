//! Process telemetry: metrics, one month of history of the main metrics, and traces.
//!
//! All three are process-wide, like the log. Each component defines its own metrics and spans. This crate knows nothing
//! about Kubernetes objects.
#![forbid(unsafe_code)]

pub mod history;
pub mod metrics;
pub mod traces;
