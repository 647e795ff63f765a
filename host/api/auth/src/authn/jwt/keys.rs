//! An issuer's signing keys. They are found through its discovery document, refreshed in the background, and fetched
//! again when a token has an unknown key.

use super::error::TokenError;
use crate::authn::fetch::{self, FetchError};
use crate::trust::Trust;
use jsonwebtoken::DecodingKey;
use jsonwebtoken::jwk::Jwk;
use orlop_apimachinery::ErrorChain;
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// The refresh interval, so that keys that the issuer has withdrawn stop being accepted.
const REFRESH_INTERVAL: Duration = Duration::from_secs(600);
/// The minimum interval between fetches.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(10);
/// How long a request waits for new keys.
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Keys {
    /// `iss`
    issuer: String,
    /// The URL of the discovery document.
    url: String,
    trust: Trust,
    known: watch::Sender<Option<Arc<Known>>>,
    wanted: Notify,
}

/// A failure to fetch an issuer's keys.
#[derive(Debug, thiserror::Error)]
enum DiscoveryError {
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("issuer did not match the issuer returned by provider, expected {expected:?} got {found:?}")]
    WrongIssuer { expected: String, found: String },
    #[error("jwks_uri {url:?} is not an https URL")]
    InsecureKeySet { url: String },
}

struct Known {
    keys: Vec<(Option<String>, DecodingKey)>,
    since: Instant,
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

impl Known {
    /// Returns the result of `check` for the first key that it accepts. A token without a key ID can match any key.
    fn find<T>(&self, id: Option<&str>, check: &impl Fn(&DecodingKey) -> Option<T>) -> Option<T> {
        let meant = |known: &Option<String>| id.is_none_or(|id| known.as_deref() == Some(id));
        self.keys.iter().filter(|(known, _)| meant(known)).find_map(|(_, key)| check(key))
    }
}

impl Keys {
    /// `discovery` is the URL of the issuer's discovery document, or empty for the standard location.
    pub(super) fn new(issuer: &str, discovery: &str, trust: Trust) -> Self {
        let url = match discovery {
            "" => format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/')),
            url => url.to_owned(),
        };
        let (known, _) = watch::channel(None);
        Self { issuer: issuer.to_owned(), url, trust, known, wanted: Notify::new() }
    }

    /// Returns the result of `check` for the first key with this ID that it accepts.
    ///
    /// # Errors
    /// No key is accepted, or the keys have not been fetched yet.
    pub(super) async fn find<T>(
        &self,
        id: Option<&str>,
        check: impl Fn(&DecodingKey) -> Option<T>,
    ) -> Result<T, TokenError> {
        let mut renewed = self.known.subscribe();
        let known = renewed.borrow_and_update().clone();
        let known = known.ok_or(TokenError::KeysNotLoaded)?;
        if let Some(found) = known.find(id, &check) {
            return Ok(found);
        }
        if known.since.elapsed() < MIN_FETCH_INTERVAL {
            return Err(TokenError::InvalidSignature);
        }
        self.wanted.notify_one();
        if !matches!(tokio::time::timeout(TIMEOUT, renewed.changed()).await, Ok(Ok(()))) {
            return Err(TokenError::InvalidSignature);
        }
        let known = renewed.borrow().clone();
        known.and_then(|known| known.find(id, &check)).ok_or(TokenError::InvalidSignature)
    }

    /// Fetches the keys, and returns whether that succeeded.
    pub(super) async fn renew(&self) -> bool {
        match self.fetch().await {
            Ok(keys) => {
                self.known.send_replace(Some(Arc::new(Known { keys, since: Instant::now() })));
                true
            }
            Err(error) => {
                let issuer = &self.issuer;
                tracing::warn!(
                    issuer,
                    why = %ErrorChain(&error),
                    "cannot fetch the keys of a token issuer; retrying later"
                );
                false
            }
        }
    }

    /// Refreshes the keys forever.
    pub(super) async fn keep(&self) {
        loop {
            let is_fresh =
                self.known.borrow().as_ref().is_some_and(|known| known.since.elapsed() < MIN_FETCH_INTERVAL);
            let rest = if is_fresh || self.renew().await { REFRESH_INTERVAL } else { MIN_FETCH_INTERVAL };
            tokio::time::sleep(MIN_FETCH_INTERVAL).await;
            // A refresh that was requested in the meantime starts immediately.
            let _ = tokio::time::timeout(rest - MIN_FETCH_INTERVAL, self.wanted.notified()).await;
        }
    }

    async fn fetch(&self) -> Result<Vec<(Option<String>, DecodingKey)>, DiscoveryError> {
        let found: Discovery = fetch::get(&self.url, &self.trust).await?;
        if found.issuer != self.issuer {
            return Err(DiscoveryError::WrongIssuer { expected: self.issuer.clone(), found: found.issuer });
        }
        if !found.jwks_uri.starts_with("https://") {
            return Err(DiscoveryError::InsecureKeySet { url: found.jwks_uri });
        }
        let set: KeySet = fetch::get(&found.jwks_uri, &self.trust).await?;
        // Skip keys that are not for signatures of a supported type.
        let keys = set.keys.into_iter().filter_map(|key| {
            let key: Jwk = serde_json::from_value(key).ok()?;
            Some((key.common.key_id.clone(), DecodingKey::from_jwk(&key).ok()?))
        });
        Ok(keys.collect())
    }
}
