//! The join token of an Instance's machine. It is revoked when the machine has joined or is abandoned.

use super::Loops;
use crate::api::{CONFIG_MAPS, SECRETS, SYSTEM};
use crate::provider::Incomplete;
use base64::Engine as _;
use orlop_apimachinery::Object;
use orlop_apimachinery::json::text;
use orlop_client::{ListOptions, ResourceRef};
use orlop_join::token::{JoinToken, Role};
use orlop_join::trust;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// The label on a token's Secret that holds the UID of its Instance.
const INSTANCE_LABEL: &str = "orlop.dev/instance";
const TOKEN_LIFETIME: Duration = Duration::from_secs(3600);
/// A token with less time left is not given to a machine.
const MIN_REMAINING_LIFETIME: jiff::SignedDuration = jiff::SignedDuration::from_mins(30);

impl Loops {
    async fn tokens(&self, instance: &Object) -> Result<Vec<Arc<Object>>, Incomplete> {
        let label_selector = format!("{INSTANCE_LABEL}={}", instance.uid());
        let options = ListOptions { namespace: SYSTEM.to_owned(), label_selector, ..ListOptions::default() };
        Ok(self.api.0.list(&SECRETS, &options).await?.items)
    }

    /// Returns the same token while enough of its lifetime remains. Older tokens stay valid, because any attempt may
    /// have created the machine.
    pub(super) async fn token(&self, instance: &Object) -> Result<String, Incomplete> {
        let info =
            self.api.get(&CONFIG_MAPS, trust::NAMESPACE, trust::NAME).await?.map(|info| info.to_value());
        let fresh = info.as_ref().and_then(|info| JoinToken::new(&trust::ca_of(info)?));
        let fresh = fresh
            .ok_or_else(|| Incomplete::Failed("the cluster's CA certificate is not published".to_owned()))?;
        let now = jiff::Timestamp::now();
        for secret in self.tokens(instance).await? {
            let data = secret.to_value()["data"].take();
            let [id, secret, end] = ["token-id", "token-secret", "expiration"].map(|key| {
                let bytes = base64::engine::general_purpose::STANDARD.decode(text(&data[key]));
                String::from_utf8(bytes.unwrap_or_default()).unwrap_or_default()
            });
            if end
                .parse::<jiff::Timestamp>()
                .is_ok_and(|end| end.duration_since(now) > MIN_REMAINING_LIFETIME)
            {
                return Ok(fresh.to_string().replacen(&fresh.bearer(), &format!("{id}.{secret}"), 1));
            }
        }
        let mut secret =
            fresh.secret(Role::Worker, TOKEN_LIFETIME, &format!("Instance {}", instance.name()), now);
        secret["metadata"]["labels"] = json!({ INSTANCE_LABEL: instance.uid() });
        self.api.create(ResourceRef::new(&SECRETS, SYSTEM, ""), &secret).await?;
        Ok(fresh.to_string())
    }

    pub(super) async fn revoke_tokens(&self, instance: &Object) -> Result<(), Incomplete> {
        for secret in self.tokens(instance).await? {
            self.api.delete(&SECRETS, &secret).await?;
        }
        Ok(())
    }
}
