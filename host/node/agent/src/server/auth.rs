//! Authentication and authorization of requests to the node.
//!
//! A request has a client certificate from the cluster's CA, or a bearer token that the API server accepts. The API
//! server then decides whether the user may access the node's subresource (`nodes/proxy`, `nodes/log`, …). Anonymous
//! requests are rejected.
//!
//! While the API server is unreachable, its last decisions stay in effect.
//!
//! Source: `pkg/kubelet/server/auth.go` and the defaults of `KubeletConfiguration`.

use super::Server;
use crate::config::{CertificateUser, User};
use axum::Extension;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use http::{HeaderMap, Method, StatusCode, header};
use orlop_client::{Api, ApiClient, ApiError};
use orlop_serving::Peer;
use orlop_types::Kind;
use orlop_types::authentication::v1::{TokenReview, UserInfo};
use orlop_types::authorization::v1::SubjectAccessReview;
use orlop_types::prelude::*;
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// `authentication.webhook.cacheTTL`
const TOKEN_TTL: Duration = Duration::from_secs(120);
/// `authorization.webhook.cacheAuthorizedTTL`
const ALLOWED_TTL: Duration = Duration::from_secs(300);
/// `authorization.webhook.cacheUnauthorizedTTL`
const DENIED_TTL: Duration = Duration::from_secs(30);
/// The timeout of a review that has a previous result to fall back on, and how long that result is then reused.
const TIMEOUT: Duration = Duration::from_secs(2);
const UNAVAILABLE_TTL: Duration = Duration::from_secs(10);
/// The capacity of each cache.
const MAX_CACHE_ENTRIES: usize = 1024;
/// Decisions are cached only for users whose attributes fit in this many bytes.
const MAX_CACHED_REQUEST_BYTES: usize = 10_000;

/// The status code and body for a rejected request.
pub(super) type Denied = (StatusCode, String);

/// Middleware that passes only authorized requests to their handler.
pub(super) async fn authorize(
    State(server): State<Server>,
    Extension(peer): Extension<Arc<Peer>>,
    request: Request,
    next: Next,
) -> Result<Response, Denied> {
    let (method, path) = (request.method(), request.uri().path());
    server.access.check(&peer.certificates, method, path, request.headers()).await?;
    peer.mark_authenticated();
    Ok(next.run(request).await)
}

/// A bounded cache whose entries expire.
struct TtlCache<K, V>(Mutex<HashMap<K, (V, Instant)>>);

impl<K: Hash + Eq, V: Clone> TtlCache<K, V> {
    fn new() -> Self {
        Self(Mutex::new(HashMap::new()))
    }

    /// Returns the last value, even if it has expired.
    fn last(&self, key: &K) -> Option<V> {
        self.0.lock().get(key).map(|(value, _)| value.clone())
    }

    fn get(&self, key: &K, now: Instant) -> Option<V> {
        self.0.lock().get(key).filter(|(_, until)| now < *until).map(|(value, _)| value.clone())
    }

    fn put(&self, key: K, value: V, until: Instant, now: Instant) {
        let mut entries = self.0.lock();
        if entries.len() >= MAX_CACHE_ENTRIES {
            entries.retain(|_, (_, until)| now < *until);
        }
        // No entry has expired. This is rare, and repeating the reviews is cheap.
        if entries.len() >= MAX_CACHE_ENTRIES {
            entries.clear();
        }
        entries.insert(key, (value, until));
    }
}

/// The attributes of a SubjectAccessReview.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct AccessRequest {
    user: Arc<User>,
    verb: &'static str,
    subresource: &'static str,
}

impl AccessRequest {
    fn len(&self) -> usize {
        let user = &self.user;
        let extra = user.extra.iter().map(|(k, v)| k.len() + v.iter().map(String::len).sum::<usize>());
        user.name.len()
            + user.uid.len()
            + user.groups.iter().map(String::len).sum::<usize>()
            + extra.sum::<usize>()
    }
}

/// Authenticates and authorizes requests, and caches the results.
pub(crate) struct Access {
    client: Arc<dyn ApiClient>,
    node: String,
    certificates: CertificateUser,
    tokens: TtlCache<[u8; 32], Arc<User>>,
    decisions: TtlCache<AccessRequest, bool>,
}

impl Access {
    pub(crate) fn new(client: Arc<dyn ApiClient>, node: &str, certificates: CertificateUser) -> Self {
        Self {
            client,
            node: node.to_owned(),
            certificates,
            tokens: TtlCache::new(),
            decisions: TtlCache::new(),
        }
    }

