//! Answers the queries that would leave the cluster from the `https` and `images` of a test.

use super::input::{AdmissionInput, GivenRequest};
use crate::golden::{Fixtures, HttpsResponse, InputError};
use async_trait::async_trait;
use orlop_plugin::Manifest;
use orlop_queries::{Https, Image, Origin, Outbound, Outcome, SideEffects};
use parking_lot::Mutex;
use std::sync::Arc;

/// The network of one request.
pub(super) struct Scripted {
    manifest: Arc<Manifest>,
    input: AdmissionInput,
    request: GivenRequest,
    sent: Mutex<Vec<Https>>,
    /// The first query that the test does not answer.
    unanswered: Mutex<Option<InputError>>,
}

impl Scripted {
    pub(super) fn new(manifest: &Arc<Manifest>, input: &AdmissionInput, request: &GivenRequest) -> Self {
        Self {
            manifest: manifest.clone(),
            input: input.clone(),
            request: request.clone(),
            sent: Mutex::default(),
            unanswered: Mutex::default(),
        }
    }

    /// Returns the HTTPS requests that were sent.
    pub(super) fn finish(&self) -> Result<Vec<Https>, InputError> {
        self.unanswered.lock().take().map_or_else(|| Ok(self.sent.lock().clone()), Err)
    }

    fn fixtures(&self) -> Fixtures<'_> {
        Fixtures::new(self.input.fixtures(), self.request.fixtures())
    }

    fn outcome(&self, scripted: Result<Outcome, InputError>) -> Outcome {
        scripted
            .unwrap_or_else(|error| Outcome::Error(self.unanswered.lock().get_or_insert(error).to_string()))
    }
}

fn undeclared(what: &str) -> Outcome {
    Outcome::Error(format!("{what} is not declared in the manifest's `queries`"))
}

#[async_trait]
impl Outbound for Scripted {
    async fn https(&self, query: &Https, origin: Origin<'_>) -> Outcome {
        let Https { endpoint, method, url, .. } = query;
        if !self.manifest.queries.as_ref().is_some_and(|declared| declared.endpoints.contains(endpoint)) {
            return undeclared(&format!("the endpoint {endpoint}"));
        }
        if origin.side_effects == SideEffects::Forbidden && !matches!(method.as_str(), "GET" | "HEAD") {
            return Outcome::Error(format!("a dry run cannot send a {method} request"));
        }

        let mut sent = self.sent.lock();
        let repeats = sent
            .iter()
            .filter(|it| it.endpoint == *endpoint && it.method == *method && it.url == *url)
            .count();
        sent.push(query.clone());
        self.outcome(self.fixtures().https(query, repeats).map(HttpsResponse::outcome))
    }

    async fn image(&self, query: &Image, _origin: Origin<'_>) -> Outcome {
        if !self.manifest.queries.as_ref().is_some_and(|declared| declared.images) {
            return undeclared("`images`");
        }
        self.outcome(self.fixtures().image(query))
    }
}
