//! The flags for tracing.

use orlop_telemetry::traces::Endpoint;

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct TelemetryArgs {
    /// OTLP/HTTP endpoint to send traces to, such as http://collector:4318 [default: tracing is off]
    #[arg(long, value_name = "URL")]
    pub(crate) tracing_endpoint: Option<Endpoint>,
    /// Fraction of requests without a `traceparent` header to trace, from 0 to 1
    #[arg(long, value_name = "FRACTION", default_value = "0.01", value_parser = share, requires = "tracing_endpoint")]
    pub(crate) tracing_requests: f64,
    /// Fraction of pods to trace until they are Ready, from 0 to 1; use the same value on all nodes
    #[arg(long, value_name = "FRACTION", default_value = "1", value_parser = share, requires = "tracing_endpoint")]
    pub(crate) tracing_pods: f64,
}

fn share(text: &str) -> Result<f64, &'static str> {
    text.parse()
        .ok()
        .filter(|share| (0.0..=1.0).contains(share))
        .ok_or("expected a number from 0 to 1, such as 0.01")
}
