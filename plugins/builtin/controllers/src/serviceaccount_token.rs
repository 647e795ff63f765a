//! The `serviceaccount-token-controller`, which populates Secrets of type `kubernetes.io/service-account-token` and
//! deletes them with their ServiceAccount.
//!
//! The plugin writes the account's UID, the CA and the namespace. The UID signals the API server to add the token,
//! which only it can sign.
//!
//! A key is a namespaced name of a Secret, an account or both.
//!
//! Source of the behavior: `k8s.io/kubernetes/pkg/controller/serviceaccount/tokens_controller.go`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use orlop_sdk::controller::{Controller, Item, Meta, Plan, Write};
use orlop_sdk::serde_json::json;
use serde::Deserialize;
use std::collections::BTreeMap;

const TYPE: &str = "kubernetes.io/service-account-token";
const ACCOUNT: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";
/// How long an account must be missing before its Secret is deleted, in milliseconds. It may have been created with the
/// Secret but observed later.
const TIMEOUT: i64 = 5_000;

/// The plugin.
#[derive(Debug)]
pub struct ServiceAccountToken {
    /// The CA's certificate in base64.
    ca: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Config {
    #[serde(rename = "rootCA")]
    root_ca: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Secret {
    metadata: Meta,
    #[serde(rename = "type")]
    kind: String,
    immutable: Option<bool>,
    data: Option<BTreeMap<String, String>>,
}

impl Secret {
    fn annotation(&self, key: &str) -> &str {
        self.metadata.annotations.get(key).map_or("", String::as_str)
    }

    fn is_token(&self) -> bool {
        self.kind == TYPE && !self.metadata.is_being_deleted()
    }

    /// Returns the ServiceAccount that the Secret belongs to.
    fn account<'a>(&self, accounts: &'a [Meta]) -> Option<&'a Meta> {
        let (name, uid) = (self.annotation(ACCOUNT), self.annotation(ACCOUNT_UID));
        accounts.iter().find(|account| account.name == name && (uid.is_empty() || account.uid == uid))
    }
}

impl Controller for ServiceAccountToken {
    fn new(config: &[u8]) -> Result<Self, String> {
        let config: Config = orlop_sdk::parse_config(config)?;
        if config.root_ca.contains("-----BEGIN CERTIFICATE-----") {
            Ok(Self { ca: STANDARD.encode(config.root_ca) })
        } else {
            Err("config: rootCA: must be a certificate in PEM".into())
        }
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        self.plan(item, now).unwrap_or_else(Plan::error)
    }
}

impl ServiceAccountToken {
    fn plan(&self, item: &Item<'_>, now: i64) -> Result<Plan, String> {
        let accounts = item.metas("accounts");
        let mut plan = Plan::default();
        if let Some(secret) = item.first::<Secret>("secret")?.filter(Secret::is_token)
            && let Some(account) = secret.account(&accounts)
        {
            plan.writes.extend(self.complete(&secret, account));
        }
        let secrets: Vec<Secret> = item.input("secrets")?;
        let name = item.key.name.as_str();
        let orphans = secrets.iter().filter(|secret| {
            secret.is_token()
                && (secret.metadata.name == name || secret.annotation(ACCOUNT) == name)
                && secret.account(&accounts).is_none()
        });
        let deletions: Vec<Write> =
            orphans.map(|o| Write::delete("v1", "secrets", &o.metadata).ignoring("Conflict")).collect();
        if deletions.is_empty() {
            return Ok(plan);
        }
        let since = item.memo["missingSince"].as_i64().unwrap_or(now);
        let left = since + TIMEOUT - now;
        if left > 0 {
            plan.memo = json!({"missingSince": since});
            plan.look_again(left);
        } else {
            plan.writes.extend(deletions);
        }
        Ok(plan)
    }

    /// Returns the write that adds a Secret's missing fields, or `None` if it is complete.
    fn complete(&self, secret: &Secret, account: &Meta) -> Option<Write> {
        let data = |key: &str| secret.data.as_ref().and_then(|data| data.get(key)).map_or("", String::as_str);
        let is_complete =
            data("ca.crt") == self.ca && !data("namespace").is_empty() && !data("token").is_empty();
        if is_complete || secret.immutable == Some(true) {
            return None;
        }
        let meta = &secret.metadata;
        let namespace = match data("namespace") {
            "" => STANDARD.encode(&meta.namespace),
            known => known.to_owned(),
        };
        let body = json!({
            "metadata": {"annotations": {ACCOUNT: account.name, ACCOUNT_UID: account.uid}},
            "data": {"ca.crt": self.ca, "namespace": namespace},
        });
        Some(Write::patch("v1", "secrets", meta, body).at_revision(meta).ignoring("NotFound"))
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("serviceaccount_token/manifest.json");

#[cfg(test)]
mod tests;
