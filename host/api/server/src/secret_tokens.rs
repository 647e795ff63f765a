//! Puts tokens into Secrets of type `kubernetes.io/service-account-token`.
//!
//! The controller `serviceaccount-token` decides which Secret gets one, by writing the account's uid into its annotations;
//! only this server can sign. Whoever writes such a Secret sees the token in the answer, and so must be allowed to ask for
//! tokens of the account anyhow.

use crate::authz::{Attributes, Decision};
use crate::core::{Core, RequestCx, Target};
use crate::write::Part;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use orlop_apimachinery::Status;
use orlop_pki::token::SecretToken;
use orlop_registry::{at, find};
use serde_json::{Value, json};

/// The day on which a token was last used.
pub(crate) const LAST_USED: &str = "kubernetes.io/legacy-token-last-used";
/// The day since which a token is refused.
pub(crate) const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";
/// The ConfigMap in `kube-system` that says since when the last uses are written down.
pub(crate) const TRACKING: &str = "kube-apiserver-legacy-service-account-token-tracking";

/// `2026-01-31`
pub(crate) fn date(at: Timestamp) -> String {
    at.strftime("%Y-%m-%d").to_string()
}

/// [`TRACKING`] as it is made when nobody has written down uses yet.
pub(crate) fn tracking(now: Timestamp) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": TRACKING, "namespace": "kube-system"},
        "data": {"since": date(now)},
    })
}

/// Name and uid of the account whose token a Secret lacks.
fn lacking<'a>(target: &Target<'_>, object: &'a Value) -> Option<(&'a str, &'a str)> {
    let text = |path: &[&str]| at(object, path).and_then(Value::as_str).unwrap_or_default();
    let annotation = |key| text(&["metadata", "annotations", key]);
    let lacks = target.row.gvr.resource == "secrets"
        && target.row.gvr.group.is_empty()
        && text(&["type"]) == "kubernetes.io/service-account-token"
        && text(&["data", "token"]).is_empty()
        && text(&["metadata", "deletionTimestamp"]).is_empty()
        && object.get("immutable") != Some(&Value::Bool(true));
    let account =
        (annotation("kubernetes.io/service-account.name"), annotation("kubernetes.io/service-account.uid"));
    (lacks && !account.0.is_empty() && !account.1.is_empty()).then_some(account)
}

impl Core {
    /// Completes a Secret that is being changed, where its author may have tokens of the account that it names.
    ///
    /// # Errors
    /// 500 where the token cannot be signed.
    pub(crate) async fn fill_token(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        part: Part,
        object: &mut Value,
    ) -> Result<(), Status> {
        let Some((account, uid)) = lacking(target, object).filter(|_| part == Part::Main) else {
            return Ok(());
        };
        let Some(accounts) = find("", "v1", "serviceaccounts") else { return Ok(()) };
        let known = Target { row: accounts, name: account, subresource: None, ..*target };
        let found = match self.get(&known, None).await {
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