    /// Checks that the request is authenticated and authorized.
    pub(super) async fn check(
        &self,
        certificates: &[CertificateDer<'static>],
        method: &Method,
        path: &str,
        headers: &HeaderMap,
    ) -> Result<(), Denied> {
        let user = match (self.certificates)(certificates) {
            Some(user) => Some(Arc::new(user)),
            None => self.token_user(headers).await,
        };
        let user = user.ok_or_else(|| (StatusCode::UNAUTHORIZED, "Unauthorized".to_owned()))?;
        let (verb, subresources) = (verb(method), subresources(path));
        for &subresource in subresources {
            let access_request = AccessRequest { user: user.clone(), verb, subresource };
            match self.is_allowed(access_request).await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(%error, user = user.name, "a request to the node could not be authorized");
                    let name = &user.name;
                    return Err((
                        StatusCode::INTERNAL_SERVER_ERROR,
                        format!(
                            "Authorization error (user={name}, verb={verb}, resource=nodes, subresource={subresource})"
                        ),
                    ));
                }
            }
        }
        let (name, all) = (&user.name, subresources.join(" "));
        tracing::debug!(user = name, verb, subresource = all, "a request to the node is forbidden");
        Err((
            StatusCode::FORBIDDEN,
            format!("Forbidden (user={name}, verb={verb}, resource=nodes, subresource(s)=[{all}])\n"),
        ))
    }

    /// Returns the user of the bearer token, if the API server accepts it.
    async fn token_user(&self, headers: &HeaderMap) -> Option<Arc<User>> {
        let token = bearer(headers)?;
        let digest: [u8; 32] = Sha256::digest(token).into();
        if let Some(user) = self.tokens.get(&digest, Instant::now()) {
            return Some(user);
        }
        let body = json!({
            "apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "metadata": {}, "spec": {"token": token},
        });
        let last = self.tokens.last(&digest);
        let status = match self.review::<TokenReview>(&body, last.is_some()).await {
            Ok(review) => review.status.unwrap_or_default(),
            Err(error) => {
                if let Some(user) = last.filter(|_| error.is_transient()) {
                    let now = Instant::now();
                    self.tokens.put(digest, user.clone(), now + UNAVAILABLE_TTL, now);
                    return Some(user);
                }
                tracing::warn!(%error, "a token could not be reviewed");
                return None;
            }
        };
        if status.authenticated != Some(true) {
            self.tokens.0.lock().remove(&digest);
            return None;
        }
        let user = Arc::new(user_of(status.user?)?);
        let now = Instant::now();
        self.tokens.put(digest, user.clone(), now + TOKEN_TTL, now);
        Some(user)
    }

    async fn is_allowed(&self, access_request: AccessRequest) -> Result<bool, ApiError> {
        if let Some(value) = self.decisions.get(&access_request, Instant::now()) {
            return Ok(value);
        }
        let user = &access_request.user;
        let body = json!({
            "apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "metadata": {},
            "spec": {
                "user": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra,
                "resourceAttributes": {
                    "verb": access_request.verb, "version": "v1", "resource": "nodes",
                    "subresource": access_request.subresource, "name": self.node,
                },
            },
        });
        let last = self.decisions.last(&access_request);
        let allowed = match (self.review::<SubjectAccessReview>(&body, last.is_some()).await, last) {
            (Ok(review), _) => review.status().allowed,
            (Err(error), Some(last)) if error.is_transient() => {
                let now = Instant::now();
                self.decisions.put(access_request, last, now + UNAVAILABLE_TTL, now);
                return Ok(last);
            }
            (Err(error), _) => return Err(error),
        };
        if access_request.len() <= MAX_CACHED_REQUEST_BYTES {
            let now = Instant::now();
            let life = if allowed { ALLOWED_TTL } else { DENIED_TTL };
            self.decisions.put(access_request, allowed, now + life, now);
        }
        Ok(allowed)
    }

    /// Submits a review. A short timeout applies if a previous result is `known`.
    async fn review<K: Kind>(&self, review: &Value, known: bool) -> Result<K, ApiError> {
        let reviews = Api::<K>::all(&*self.client);
        let reviews = if known { reviews.with_timeout(TIMEOUT) } else { reviews };
        reviews.review(review).await
    }
}

/// The token of `Authorization: Bearer …`.
fn bearer(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    let token = token.trim();
    (scheme.eq_ignore_ascii_case("bearer") && !token.is_empty()).then_some(token)
}

fn user_of(info: UserInfo) -> Option<User> {
    Some(User {
        name: info.username.filter(|name| !name.is_empty())?,
        uid: info.uid.unwrap_or_default(),
        groups: info.groups.unwrap_or_default(),
        extra: info.extra.unwrap_or_default(),
    })
}

