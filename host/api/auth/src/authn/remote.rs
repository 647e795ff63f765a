//! External authenticators: token issuers and the token webhook.

use super::Authenticated;
use super::configuration::{AuthenticationConfig, AuthenticationError, Issuers, TokenIssuers};
use super::jwt::{Issuer, claimed_issuer};
use super::webhook::TokenWebhook;
use crate::authn::Authenticator;
use arc_swap::ArcSwap;
use futures::future::{join_all, pending};
use orlop_apimachinery::ErrorChain;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The configured external authenticators.
pub struct Remote {
    configured: TokenIssuers,
    issuers: ArcSwap<Issuers>,
    webhook: Option<TokenWebhook>,
    /// Issuer and audiences of the cluster's own tokens.
    own: String,
    audiences: Vec<String>,
}

impl Remote {
    /// # Errors
    /// [`AuthenticationError`]
    pub fn new(
        config: &AuthenticationConfig,
        own: &str,
        audiences: &[String],
        tracker: &TaskTracker,
        cancel: &CancellationToken,
    ) -> Result<Self, AuthenticationError> {
        let webhook = config.webhook.as_ref();
        let webhook = webhook.map(|webhook| TokenWebhook::new(webhook, tracker, cancel));
        Ok(Self {
            configured: config.issuers.clone(),
            issuers: ArcSwap::from_pointee(config.issuers.read(own)?),
            webhook: webhook.transpose()?,
            own: own.to_owned(),
            audiences: audiences.to_vec(),
        })
    }

    /// Whether requests for this path need no credentials.
    pub(super) fn admits_anonymous(&self, path: &str) -> bool {
        self.issuers.load().admit_anonymous(path)
    }

    /// Authenticates a token for any of `audiences`.
    pub(super) async fn review(&self, token: &str, audiences: &[String]) -> Option<Authenticated> {
        let issuers = self.issuers.load_full();
        // An issuer's tokens count as tokens for this server, regardless of their own audience.
        if !issuers.all.is_empty()
            && audiences.iter().any(|audience| self.audiences.contains(audience))
            && let Some(claimed) = claimed_issuer(token)
            && let Some(issuer) = issuers.all.iter().find(|issuer| issuer.url() == claimed)
        {
            match issuer.user(token).await {
                Ok(user) => return Authenticated::new(Arc::new(user), audiences, &self.audiences),
                Err(error) => tracing::info!(issuer = claimed, why = %ErrorChain(&error), "rejected a token"),
            }
        }
        match &self.webhook {
            Some(webhook) => webhook.review(token, audiences, &self.audiences).await,
            None => None,
        }
    }

    /// Waits until the file has changed to a valid configuration whose issuers are reachable.
    async fn changed(&self, path: &Path, period: Duration, applied: &mut Vec<u8>) -> Issuers {
        loop {
            tokio::time::sleep(period).await;
            let Ok(text) = std::fs::read(path) else { continue };
            if text == *applied {
                continue;
            }
            let issuers = match self.configured.read(&self.own) {
                Ok(issuers) => issuers,
                Err(error) => {
                    let why = ErrorChain(&error);
                    tracing::warn!(%why, "ignoring the changed authentication configuration");
                    continue;
                }
            };
            if join_all(issuers.all.iter().map(Issuer::renew)).await.into_iter().all(|done| done) {
                *applied = text;
                return issuers;
            }
        }
    }
}

/// Refreshes the keys, and reloads the configuration.
pub async fn follow_issuers(authenticator: Arc<Authenticator>, cancel: CancellationToken) {
    let remote = &authenticator.remote;
    let work = async {
        let mut applied = match &remote.configured {
            TokenIssuers::File { path, .. } => std::fs::read(path).unwrap_or_default(),
            TokenIssuers::None | TokenIssuers::Oidc(_) => Vec::new(),
        };
        loop {
            let current = remote.issuers.load_full();
            let changed = async {
                match &remote.configured {
                    TokenIssuers::File { path, period } => remote.changed(path, *period, &mut applied).await,
                    TokenIssuers::None | TokenIssuers::Oidc(_) => pending().await,
                }
            };
            let keep = async {
                join_all(current.all.iter().map(Issuer::keep)).await;
                pending::<()>().await;
            };
            tokio::select! {
                () = keep => {}
                issuers = changed => {
                    remote.issuers.store(Arc::new(issuers));
                    tracing::info!("the authentication configuration has changed");
                }
            }
        }
    };
    cancel.run_until_cancelled(work).await;
}
