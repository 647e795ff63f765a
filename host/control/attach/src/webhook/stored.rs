//! Reads the entries of a stored webhook configuration of either phase.

use orlop_apimachinery::Object;
use orlop_types::admissionregistration::v1::WebhookClientConfig;
use orlop_types::nullable;
use serde::Deserialize;

#[derive(Deserialize)]
struct Configuration {
    #[serde(default, deserialize_with = "nullable")]
    webhooks: Vec<Entry>,
}

/// The fields that identify an item of `webhooks`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Entry {
    pub(crate) name: String,
    failure_policy: Option<String>,
    client_config: WebhookClientConfig,
}

impl Entry {
    pub(super) fn fails_closed(&self) -> bool {
        self.failure_policy.as_deref() == Some("Fail")
    }

    /// Its URL, or its path on the Service.
    pub(super) fn address(&self) -> &str {
        let WebhookClientConfig { url, service, .. } = &self.client_config;
        url.as_deref().or_else(|| service.as_ref()?.path.as_deref()).unwrap_or_default()
    }
}

/// A configuration that cannot be read has no entries, so nothing counts as registered, and the leader replaces them.
pub(crate) fn entries(configuration: &Object) -> Vec<Entry> {
    match configuration.parse::<Configuration>() {
        Ok(configuration) => configuration.webhooks,
        Err(error) => {
            tracing::warn!(name = configuration.name(), %error, "cannot read the webhook configuration");
            Vec::new()
        }
    }
}
