//! The join token of an Instance's machine. It is revoked when the machine has joined or is abandoned.

use super::Loops;
use crate::SYSTEM;
use crate::provider::Incomplete;
use orlop_client::{Api, DeleteOptions, ListOptions};
use orlop_join::token::{JoinToken, Role, from_secret};
use orlop_join::trust;
use orlop_types::core::v1::Secret;
use orlop_types::orlop::Instance;
use orlop_types::prelude::*;
use std::time::Duration;

/// The label on a token's Secret that holds the UID of its Instance.
const INSTANCE_LABEL: &str = "orlop.dev/instance";
const TOKEN_LIFETIME: Duration = Duration::from_secs(3600);
/// A token with less time left is not given to a machine.
const MIN_REMAINING_LIFETIME: jiff::SignedDuration = jiff::SignedDuration::from_mins(30);

impl Loops {
    fn secrets(&self) -> Api<'_, Secret> {
        self.api().within(SYSTEM)
    }

    async fn tokens(&self, instance: &Instance) -> Result<Vec<Secret>, Incomplete> {
        let own = ListOptions::labels(format!("{INSTANCE_LABEL}={}", instance.uid()));
        Ok(self.secrets().list_matching(&own).await?)
    }

    /// Returns the same token while enough of its lifetime remains. Older tokens stay valid, because any attempt may
    /// have created the machine.
    pub(super) async fn token(&self, instance: &Instance) -> Result<String, Incomplete> {
        let ca = trust::published_ca(&*self.options.client).await?;
        let fresh = ca
            .and_then(|ca| JoinToken::new(&ca))
            .ok_or_else(|| Incomplete::Failed("the cluster's CA certificate is not published".to_owned()))?;

        let now = jiff::Timestamp::now();
        let lasts = |secret: &&Secret| {
            let end = from_secret(secret).and_then(|token| token.until.parse::<jiff::Timestamp>().ok());
            end.is_some_and(|end| end.duration_since(now) > MIN_REMAINING_LIFETIME)
        };
        let existing = self.tokens(instance).await?;
        if let Some(token) = existing.iter().filter(lasts).find_map(|secret| fresh.stored_in(secret)) {
            return Ok(token.to_string());
        }

        let description = format!("Instance {}", instance.name());
        let mut secret = fresh.secret(Role::Worker, TOKEN_LIFETIME, &description, now);
        secret.metadata.labels = Some([(INSTANCE_LABEL.to_owned(), instance.uid().to_owned())].into());
        self.secrets().create(&secret).await?;
        Ok(fresh.to_string())
    }

    pub(super) async fn revoke_tokens(&self, instance: &Instance) -> Result<(), Incomplete> {
        for secret in self.tokens(instance).await? {
            self.secrets().delete_with(secret.name(), &DeleteOptions::if_uid(secret.uid())).await?;
        }
        Ok(())
    }
}
