//! Tokens in Secrets of type `kubernetes.io/service-account-token`: their authentication, and tracking when they were
//! last used.
//!
//! Source: `pkg/serviceaccount/legacy.go`.

use super::Authenticator;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::UserInfo;
use orlop_cacher::cache::Entry;
use orlop_registry::{at, find};
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::Notify;

/// The Secrets, by namespace and name, whose tokens were used since their label was last updated.
#[derive(Default)]
pub(super) struct Used {
    secrets: Mutex<BTreeSet<(String, String)>>,
    more: Notify,
}

impl Authenticator {
    /// Waits until tokens in Secrets have been used whose [`LAST_USED`] label is out of date. Returns the namespaces and
    /// names of those Secrets. Cancel-safe.
    pub async fn used_secrets(&self) -> BTreeSet<(String, String)> {
        self.used.more.notified().await;
        std::mem::take(&mut *self.used.secrets.lock())
    }

    fn entry(&self, resource: &str, namespace: &str, name: &str) -> Option<Arc<Entry>> {
        let cacher = find("", "v1", resource).and_then(|row| self.cache.cacher(row))?;
        cacher.get(&format!("{namespace}/{name}")).filter(|entry| !entry.object().is_being_deleted())
    }

    /// Returns the user of a token, if its Secret still contains it.
    pub(super) fn kept_in_secret(&self, token: &str, audiences: &[String]) -> Option<Arc<UserInfo>> {
        let said = self.tokens.verify_for_secret(token, audiences)?;
        let secret = self.entry("secrets", &said.namespace, &said.secret)?;
        let kept = secret.object().to_value();
        if at(&kept, &["data", "token"]).and_then(Value::as_str) != Some(STANDARD.encode(token).as_str()) {
            return None;
        }
        let account = self.entry("serviceaccounts", &said.namespace, &said.account)?;
        if account.object().uid() != said.account_uid {
            return None;
        }
        let now = Timestamp::now();
        let last = secret.object().label(LAST_USED).unwrap_or_default();
        // Another server's clock may already be on the next day.
        if last != date(now) && last != date(now + SignedDuration::from_hours(24)) {
            self.used.secrets.lock().insert((said.namespace.clone(), said.secret.clone()));
            self.used.more.notify_one();
        }
        if secret.object().label(INVALID_SINCE).is_some_and(|since| !since.is_empty()) {
            tracing::warn!(
                namespace = said.namespace,
                name = said.secret,
                "rejected a token because the label {INVALID_SINCE} of its Secret marks it as invalid"
            );
            return None;
        }
        Some(Arc::new(said.user()))
    }
}

/// The day on which a token was last used.
pub const LAST_USED: &str = "kubernetes.io/legacy-token-last-used";

/// The day since which a token is rejected.
pub(crate) const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";

/// `2026-01-31`
pub fn date(at: Timestamp) -> String {
    at.strftime("%Y-%m-%d").to_string()
}
