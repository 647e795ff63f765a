//! Who may ask the node, and for what.
//!
//! A request comes with a client certificate of the cluster's CA or with a bearer token that the
//! API server knows; the API server then says whether that user may do it to the node
//! (`nodes/proxy`, `nodes/log`, …). Nobody is let in without a name.
//!
//! While no API server answers, its last answers hold: who was let in before may go on.
//!
//! Source: `pkg/kubelet/server/auth.go` and the defaults of `KubeletConfiguration`.

use super::Server;
use crate::api::is_for_good;
use crate::config::{CertificateUser, User};
use axum::Extension;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode, header};
use orlop_apimachinery::Gvr;
use orlop_client::{ApiClient, ApiError, ResourceRef, WriteOptions};
use orlop_serving::Peer;
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;
use std::time::{Duration, Instant};

static TOKEN_REVIEWS: Gvr = Gvr::new("authentication.k8s.io", "v1", "tokenreviews");
static ACCESS_REVIEWS: Gvr = Gvr::new("authorization.k8s.io", "v1", "subjectaccessreviews");

/// `authentication.webhook.cacheTTL`
const TOKEN_TTL: Duration = Duration::from_secs(120);
/// `authorization.webhook.cacheAuthorizedTTL`
const ALLOWED_TTL: Duration = Duration::from_secs(300);
/// `authorization.webhook.cacheUnauthorizedTTL`
const REFUSED_TTL: Duration = Duration::from_secs(30);
/// How long the API server may take where its last answer is known, and for how long that then holds.
const TIMEOUT: Duration = Duration::from_secs(2);
const AWAY_TTL: Duration = Duration::from_secs(10);
/// Answers that are remembered at a time, of each kind.
const MAX_ANSWERS: usize = 1024;
/// Longest question whose answer is remembered, in bytes.
const MAX_QUESTION: usize = 10_000;

/// A refusal: the code, and what the client reads.
pub(super) type Refused = (StatusCode, String);

/// Lets a request go on to its handler, where its user may ask for that.
pub(super) async fn authorize(
    State(server): State<Server>,
    Extension(peer): Extension<Arc<Peer>>,
    request: Request,
    next: Next,
) -> Result<Response, Refused> {
    let (method, path) = (request.method(), request.uri().path());
    server.access.check(&peer.certificates, method, path, request.headers()).await?;
    peer.welcome();
    Ok(next.run(request).await)
}

/// Answers that hold for a while.
struct Answers<K, V>(Mutex<HashMap<K, (V, Instant)>>);

impl<K: Hash + Eq, V: Clone> Answers<K, V> {
    fn new() -> Self {
        Self(Mutex::new(HashMap::new()))
    }

    /// The last answer, also where it no longer holds.
    fn last(&self, key: &K) -> Option<V> {
        self.0.lock().get(key).map(|(answer, _)| answer.clone())
    }

    fn get(&self, key: &K, now: Instant) -> Option<V> {
        self.0.lock().get(key).filter(|(_, until)| now < *until).map(|(answer, _)| answer.clone())
    }

    fn put(&self, key: K, answer: V, until: Instant, now: Instant) {
        let mut answers = self.0.lock();
        if answers.len() >= MAX_ANSWERS {
            answers.retain(|_, (_, until)| now < *until);
        }
        // All of them still hold: asking again is cheap, and rare.
        if answers.len() >= MAX_ANSWERS {
            answers.clear();
        }
        answers.insert(key, (answer, until));
    }
}

/// What is asked of the API server.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Question {
    user: Arc<User>,
    verb: &'static str,
    subresource: &'static str,
}

impl Question {
    fn len(&self) -> usize {
        let user = &self.user;
        let extra = user.extra.iter().map(|(k, v)| k.len() + v.iter().map(String::len).sum::<usize>());
        user.name.len()
            + user.uid.len()
            + user.groups.iter().map(String::len).sum::<usize>()
            + extra.sum::<usize>()
    }
}

/// See the module.
pub(crate) struct Access {
    client: Arc<dyn ApiClient>,
    node: String,
    certificates: CertificateUser,
    tokens: Answers<[u8; 32], Arc<User>>,
    decisions: Answers<Question, bool>,
}

impl Access {
    pub(crate) fn new(client: Arc<dyn ApiClient>, node: &str, certificates: CertificateUser) -> Self {
        Self {
            client,
            node: node.to_owned(),
            certificates,
            tokens: Answers::new(),
            decisions: Answers::new(),
        }
    }

