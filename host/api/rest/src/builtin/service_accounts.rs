//! The `token` subresource of ServiceAccounts.

use crate::read::Reader;
use orlop_admission::context::{RequestCx, rfc3339};
use orlop_admission::query::WriteQuery;
use orlop_admission::target::Target;
use orlop_apimachinery::{Object, Status, field};
use orlop_cacher::cache::WatchCache;
use orlop_pki::token::{KubernetesClaim, Reference, TokenIssuer};
use orlop_registry::{at, find};
use serde_json::{Value, json};
use std::sync::Arc;

/// The minimum token lifetime that can be requested, in seconds.
const MIN_TOKEN: i64 = 600;

/// The default token lifetime, in seconds.
const DEFAULT_TOKEN: i64 = 3600;

/// The lifetime that node agents request. Such tokens are extended to a year, so that old clients that never reload
/// them keep working.
const EXTENDABLE_TOKEN: i64 = 3607;

const EXTENDED_TOKEN: i64 = 365 * 86_400;

/// Handles TokenRequests.
pub(crate) struct TokenRequests {
    pub cache: Arc<WatchCache>,
    pub reader: Arc<Reader>,
    pub tokens: Arc<TokenIssuer>,
}

impl TokenRequests {
    /// Handles a POST of a TokenRequest.
    pub(crate) async fn issue_token(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        body: Value,
        query: &WriteQuery,
    ) -> Result<Arc<Object>, Status> {
        let account = self.reader.get(&Target { subresource: None, ..*target }, None).await?;
        let spec = body.get("spec").cloned().unwrap_or_else(|| json!({}));
        let audiences: Vec<String> = strings(spec.get("audiences"));
        let asked = spec.get("expirationSeconds").and_then(Value::as_i64).unwrap_or(DEFAULT_TOKEN);
        let mut errors = Vec::new();
        let path = field::Path::new("spec").child("expirationSeconds");
        if asked < MIN_TOKEN {
            errors.push(field::invalid(&path, asked, "may not specify a duration less than 10 minutes"));
        } else if asked > 1 << 32 {
            errors.push(field::invalid(&path, asked, "may not specify a duration larger than 2^32 seconds"));
        }
        if !errors.is_empty() {
            return Err(Status::invalid("authentication.k8s.io", "TokenRequest", target.name, errors));
        }
        let bound = spec.get("boundObjectRef").filter(|r| r.is_object());
        let mut claim = KubernetesClaim {
            namespace: target.namespace.to_owned(),
            serviceaccount: Reference { name: account.name().to_owned(), uid: account.uid().to_owned() },
            ..KubernetesClaim::default()
        };
        if let Some(reference) = bound {
            self.bind_claim(target, reference, &mut claim).await?;
        }
        let now = cx.now.as_second();
        let mut lifetime = asked;
        if asked == EXTENDABLE_TOKEN
            && claim.pod.is_some()
            && audiences.iter().all(|a| self.tokens.audiences().contains(a))
        {
            lifetime = EXTENDED_TOKEN;
            claim.warnafter = Some(now + asked);
        }
        let token = if query.dry_run {
            String::new()
        } else {
            self.tokens
                .issue(claim, &audiences, now, lifetime)
                .map_err(|e| Status::internal(format!("failed to create token: {e}")))?
        };
        let audiences = if audiences.is_empty() { self.tokens.audiences().to_vec() } else { audiences };
        let expires = jiff::Timestamp::from_second(now + asked).unwrap_or(cx.now);
        let mut spec_out = json!({"audiences": audiences, "expirationSeconds": asked});
        if let (Some(reference), Value::Object(map)) = (bound, &mut spec_out) {
            map.insert("boundObjectRef".to_owned(), reference.clone());
        }
        let value = json!({
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenRequest",
            "metadata": {"name": target.name, "namespace": target.namespace, "creationTimestamp": cx.timestamp()},
            "spec": spec_out,
            "status": {"token": token, "expirationTimestamp": rfc3339(expires)},
        });
        Object::from_value(&value).map(Arc::new).map_err(|e| Status::internal(e.to_string()))
    }

    async fn bind_claim(
        &self,
        target: &Target<'_>,
        reference: &Value,
        claim: &mut KubernetesClaim,
    ) -> Result<(), Status> {
        let text = |key: &str| reference.get(key).and_then(Value::as_str).unwrap_or_default();
        let (kind, name, uid) = (text("kind"), text("name"), text("uid"));
        let row = match (text("apiVersion"), kind) {
            ("v1", "Pod") => find("", "v1", "pods"),
            ("v1", "Secret") => find("", "v1", "secrets"),
            (version, kind) => {
                return Err(Status::bad_request(format!(
                    "cannot bind token for serviceaccount {:?} to type {version}, Kind={kind}",
                    target.name
                )));
            }
        };
        let Some(row) = row else { return Err(Status::internal("bound type is not served")) };
        let other = Target { row, namespace: target.namespace, name, subresource: None };
        let object = self.reader.get(&other, None).await?;
        if !uid.is_empty() && uid != object.uid() {
            return Err(Status::conflict(
                &row.gvr,
                name,
                &format!(
                    "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have been deleted and then recreated"
                ),
            ));
        }
        let bound = Reference { name: name.to_owned(), uid: object.uid().to_owned() };
        if kind == "Secret" {
            claim.secret = Some(bound);
            return Ok(());
        }
        let pod = object.to_value();
        let account = at(&pod, &["spec", "serviceAccountName"]).and_then(Value::as_str).unwrap_or_default();
        if account != target.name {
            return Err(Status::bad_request(format!(
                "cannot bind token for serviceaccount {:?} to pod running with different serviceaccount name.",
                target.name
            )));
        }
        let node = at(&pod, &["spec", "nodeName"]).and_then(Value::as_str).unwrap_or_default();
        if !node.is_empty()
            && let Some(nodes) = find("", "v1", "nodes")
        {
            let uid =
                self.cache.require(nodes)?.get(node).map(|n| n.object().uid().to_owned()).unwrap_or_default();
            claim.node = Some(Reference { name: node.to_owned(), uid });
        }
        claim.pod = Some(bound);

        Ok(())
    }
}

fn strings(value: Option<&Value>) -> Vec<String> {
    let items = value.and_then(Value::as_array).into_iter().flatten();
    items.filter_map(Value::as_str).map(str::to_owned).collect()
}
