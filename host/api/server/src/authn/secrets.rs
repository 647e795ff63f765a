//! Tokens that are kept in Secrets of type `kubernetes.io/service-account-token`: whose they are, and when they were
//! last used.
//!
//! Source: `pkg/serviceaccount/legacy.go`.

use super::Authenticator;
use crate::cache::Entry;
use crate::core::{Core, RequestCx, Target};
use crate::managed::WriteKind;
use crate::query::WriteQuery;
use crate::secret_tokens::{INVALID_SINCE, LAST_USED, date};
use crate::write::{Part, Wish};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::{Status, UserInfo};
use orlop_registry::{at, find};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::Notify;

/// Secrets, by namespace and name, whose tokens were used and that do not say so yet.
#[derive(Default)]
pub(super) struct Used {
    secrets: Mutex<BTreeSet<(String, String)>>,
    more: Notify,
}

impl Authenticator {
    fn entry(&self, resource: &str, namespace: &str, name: &str) -> Option<Arc<Entry>> {
        let cacher = find("", "v1", resource).and_then(|row| self.cache.cacher(row))?;
        cacher.get(&format!("{namespace}/{name}")).filter(|entry| !entry.object().is_being_deleted())
    }

    /// The user of a token that its Secret still has.
    pub(super) fn kept_in_secret(&self, token: &str, audiences: &[String]) -> Option<Arc<UserInfo>> {
        let said = self.tokens.verify_for_secret(token, audiences)?;
        let secret = self.entry("secrets", &said.namespace, &said.secret)?;
        let kept = secret.object().to_value();
        if at(&kept, &["data", "token"]).and_then(Value::as_str) != Some(STANDARD.encode(token).as_str()) {
            return None;
        }
        let account = self.entry("serviceaccounts", &said.namespace, &said.account)?;
        if account.object().uid() != said.account_uid {
            return None;
        }
        let now = Timestamp::now();
        let last = secret.object().label(LAST_USED).unwrap_or_default();
        // Another server's day may have begun already.
        if last != date(now) && last != date(now + SignedDuration::from_hours(24)) {
            self.used.secrets.lock().insert((said.namespace.clone(), said.secret.clone()));
            self.used.more.notify_one();
        }
        if secret.object().label(INVALID_SINCE).is_some_and(|since| !since.is_empty()) {
            tracing::warn!(
                namespace = said.namespace,
                name = said.secret,
                "a token was refused because the label {INVALID_SINCE} of its Secret marks it as invalid"
            );
            return None;
        }
        Some(Arc::new(said.user()))
    }
}

/// Labels the Secrets whose tokens are used with the day, until the server is cancelled.
pub(crate) async fn label_used(core: Arc<Core>) {
    let used = &core.authenticator.used;
    while core.cancel.run_until_cancelled(used.more.notified()).await.is_some() {
        let secrets = std::mem::take(&mut *used.secrets.lock());
        for (namespace, name) in secrets {
            match label(&core, &namespace, &name).await {
                Err(error) if error.code != 404 => {
                    tracing::warn!(%error, namespace, name, "a Secret cannot be labelled with the last use of its token");
                }
                _ => {}
            }
        }
    }
}

async fn label(core: &Core, namespace: &str, name: &str) -> Result<(), Status> {
    let row = find("", "v1", "secrets").ok_or_else(crate::status::no_such_path)?;
    let cx = RequestCx::new(Arc::new(UserInfo::master("system:apiserver")), "kube-apiserver");
    let target = Target { row, namespace, name, subresource: None };
    let today = date(cx.now);
    let transform = |old: Option<&Value>| {
        let mut object = old.cloned().ok_or_else(|| target.not_found())?;
        let meta = crate::metadata::of(&mut object)?;
        meta.remove("resourceVersion");
        match meta.get_mut("labels").and_then(Value::as_object_mut) {
            Some(labels) => {
                labels.insert(LAST_USED.to_owned(), today.clone().into());
            }
            None => {
                meta.insert("labels".to_owned(), json!({LAST_USED: today}));
            }
        }
        Ok(Wish { object, kind: WriteKind::Update })
    };
    core.update(&cx, &target, Part::Main, false, &WriteQuery::default(), &transform).await.map(drop)
}