    /// Whether the request may go on.
    pub(super) async fn check(
        &self,
        certificates: &[CertificateDer<'static>],
        method: &Method,
        path: &str,
        headers: &HeaderMap,
    ) -> Result<(), Refused> {
        let user = match (self.certificates)(certificates) {
            Some(user) => Some(Arc::new(user)),
            None => self.token_user(headers).await,
        };
        let user = user.ok_or_else(|| (StatusCode::UNAUTHORIZED, "Unauthorized".to_owned()))?;
        let (verb, subresources) = (verb(method), subresources(path));
        for &subresource in subresources {
            let question = Question { user: user.clone(), verb, subresource };
            match self.may(question).await {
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

    /// The user of the bearer token, where there is one that the API server accepts.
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
        let status = match self.ask(&TOKEN_REVIEWS, &body, last.is_some()).await {
            Ok(status) => status,
            Err(error) => {
                if let Some(user) = last.filter(|_| !is_for_good(&error)) {
                    let now = Instant::now();
                    self.tokens.put(digest, user.clone(), now + AWAY_TTL, now);
                    return Some(user);
                }
                tracing::warn!(%error, "a token could not be reviewed");
                return None;
            }
        };
        if status["authenticated"] != true {
            self.tokens.0.lock().remove(&digest);
            return None;
        }
        let user = Arc::new(user_of(&status["user"])?);
        let now = Instant::now();
        self.tokens.put(digest, user.clone(), now + TOKEN_TTL, now);
        Some(user)
    }

    async fn may(&self, question: Question) -> Result<bool, ApiError> {
        if let Some(answer) = self.decisions.get(&question, Instant::now()) {
            return Ok(answer);
        }
        let user = &question.user;
        let body = json!({
            "apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "metadata": {},
            "spec": {
                "user": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra,
                "resourceAttributes": {
                    "verb": question.verb, "version": "v1", "resource": "nodes",
                    "subresource": question.subresource, "name": self.node,
                },
            },
        });
        let last = self.decisions.last(&question);
        let allowed = match (self.ask(&ACCESS_REVIEWS, &body, last.is_some()).await, last) {
            (Ok(status), _) => status["allowed"] == true,
            (Err(error), Some(last)) if !is_for_good(&error) => {
                let now = Instant::now();
                self.decisions.put(question, last, now + AWAY_TTL, now);
                return Ok(last);
            }
            (Err(error), _) => return Err(error),
        };
        if question.len() <= MAX_QUESTION {
            let now = Instant::now();
            let life = if allowed { ALLOWED_TTL } else { REFUSED_TTL };
            self.decisions.put(question, allowed, now + life, now);
        }
        Ok(allowed)
    }

    /// The status of a review; soon, where the last answer is `known`.
    async fn ask(&self, gvr: &Gvr, review: &Value, known: bool) -> Result<Value, ApiError> {
        let (at, options) = (ResourceRef::new(gvr, "", ""), WriteOptions::default());
        let asked = self.client.create(at, Bytes::from(review.to_string()), &options);
        let answer = if known {
            let late = || ApiError::Transport { message: "it takes too long".to_owned() };
            tokio::time::timeout(TIMEOUT, asked).await.unwrap_or_else(|_| Err(late()))?
        } else {
            asked.await?
        };
        Ok(answer.to_value()["status"].take())
    }
}

/// The token of `Authorization: Bearer …`.
fn bearer(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, token) = value.split_once(' ')?;
    let token = token.trim();
    (scheme.eq_ignore_ascii_case("bearer") && !token.is_empty()).then_some(token)
}

fn user_of(value: &Value) -> Option<User> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let texts = |value: &Value| value.as_array().into_iter().flatten().map(text).collect::<Vec<_>>();
    let extra: BTreeMap<_, _> =
        value["extra"].as_object().into_iter().flatten().map(|(k, v)| (k.clone(), texts(v))).collect();
    let user = User {
        name: text(&value["username"]),
        uid: text(&value["uid"]),
        groups: texts(&value["groups"]),
        extra,
    };
    (!user.name.is_empty()).then_some(user)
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

/// The subresources of the node of which one must be allowed, by the first part of the path, which
/// also decides who answers.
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
    fn the_first_part_of_a_path_says_what_must_be_allowed() {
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
    fn answers_end_and_their_number_is_bounded() {
        let answers = Answers::new();
        let now = Instant::now();
        let second = Duration::from_secs(1);
        answers.put(0, true, now + second, now);
        assert_eq!(answers.get(&0, now), Some(true));
        assert_eq!(answers.get(&0, now + second), None);
        for i in 0..10 * MAX_ANSWERS {
            answers.put(i, true, now + second, now);
            assert_eq!(answers.get(&i, now), Some(true));
        }
        assert!(answers.0.lock().len() <= MAX_ANSWERS);
    }

    #[tokio::test]
    async fn the_last_answer_holds_while_there_is_no_new_one() {
        let api = orlop_testkit::MemoryApi::new();
        api.intercept(|_| Err(ApiError::Transport { message: "away".into() }));
        let access = Access::new(api.client(), "n", Arc::new(|_| None));
        let question = |name: &str| {
            let user = Arc::new(User { name: name.to_owned(), ..User::default() });
            Question { user, verb: "get", subresource: "pods" }
        };
        let past = Instant::now();
        access.decisions.put(question("known"), true, past, past);
        access.decisions.put(question("refused"), false, past, past);
        assert!(access.may(question("known")).await.unwrap());
        assert!(!access.may(question("refused")).await.unwrap());
        assert!(access.may(question("new")).await.is_err());
        let digest: [u8; 32] = Sha256::digest("secret").into();
        access.tokens.put(digest, question("known").user, past, past);
        let with = |token: &str| {
            HeaderMap::from_iter([(header::AUTHORIZATION, format!("Bearer {token}").parse().unwrap())])
        };
        assert_eq!(access.token_user(&with("secret")).await.unwrap().name, "known");
        assert!(access.token_user(&with("other")).await.is_none());
        access.decisions.put(question("known"), true, past, past);
        api.intercept(|_| Err(orlop_apimachinery::Status::bad_request("no").into()));
        assert!(access.may(question("known")).await.is_err(), "a refusal is an answer");
    }

    #[test]
    fn only_a_bearer_token_is_a_token() {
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
