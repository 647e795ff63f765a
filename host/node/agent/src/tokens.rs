//! Service account tokens that are bound to a pod. They are cached for 80% of their lifetime.

use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::ErrorChain;
use orlop_client::{Api, ApiClient, ApiError};
use orlop_types::core::v1::ServiceAccount;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The timeout of a token request if there is an old token to fall back on.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Identifies a token in the cache.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct TokenKey {
    pub(crate) namespace: String,
    pub(crate) service_account: String,
    pub(crate) pod_name: String,
    pub(crate) pod_uid: String,
    /// Empty for the API server's default audience.
    pub(crate) audience: String,
    pub(crate) expiration_seconds: i64,
}

struct Cached {
    token: Arc<str>,
    refresh_at: Timestamp,
    expires_at: Timestamp,
}

/// Why a token request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error("the response is not a valid TokenRequest")]
    Malformed(#[source] serde_json::Error),
    #[error("the request to the API server timed out")]
    Timeout,
}

impl TokenError {
    /// Returns whether the API server rejected the request, as opposed to being unavailable.
    fn is_rejection(&self) -> bool {
        matches!(self, Self::Api(error) if !error.is_transient())
    }
}

/// Requests and caches tokens.
pub(crate) struct Tokens {
    client: Arc<dyn ApiClient>,
    cache: Mutex<HashMap<TokenKey, Cached>>,
}

#[derive(Deserialize)]
struct TokenResponse<S> {
    status: S,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TokenStatus {
    token: String,
    expiration_timestamp: Timestamp,
}

/// Creates a TokenRequest for a ServiceAccount, and returns its status.
pub(crate) async fn request_token<S: DeserializeOwned>(
    client: &dyn ApiClient,
    namespace: &str,
    account: &str,
    spec: Value,
) -> Result<S, TokenError> {
    let body = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec});
    let response = Api::<ServiceAccount>::namespaced(client, namespace)
        .create_subresource(account, "token", &body)
        .await?;
    Ok(response.parse::<TokenResponse<S>>().map_err(TokenError::Malformed)?.status)
}

impl Tokens {
    pub(crate) fn new(client: Arc<dyn ApiClient>) -> Self {
        Self { client, cache: Mutex::new(HashMap::new()) }
    }

    /// Returns a token with at least a fifth of its lifetime left. If the API server is unreachable, falls back to the
    /// cached token while it is valid, and then to the pod's token in the file `kept`.
    pub(crate) async fn get(&self, key: &TokenKey, kept: &Path) -> Result<Arc<str>, TokenError> {
        let now = Timestamp::now();
        let cached_token = {
            let cache = self.cache.lock();
            match cache.get(key) {
                Some(c) if now < c.refresh_at => return Ok(c.token.clone()),
                Some(c) if now < c.expires_at => Some(c.token.clone()),
                _ => None,
            }
        };
        let is_valid = cached_token.is_some();
        let last = match cached_token {
            Some(token) => Some(token),
            None => tokio::fs::read_to_string(kept).await.ok().map(Arc::from),
        };
        let request = self.request(key, now);
        let response = match last {
            Some(_) => tokio::time::timeout(TIMEOUT, request).await.unwrap_or(Err(TokenError::Timeout)),
            None => request.await,
        };
        match (response, last) {
            (Ok(token), _) => Ok(token),
            (Err(error), Some(token)) if is_valid || !error.is_rejection() => {
                let (namespace, name) = (&key.namespace, &key.pod_name);
                tracing::warn!(%namespace, %name, error = %ErrorChain(&error), "could not renew a service account token");
                Ok(token)
            }
            (Err(error), _) => Err(error),
        }
    }

    async fn request(&self, key: &TokenKey, now: Timestamp) -> Result<Arc<str>, TokenError> {
        let mut spec = json!({
            "expirationSeconds": key.expiration_seconds,
            "boundObjectRef": {"kind": "Pod", "apiVersion": "v1", "name": key.pod_name, "uid": key.pod_uid}
        });
        if !key.audience.is_empty() {
            spec["audiences"] = json!([key.audience]);
        }
        let status: TokenStatus =
            request_token(&*self.client, &key.namespace, &key.service_account, spec).await?;

        let expires_at = status.expiration_timestamp;
        let life = expires_at.duration_since(now);
        // Refresh at 80% of the lifetime, and after a day at the latest. The jitter keeps the pods of a node from all
        // refreshing at once.
        let wait = (life * 4 / 5).min(SignedDuration::from_hours(24)).as_secs();
        let wait = wait - rand::random_range(0..=10.min(wait.max(0)));
        let refresh_at = now.saturating_add(SignedDuration::from_secs(wait)).unwrap_or(now);
        let token: Arc<str> = status.token.into();
        let cached = Cached { token: token.clone(), refresh_at, expires_at };
        self.cache.lock().insert(key.clone(), cached);
        Ok(token)
    }

    /// Drops the tokens of a pod that is gone.
    pub(crate) fn release(&self, uid: &str) {
        self.cache.lock().retain(|key, _| key.pod_uid != uid);
    }
}
