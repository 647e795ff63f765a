//! The token authentication webhook, which receives `TokenReview` requests.
//!
//! Source: `apiserver/plugin/pkg/authenticator/token/webhook`.

use super::Authenticated;
use super::configuration::{AuthenticationError, TokenWebhookConfig};
use crate::reviewer::{ReviewError, ReviewRequest, Reviewer};
use orlop_apimachinery::UserInfo;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// A client for the webhook.
pub(super) struct TokenWebhook {
    /// Its result is `None` for an invalid token.
    reviewer: Reviewer<Option<Authenticated>>,
    ttl: Duration,
}

#[derive(Deserialize)]
struct Review {
    status: Status,
}

// Go encodes empty values as null.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    authenticated: bool,
    user: User,
    audiences: Option<Vec<String>>,
    error: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct User {
    username: String,
    uid: String,
    groups: Option<Vec<String>>,
    extra: Option<BTreeMap<String, Vec<String>>>,
}

impl TokenWebhook {
    /// # Errors
    /// [`AuthenticationError::Webhook`]
    pub(super) fn new(
        config: &TokenWebhookConfig,
        tracker: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Result<Self, AuthenticationError> {
        let reviewer = Reviewer::new(&config.kubeconfig, tracker, cancel);
        Ok(Self { reviewer: reviewer.map_err(AuthenticationError::Webhook)?, ttl: config.cache_ttl })
    }

    /// Authenticates a token for any of `audiences`. `own` are the audiences of this server.
    pub(super) async fn review(
        &self,
        token: &str,
        audiences: &[String],
        own: &[String],
    ) -> Option<Authenticated> {
        let review_request = ReviewRequest::from(&json!({
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenReview",
            "metadata": {"creationTimestamp": null},
            "spec": {"token": token, "audiences": audiences},
            "status": {"user": {}},
        }));
        if let Some(user) = self.reviewer.cached(&review_request) {
            return user;
        }
        let response = self.reviewer.send::<Review>(&review_request).await;
        match response.and_then(|review| review.status.user(audiences, own)) {
            Ok(user) => {
                self.reviewer.cache(&review_request, user.clone(), self.ttl);
                user
            }
            Err(error) => {
                tracing::warn!(why = %orlop_apimachinery::ErrorChain(&error), "the call to the token webhook failed");
                None
            }
        }
    }
}

impl Status {
    fn user(self, audiences: &[String], own: &[String]) -> Result<Option<Authenticated>, ReviewError> {
        if !self.authenticated {
            if let Some(why) = self.error.filter(|why| !why.is_empty()) {
                tracing::debug!(why, "the token webhook rejected a token");
            }
            return Ok(None);
        }
        // A response without audiences means that the token is for this server.
        let good_for = self.audiences.filter(|good| !good.is_empty());
        let good_for = good_for.as_deref().unwrap_or(own);
        let User { username, uid, groups, extra } = self.user;
        if username.is_empty() {
            return Err(ReviewError::NoUser);
        }
        let user = UserInfo::new(username, groups.unwrap_or_default());
        let user = UserInfo { uid, extra: extra.unwrap_or_default(), ..user };
        Ok(Authenticated::new(Arc::new(user), audiences, good_for))
    }
}
