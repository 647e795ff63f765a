//! A client for review webhooks, with a cache of their responses.

use bytes::Bytes;
use http::Method;
use orlop_client::ApiError;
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

/// A review that produced no usable response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReviewError {
    #[error(transparent)]
    Request(#[from] ApiError),
    #[error("invalid response")]
    InvalidResponse(#[source] serde_json::Error),
    #[error("the response has no user")]
    NoUser,
}

/// A webhook's address and its cached responses.
pub(crate) struct Reviewer<T> {
    client: HttpsClient,
    responses: Mutex<HashMap<[u8; 32], (Instant, T)>>,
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
        Ok(Self { client, responses: Mutex::default() })
    }

    /// Returns the cached response to the same request, if it has not expired.
    pub(crate) fn cached(&self, review_request: &ReviewRequest) -> Option<T> {
        let responses = self.responses.lock();
        responses
            .get(&review_request.key)
            .filter(|(until, _)| *until > Instant::now())
            .map(|(_, response)| response.clone())
    }

    /// Caches a response.
    pub(crate) fn cache(&self, review_request: &ReviewRequest, response: T, ttl: Duration) {
        let now = Instant::now();
        let mut responses = self.responses.lock();
        if responses.len() >= MAX_CACHED {
            responses.retain(|_, (until, _)| *until > now);
        }
        if responses.len() < MAX_CACHED {
            responses.insert(review_request.key, (now + ttl, response));
        }
    }

    /// Calls the webhook, bypassing the cache.
    ///
    /// # Errors
    /// The request failed, or the response is invalid.
    pub(crate) async fn send<A: DeserializeOwned>(&self, request: &ReviewRequest) -> Result<A, ReviewError> {
        let response = self.client.raw(Method::POST, "", request.text.clone()).await?;
        serde_json::from_slice(&response).map_err(ReviewError::InvalidResponse)
    }
}
