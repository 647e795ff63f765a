//! The `legacy-serviceaccount-token-cleaner-controller`, which deletes unused ServiceAccount tokens that old clusters
//! generated automatically.
//!
//! A token that is unused for one period (`cleanUpPeriodSeconds`, a year by default) is marked invalid, and is deleted
//! after another period. The API server labels each Secret with the day on which its token was last used.
//!
//! Source of the behavior: `k8s.io/kubernetes/pkg/controller/serviceaccount/legacy_serviceaccount_token_cleaner.go`.

mod mounted;

use orlop_sdk::controller::{Controller, Item, Meta, Object, Plan, Write, now_text, parse_time};
use orlop_sdk::serde_json::{Value, json};
use serde::Deserialize;
use std::collections::BTreeMap;

const TYPE: &str = "kubernetes.io/service-account-token";
const ACCOUNT: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";
const LAST_USED: &str = "kubernetes.io/legacy-token-last-used";
const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";
/// In milliseconds.
const DAY: i64 = 86_400_000;

/// The plugin.
#[derive(Debug)]
pub struct LegacyTokenCleaner {
    /// In milliseconds.
    period: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Config {
    clean_up_period_seconds: u32,
}

impl Default for Config {
    fn default() -> Self {
        Self { clean_up_period_seconds: 365 * 86_400 }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Secret {
    metadata: Meta,
    #[serde(rename = "type")]
    kind: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Account {
    metadata: Meta,
    secrets: Vec<Meta>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tracking {
    metadata: Meta,
    data: BTreeMap<String, String>,
}

/// The first millisecond of a day such as `2026-01-31`.
fn day(text: &str) -> Option<i64> {
    parse_time(&format!("{text}T00:00:00Z")).filter(|start| day_text(*start) == text)
}

/// Formats the date of a timestamp.
fn day_text(at: i64) -> String {
    now_text(at).split('T').next().unwrap_or_default().to_owned()
}

/// The next action for a token.
enum Step {
    /// Wait for this many milliseconds.
    Wait(i64),
    /// Request the namespace's pods.
    AskForPods,
    MarkAsInvalid,
    Delete,
}

impl Controller for LegacyTokenCleaner {
    fn new(config: &[u8]) -> Result<Self, String> {
        let config: Config = orlop_sdk::parse_config(config)?;
        match config.clean_up_period_seconds {
            0 => Err("config: cleanUpPeriodSeconds: must be greater than 0".into()),
            seconds => Ok(Self { period: i64::from(seconds) * 1000 }),
        }
    }

    fn reconcile(&self, item: &Item<'_>, now: i64) -> Plan {
        let secret = match item.object::<Secret>() {
            Ok(Some(secret)) if secret.kind == TYPE && !secret.metadata.is_being_deleted() => secret,
            Ok(_) => return Plan::default(),
            Err(message) => return Plan::error(message),
        };
        let meta = &secret.metadata;
        let mut plan = Plan::default();
        match self.step(item, meta, now) {
            Ok(Step::Wait(time)) => plan.look_again(time.clamp(1, DAY)),
            Ok(Step::AskForPods) => {
                plan.memo = json!({"want": ["pods"]});
                plan.look_again(1);
            }
            Ok(Step::MarkAsInvalid) => {
                let body = json!({"metadata": {"labels": {INVALID_SINCE: day_text(now)}}});
                plan.writes.push(Write::patch("v1", "secrets", meta, body).ignoring("NotFound"));
                plan.look_again(DAY);
            }
            // A concurrent use of the token changes its label, which fails this precondition.
            Ok(Step::Delete) => plan.writes.push(Write::delete("v1", "secrets", meta).at_revision(meta)),
            Err(message) => return Plan::error(message),
        }
        plan
    }
}

impl LegacyTokenCleaner {
    fn step(&self, item: &Item<'_>, secret: &Meta, now: i64) -> Result<Step, String> {
        let tracking: Vec<Tracking> = item.input("tracking")?;
        let tracking = tracking.iter().find(|map| map.metadata.namespace == "kube-system");
        // Uses were not recorded before this date, and only for part of the first day.
        let Some(since) = tracking.and_then(|map| day(map.data.get("since")?)) else {
            return Ok(Step::Wait(DAY));
        };
        let left = (since + DAY).max(secret.created()) + self.period - now;
        if left > 0 {
            return Ok(Step::Wait(left));
        }
        let oldest = day(&day_text(now - self.period)).unwrap_or(now);
        if let Some(used) = secret.labels.get(LAST_USED)
            && day(used).is_none_or(|used| used >= oldest)
        {
            return Ok(Step::Wait(DAY));
        }
        // Only auto-generated tokens are listed in their ServiceAccount.
        let annotation = |key: &str| secret.annotations.get(key).map_or("", String::as_str);
        let (name, uid) = (annotation(ACCOUNT), annotation(ACCOUNT_UID));
        let is_generated = item.input::<Account>("accounts")?.iter().any(|account| {
            account.metadata.name == name
                && (uid.is_empty() || account.metadata.uid == uid)
                && account.secrets.iter().any(|reference| reference.name == secret.name)
        });
        if !is_generated {
            return Ok(Step::Wait(DAY));
        }
        if item.memo.is_null() {
            return Ok(Step::AskForPods);
        }
        let pods: Vec<Object<Value>> = item.input("pods")?;
        if pods.iter().any(|pod| mounted::names(&pod.spec, &secret.name)) {
            return Ok(Step::Wait(DAY));
        }
        Ok(match secret.labels.get(INVALID_SINCE).and_then(|since| day(since)) {
            None => Step::MarkAsInvalid,
            Some(since) if since >= oldest => Step::Wait(DAY),
            Some(_) => Step::Delete,
        })
    }
}

/// The manifest.
pub const MANIFEST: &str = include_str!("legacy_serviceaccount_token_cleaner/manifest.json");

#[cfg(test)]
mod tests;
