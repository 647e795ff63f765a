//! A client for review webhooks, with a cache of their responses.

use bytes::Bytes;
use http::Method;
use orlop_apimachinery::ErrorChain;
use orlop_client::https::{HttpsClient, HttpsConfig, KubeconfigError};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The maximum number of cached responses.
const MAX_CACHED: usize = 32 << 10;

/// A webhook's address and its cached responses.
pub(crate) struct Reviewer<T> {
    client: HttpsClient,
    answers: Mutex<HashMap<[u8; 32], (Instant, T)>>,
}

/// A serialized review request.
pub(crate) struct ReviewRequest {
    text: Bytes,
    key: [u8; 32],
}

impl From<&Value> for ReviewRequest {
    fn from(review: &Value) -> Self {
        let text = review.to_string();
        Self { key: Sha256::digest(&text).into(), text: text.into() }
    }
}

impl<T: Clone> Reviewer<T> {
    /// Creates a client from a kubeconfig, whose server URL is the complete endpoint.
    ///
    /// # Errors
    /// [`KubeconfigError`]
    pub(crate) fn new(
        kubeconfig: &Path,
        tracker: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Result<Self, KubeconfigError> {
        let agent = concat!("orlop/", env!("CARGO_PKG_VERSION"));
        let settings = HttpsConfig::from_kubeconfig(kubeconfig, None, agent)?;
        let (tracker, cancel) = (tracker.clone(), cancel.clone());
        let client = HttpsClient::new(HttpsConfig { tracker, cancel, ..settings })?;
        Ok(Self { client, answers: Mutex::default() })
    }

    /// Returns the cached response to the same request, if it has not expired.
    pub(crate) fn known(&self, question: &ReviewRequest) -> Option<T> {
        let answers = self.answers.lock();
        answers
            .get(&question.key)
            .filter(|(until, _)| *until > Instant::now())
            .map(|(_, answer)| answer.clone())
    }

    /// Caches a response.
    pub(crate) fn keep(&self, question: &ReviewRequest, answer: T, ttl: Duration) {
        let now = Instant::now();
        let mut answers = self.answers.lock();
        if answers.len() >= MAX_CACHED {
            answers.retain(|_, (until, _)| *until > now);
        }
        if answers.len() < MAX_CACHED {
            answers.insert(question.key, (now + ttl, answer));
        }
    }

    /// Asks the server itself.
    ///
    /// # Errors
    /// Why there is no answer.
    pub(crate) async fn ask<A: DeserializeOwned>(&self, question: &ReviewRequest) -> Result<A, String> {
        let answer = self.client.raw(Method::POST, "", question.text.clone()).await;
        let answer = answer.map_err(|e| ErrorChain(&e).to_string())?;
        serde_json::from_slice(&answer).map_err(|e| format!("the answer cannot be read: {e}"))
    }
}
