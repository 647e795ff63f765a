//! Flags of metrics and traces.

use orlop_telemetry::traces::Endpoint;

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct TelemetryArgs {
    /// Send traces to this receiver of OTLP over HTTP, such as http://collector:4318 [default: no traces]
    #[arg(long, value_name = "URL")]
    pub(crate) tracing_endpoint: Option<Endpoint>,
    /// The share of requests that are traced, of those without a `traceparent`
    #[arg(long, value_name = "0..1", default_value = "0.01", value_parser = share, requires = "tracing_endpoint")]
    pub(crate) tracing_requests: f64,
    /// The share of pods that are traced until they are Ready; the same on all machines
    #[arg(long, value_name = "0..1", default_value = "1", value_parser = share, requires = "tracing_endpoint")]
    pub(crate) tracing_pods: f64,
}

fn share(text: &str) -> Result<f64, &'static str> {
    text.parse()
        .ok()
        .filter(|share| (0.0..=1.0).contains(share))
        .ok_or("give a number from 0 to 1, such as 0.01")
}
