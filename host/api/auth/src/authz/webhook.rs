//! The authorization webhook, which receives a `SubjectAccessReview` for each request that nothing else allows.
//!
//! Source: `apiserver/plugin/pkg/authorizer/webhook`.

use super::{Attributes, Authorizer, Decision};
use crate::reviewer::{ReviewRequest, Reviewer};
use async_trait::async_trait;
use orlop_apimachinery::UserInfo;
use orlop_apimachinery::user::GROUP_PLUGINS;
use orlop_client::https::KubeconfigError;
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Decisions are not cached if the client-controlled attributes exceed this many bytes.
const MAX_NAMED: usize = 10_000;

/// The webhook's location, and how long its responses are cached.
#[derive(Clone, Debug)]
pub struct AuthorizationWebhookConfig {
    /// The kubeconfig with the webhook's address and credentials.
    pub kubeconfig: PathBuf,
    /// How long an allowed response is cached.
    pub authorized_ttl: Duration,
    /// How long a denied response is cached.
    pub unauthorized_ttl: Duration,
}

/// A client for the webhook.
pub struct AuthorizationWebhook {
    reviewer: Reviewer<Decision>,
    authorized_ttl: Duration,
    unauthorized_ttl: Duration,
}

#[derive(Deserialize)]
struct Review {
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    allowed: bool,
    denied: bool,
    reason: String,
}

impl AuthorizationWebhook {
    /// # Errors
    /// [`KubeconfigError`]
    pub fn new(
        config: &AuthorizationWebhookConfig,
        tracker: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Result<Self, KubeconfigError> {
        Ok(Self {
            reviewer: Reviewer::new(&config.kubeconfig, tracker, cancel)?,
            authorized_ttl: config.authorized_ttl,
            unauthorized_ttl: config.unauthorized_ttl,
        })
    }
}

fn review_request(user: &UserInfo, a: &Attributes<'_>) -> Value {
    let mut spec = json!({"user": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra});
    if a.resource.is_empty() {
        spec["nonResourceAttributes"] = json!({"path": a.path, "verb": a.verb});
    } else {
        spec["resourceAttributes"] = json!({
            "namespace": a.namespace, "verb": a.verb, "group": a.group, "version": a.version,
            "resource": a.resource, "subresource": a.subresource, "name": a.name,
        });
    }
    json!({
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SubjectAccessReview",
        "metadata": {"creationTimestamp": null},
        "spec": spec,
        "status": {"allowed": false},
    })
}

#[async_trait]
impl Authorizer for AuthorizationWebhook {
    async fn authorize(&self, user: &UserInfo, a: &Attributes<'_>) -> Decision {
        // Plugins get their permissions from their own objects.
        if user.in_group(GROUP_PLUGINS) {
            return Decision::NoOpinion(String::new());
        }
        let review_request = ReviewRequest::from(&review_request(user, a));
        if let Some(decision) = self.reviewer.cached(&review_request) {
            return decision;
        }
        let Status { allowed, denied, reason } = match self.reviewer.send::<Review>(&review_request).await {
            Ok(review) => review.status,
            Err(error) => {
                tracing::warn!(why = %orlop_apimachinery::ErrorChain(&error), "the call to the authorization webhook failed");
                return Decision::NoOpinion(String::new());
            }
        };
        let (decision, ttl) = match (denied, allowed) {
            (true, _) => (Decision::Deny(reason), self.unauthorized_ttl),
            (false, true) => (Decision::Allow(reason), self.authorized_ttl),
            (false, false) => (Decision::NoOpinion(reason), self.unauthorized_ttl),
        };
        let named = [a.namespace, a.verb, a.group, a.version, a.resource, a.subresource, a.name, a.path];
        if named.iter().map(|text| text.len()).sum::<usize>() < MAX_NAMED {
            self.reviewer.cache(&review_request, decision.clone(), ttl);
        }
        decision
    }

    async fn rules(&self, _: &UserInfo, _: &str) -> (Vec<Value>, Vec<Value>, bool) {
        // A webhook cannot list a user's rules.
        (Vec::new(), Vec::new(), true)
    }
}
