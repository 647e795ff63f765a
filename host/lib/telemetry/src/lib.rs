//! What a process tells of itself: metrics, a month of the main ones, and traces.
//!
//! All three belong to the process, as its log does. Each part names its own metrics and spans; nothing here knows objects.
#![forbid(unsafe_code)]

pub mod history;
pub mod metrics;
pub mod traces;