/// The API's verb for a method; other methods have none, which only `*` allows.
fn verb(method: &Method) -> &'static str {
    match *method {
        Method::POST => "create",
        Method::GET => "get",
        Method::PUT => "update",
        Method::PATCH => "patch",
        Method::DELETE => "delete",
        _ => "",
    }
}

/// Returns the node's subresources of which one must be allowed. Like routing, this depends on the first path segment.
fn subresources(path: &str) -> &'static [&'static str] {
    match path.trim_matches('/').split('/').next().unwrap_or_default() {
        "stats" => &["stats"],
        "metrics" => &["metrics"],
        "logs" => &["log"],
        "checkpoint" => &["checkpoint"],
        "statusz" => &["statusz"],
        "flagz" => &["configz"],
        "pods" | "runningpods" => &["pods", "proxy"],
        "healthz" => &["healthz", "proxy"],
        "configz" => &["configz", "proxy"],
        _ => &["proxy"],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_path_segment_selects_the_subresource() {
        for (path, wanted) in [
            ("/stats/summary", ["stats"].as_slice()),
            ("/metrics", &["metrics"]),
            ("/metrics/resource", &["metrics"]),
            ("/logs/", &["log"]),
            ("/pods", &["pods", "proxy"]),
            ("//runningpods/", &["pods", "proxy"]),
            ("/healthz/ping", &["healthz", "proxy"]),
            ("/exec/default/metrics/c", &["proxy"]),
            ("/containerLogs/default/p/c", &["proxy"]),
            ("/metricsx", &["proxy"]),
            ("/%6detrics", &["proxy"]),
            ("/", &["proxy"]),
        ] {
            assert_eq!(subresources(path), wanted, "{path}");
        }
        assert_eq!((verb(&Method::POST), verb(&Method::GET), verb(&Method::HEAD)), ("create", "get", ""));
    }

    #[test]
    fn cache_entries_expire_and_are_bounded() {
        let entries = TtlCache::new();
        let now = Instant::now();
        let second = Duration::from_secs(1);
        entries.put(0, true, now + second, now);
        assert_eq!(entries.get(&0, now), Some(true));
        assert_eq!(entries.get(&0, now + second), None);
        for i in 0..10 * MAX_CACHE_ENTRIES {
            entries.put(i, true, now + second, now);
            assert_eq!(entries.get(&i, now), Some(true));
        }
        assert!(entries.0.lock().len() <= MAX_CACHE_ENTRIES);
    }

    #[tokio::test]
    async fn the_last_decision_applies_while_the_api_is_unreachable() {
        let api = orlop_testkit::MemoryApi::new();
        api.intercept(|_| Err(ApiError::Transport { message: "away".into() }));
        let access = Access::new(api.client(), "n", Arc::new(|_| None));
        let access_request = |name: &str| {
            let user = Arc::new(User { name: name.to_owned(), ..User::default() });
            AccessRequest { user, verb: "get", subresource: "pods" }
        };
        let past = Instant::now();
        access.decisions.put(access_request("known"), true, past, past);
        access.decisions.put(access_request("refused"), false, past, past);
        assert!(access.is_allowed(access_request("known")).await.unwrap());
        assert!(!access.is_allowed(access_request("refused")).await.unwrap());
        assert!(access.is_allowed(access_request("new")).await.is_err());
        let digest: [u8; 32] = Sha256::digest("secret").into();
        access.tokens.put(digest, access_request("known").user, past, past);
        let with = |token: &str| {
            HeaderMap::from_iter([(header::AUTHORIZATION, format!("Bearer {token}").parse().unwrap())])
        };
        assert_eq!(access.token_user(&with("secret")).await.unwrap().name, "known");
        assert!(access.token_user(&with("other")).await.is_none());
        access.decisions.put(access_request("known"), true, past, past);
        api.intercept(|_| Err(orlop_apimachinery::Status::bad_request("no").into()));
        assert!(
            access.is_allowed(access_request("known")).await.is_err(),
            "a rejection does not fall back to the cache"
        );
    }

    #[test]
    fn only_bearer_tokens_are_accepted() {
        let of = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::AUTHORIZATION, value.parse().unwrap());
            bearer(&headers).map(str::to_owned)
        };
        assert_eq!(of("Bearer  abc "), Some("abc".to_owned()));
        assert_eq!(of("bearer abc"), Some("abc".to_owned()));
        for none in ["Basic abc", "Bearer", "Bearer ", "abc"] {
            assert_eq!(of(none), None, "{none}");
        }
    }
}
