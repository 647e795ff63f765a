//! The `token-cleaner-controller`, which deletes expired bootstrap tokens.
//!
//! A token is a Secret of type `bootstrap.kubernetes.io/token` in `kube-system`. Without `expiration`, it never
//! expires.
//!
//! Source of the behavior: `k8s.io/kubernetes/pkg/controller/bootstrap/tokencleaner.go`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_sdk::controller::{Controller, Item, Meta, Plan, Write, parse_time};
use serde::Deserialize;

/// The plugin; it has no configuration.
#[derive(Debug)]
pub struct TokenCleaner;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Secret {
    metadata: Meta,
    #[serde(rename = "type")]
    kind: String,
    data: Option<Data>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Data {
    /// RFC 3339 in base64.
    expiration: String,
}

impl Controller for TokenCleaner {
    fn new(_config: &[u8]) -> Result<Self, String> {
        Ok(Self)
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        let secret = match item.object::<Secret>() {
            Ok(Some(secret)) if secret.kind == "bootstrap.kubernetes.io/token" => secret,
            Ok(_) => return Plan::default(),
            Err(message) => return Plan::error(message),
        };
        let expiration = secret.data.unwrap_or_default().expiration;
        if expiration.is_empty() || secret.metadata.is_being_deleted() {
            return Plan::default();
        }
        let text = STANDARD.decode(expiration).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        // An invalid expiration counts as expired, so that it cannot produce a permanent token.
        let end = text.and_then(|text| parse_time(&text)).unwrap_or(now);
        if end <= now {
            return Plan::write(Write::delete("v1", "secrets", &secret.metadata).ignoring("Conflict"));
        }
        let mut plan = Plan::default();
        plan.look_again(end - now);
        plan
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("token_cleaner/manifest.json");

#[cfg(test)]
mod tests;
