//! The results of an endpoint's requests, for the Plugin's status and for metrics.

use orlop_plugin_api::EndpointProblem;
use orlop_telemetry::metrics::{Exposition, Labels};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// How long a failure is reported if no other request follows. It exceeds the longest backoff of a controller.
const EXPIRY: Duration = Duration::from_secs(10 * 60);
const MAX_MESSAGE_CHARS: usize = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    NotGranted,
    InvalidSecret,
    Unreachable,
    Slow,
    Throttled,
    Unauthorized,
    Failing,
}

impl Reason {
    const fn as_str(self) -> &'static str {
        match self {
            Self::NotGranted => "NotGranted",
            Self::InvalidSecret => "InvalidSecret",
            Self::Unreachable => "Unreachable",
            Self::Slow => "Slow",
            Self::Throttled => "Throttled",
            Self::Unauthorized => "Unauthorized",
            Self::Failing => "Failing",
        }
    }
}

#[derive(PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) reason: Reason,
    pub(crate) message: String,
}

impl Failure {
    /// Returns the label `result` of the metrics.
    fn result(failure: Option<&Self>) -> &'static str {
        failure.map_or("Success", |failure| failure.reason.as_str())
    }

    pub(crate) fn to_problem(&self, name: &str) -> EndpointProblem {
        EndpointProblem {
            name: name.to_owned(),
            reason: self.reason.as_str().to_owned(),
            message: self.message.chars().take(MAX_MESSAGE_CHARS).collect(),
            master: String::new(),
        }
    }
}

pub(crate) struct Health {
    state: Mutex<State>,
    changed: Arc<Notify>,
}

#[derive(Default)]
struct State {
    failure: Option<Failure>,
    updated: Option<Instant>,
    /// The number of requests by result.
    requests: BTreeMap<&'static str, u64>,
    duration: Duration,
}

impl State {
    fn current_failure(&self) -> Option<&Failure> {
        self.failure.as_ref().filter(|_| self.updated.is_some_and(|time| time.elapsed() < EXPIRY))
    }
}

impl Health {
    pub(crate) fn new(changed: Arc<Notify>) -> Self {
        Self { state: Mutex::default(), changed }
    }

    /// Counts a request, and makes its result the endpoint's state.
    pub(crate) fn record(&self, duration: Duration, failure: Option<Failure>) {
        let result = Failure::result(failure.as_ref());
        self.set(failure);
        self.add(result, duration);
    }

    /// Counts a request whose result says nothing about the endpoint.
    pub(crate) fn count(&self, duration: Duration, failure: Option<Failure>) {
        self.add(Failure::result(failure.as_ref()), duration);
    }

    fn add(&self, result: &'static str, duration: Duration) {
        let mut state = self.state.lock();
        *state.requests.entry(result).or_default() += 1;
        state.duration += duration;
    }

    pub(crate) fn set(&self, failure: Option<Failure>) {
        let mut state = self.state.lock();
        if state.current_failure() != failure.as_ref() {
            self.changed.notify_one();
        }
        state.failure = failure;
        state.updated = Some(Instant::now());
    }

    pub(crate) fn problem(&self, name: &str) -> Option<EndpointProblem> {
        self.state.lock().current_failure().map(|failure| failure.to_problem(name))
    }

    pub(crate) fn expose(&self, out: &mut Exposition, labels: Labels<'_>) {
        let state = self.state.lock();
        for (result, count) in &state.requests {
            let labels = [labels, &[("result", result)]].concat();
            out.counter(
                "orlop_plugin_endpoint_requests_total",
                "Requests to an endpoint, by result.",
                &labels,
                *count,
            );
        }

        out.summary(
            "orlop_plugin_endpoint_request_duration_seconds",
            "Duration of requests to an endpoint.",
            labels,
            state.requests.values().sum(),
            state.duration.as_secs_f64(),
        );
        out.gauge(
            "orlop_plugin_endpoint_failing",
            "1 if the latest request to an endpoint failed or was slow.",
            labels,
            u64::from(state.current_failure().is_some()),
        );
    }
}

impl Drop for Health {
    fn drop(&mut self) {
        self.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_failure_of_an_idle_endpoint_expires() {
        let health = Health::new(Arc::default());
        health.set(Some(Failure { reason: Reason::Slow, message: String::new() }));
        assert!(health.problem("dns").is_some());

        tokio::time::advance(EXPIRY).await;
        assert_eq!(health.problem("dns"), None);
    }
}
