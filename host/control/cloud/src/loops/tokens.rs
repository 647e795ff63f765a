//! The token with which the machine of an Instance joins. It ends when the machine has joined, or is given up.

use super::Loops;
use crate::api::{CONFIG_MAPS, SECRETS, SYSTEM, text};
use crate::provider::Stop;
use base64::Engine as _;
use orlop_apimachinery::Object;
use orlop_client::{ListOptions, ResourceRef};
use orlop_join::token::{JoinToken, Role};
use orlop_join::trust;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// Label of a token's Secret: the uid of its Instance.
const OF_INSTANCE: &str = "orlop.dev/instance";
const LIFE: Duration = Duration::from_secs(3600);
/// A token with less time left is not given to a machine.
const ENOUGH: jiff::SignedDuration = jiff::SignedDuration::from_mins(30);

impl Loops {
    async fn tokens(&self, instance: &Object) -> Result<Vec<Arc<Object>>, Stop> {
        let label_selector = format!("{OF_INSTANCE}={}", instance.uid());
        let options = ListOptions { namespace: SYSTEM.to_owned(), label_selector, ..ListOptions::default() };
        Ok(self.api.0.list(&SECRETS, &options).await?.items)
    }

    /// The same one each time, while it lasts. An older one stays good: nobody knows which attempt made the machine.
    pub(super) async fn token(&self, instance: &Object) -> Result<String, Stop> {
        let info =
            self.api.get(&CONFIG_MAPS, trust::NAMESPACE, trust::NAME).await?.map(|info| info.to_value());
        let fresh = info.as_ref().and_then(|info| JoinToken::new(&trust::ca_of(info)?));
        let fresh = fresh.ok_or_else(|| Stop::Failed("the cluster does not tell its CA".to_owned()))?;
        let now = jiff::Timestamp::now();
        for secret in self.tokens(instance).await? {
            let data = secret.to_value()["data"].take();
            let [id, secret, end] = ["token-id", "token-secret", "expiration"].map(|key| {
                let bytes = base64::engine::general_purpose::STANDARD.decode(text(&data[key]));
                String::from_utf8(bytes.unwrap_or_default()).unwrap_or_default()
            });
            if end.parse::<jiff::Timestamp>().is_ok_and(|end| end.duration_since(now) > ENOUGH) {
                return Ok(fresh.to_string().replacen(&fresh.bearer(), &format!("{id}.{secret}"), 1));
            }
        }
        let mut secret = fresh.secret(Role::Worker, LIFE, &format!("Instance {}", instance.name()), now);
        secret["metadata"]["labels"] = json!({ OF_INSTANCE: instance.uid() });
        self.api.create(ResourceRef::new(&SECRETS, SYSTEM, ""), &secret).await?;
        Ok(fresh.to_string())
    }

    pub(super) async fn revoke_tokens(&self, instance: &Object) -> Result<(), Stop> {
        for secret in self.tokens(instance).await? {
            self.api.delete(&SECRETS, &secret).await?;
        }
        Ok(())
    }
}
