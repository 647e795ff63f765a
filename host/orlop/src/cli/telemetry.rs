//! Flags of metrics and traces.

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct TelemetryArgs {}
