//! Adds tokens to Secrets of type `kubernetes.io/service-account-token`.
//!
//! The `serviceaccount-token` controller selects a Secret by writing the ServiceAccount's UID into its annotations, but
//! only this server can sign tokens. A user who writes such a Secret sees the token in the response, so the user must
//! be allowed to request tokens for that ServiceAccount.

use crate::controller::ControllerContext;
use crate::hooks::{HookFuture, TypeHooks, Update};
use crate::read::Reader;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use orlop_admission::change::{DesiredObject, Part};
use orlop_admission::context::RequestCx;
use orlop_admission::managed::WriteKind;
use orlop_admission::query::WriteQuery;
use orlop_admission::quota::NamespaceLock;
use orlop_admission::target::Target;
use orlop_apimachinery::{Status, UserInfo};
use orlop_auth::authn::{Authenticator, LAST_USED, date};
use orlop_auth::authz::{Attributes, Authorizer, Decision};
use orlop_pki::token::{SecretToken, TokenIssuer};
use orlop_registry::{at, find};
use serde_json::{Value, json};
use std::sync::Arc;

/// The ConfigMap in `kube-system` that records when the tracking of token use started.
pub const TRACKING: &str = "kube-apiserver-legacy-service-account-token-tracking";

/// Returns the initial content of [`TRACKING`].
pub fn tracking(now: Timestamp) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": TRACKING, "namespace": "kube-system"},
        "data": {"since": date(now)},
    })
}

/// Returns the name and UID of the ServiceAccount whose token the Secret is missing.
fn missing_token(object: &Value) -> Option<(&str, &str)> {
    let text = |path: &[&str]| at(object, path).and_then(Value::as_str).unwrap_or_default();
    let annotation = |key| text(&["metadata", "annotations", key]);
    let lacks = text(&["type"]) == "kubernetes.io/service-account-token"
        && text(&["data", "token"]).is_empty()
        && text(&["metadata", "deletionTimestamp"]).is_empty()
        && object.get("immutable") != Some(&Value::Bool(true));
    let account =
        (annotation("kubernetes.io/service-account.name"), annotation("kubernetes.io/service-account.uid"));
    (lacks && !account.0.is_empty() && !account.1.is_empty()).then_some(account)
}

pub(crate) struct SecretHooks {
    pub reader: Arc<Reader>,
    pub authorizer: Arc<dyn Authorizer>,
    pub tokens: Arc<TokenIssuer>,
}

impl TypeHooks for SecretHooks {
    fn before_update<'a>(
        &'a self,
        update: Update<'a>,
        new: &'a mut Value,
    ) -> Option<HookFuture<'a, Option<NamespaceLock>>> {
        if update.dry_run || update.part != Part::Main || missing_token(new).is_none() {
            return None;
        }
        Some(Box::pin(async move { self.fill_token(update.cx, update.target, new).await.map(|()| None) }))
    }
}

impl SecretHooks {
    /// Adds the token to an updated Secret if the user may request tokens for the ServiceAccount that it names.
    ///
    /// # Errors
    /// 500 if the token cannot be signed.
    async fn fill_token(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,

        object: &mut Value,
    ) -> Result<(), Status> {
        let Some((account, uid)) = missing_token(object) else {
            return Ok(());
        };
        let Some(accounts) = find("", "v1", "serviceaccounts") else { return Ok(()) };
        let known = Target { row: accounts, name: account, subresource: None, ..*target };
        let found = match self.reader.get(&known, None).await {
            Ok(found) => found,
            Err(status) if status.code == 404 => return Ok(()),
            Err(status) => return Err(status),
        };
        if found.uid() != uid || found.is_being_deleted() {
            return Ok(());
        }
        let attributes = Attributes {
            verb: "create",
            version: "v1",
            resource: "serviceaccounts",
            subresource: "token",
            namespace: target.namespace,
            name: account,
            ..Attributes::default()
        };
        if !matches!(self.authorizer.authorize(&cx.user, &attributes).await, Decision::Allow(_)) {
            return Ok(());
        }
        let token = SecretToken {
            namespace: target.namespace.to_owned(),
            secret: target.name.to_owned(),
            account: account.to_owned(),
            account_uid: uid.to_owned(),
        };
        let signed = self.tokens.issue_for_secret(token);
        let signed = signed.map_err(|e| Status::internal(format!("failed to create token: {e}")))?;
        match object.get_mut("data").and_then(Value::as_object_mut) {
            Some(data) => {
                data.insert("token".to_owned(), STANDARD.encode(signed).into());
            }
            None => object["data"] = json!({"token": STANDARD.encode(signed)}),
        }
        Ok(())
    }
}

/// Labels Secrets with the date on which their token was last used, until the server is cancelled.
pub async fn label_used(ctx: ControllerContext, authenticator: Arc<Authenticator>) {
    while let Some(secrets) = ctx.cancel.run_until_cancelled(authenticator.used_secrets()).await {
        for (namespace, name) in secrets {
            match label(&ctx, &namespace, &name).await {
                Err(error) if error.code != 404 => {
                    tracing::warn!(%error, namespace, name, "failed to label a Secret with the last use of its token");
                }
                _ => {}
            }
        }
    }
}

async fn label(ctx: &ControllerContext, namespace: &str, name: &str) -> Result<(), Status> {
    let row = find("", "v1", "secrets").ok_or_else(orlop_cacher::status::no_such_path)?;
    let cx = RequestCx::new(Arc::new(UserInfo::master("system:apiserver")), "kube-apiserver");
    let target = Target { row, namespace, name, subresource: None };
    let today = date(cx.now);
    let transform = |old: Option<&Value>| {
        let mut object = old.cloned().ok_or_else(|| target.not_found())?;
        let meta = orlop_admission::metadata::of(&mut object)?;
        meta.remove("resourceVersion");
        match meta.get_mut("labels").and_then(Value::as_object_mut) {
            Some(labels) => {
                labels.insert(LAST_USED.to_owned(), today.clone().into());
            }
            None => {
                meta.insert("labels".to_owned(), json!({LAST_USED: today}));
            }
        }
        Ok(DesiredObject { object, kind: WriteKind::Update })
    };
    ctx.writer.update(&cx, &target, Part::Main, false, &WriteQuery::default(), &transform).await.map(drop)
}
