//! Authentication by client certificate or bearer token, and anonymous requests.

mod bootstrap;
mod configuration;
mod fetch;
mod jwt;
mod remote;
mod request_header;
mod secrets;
mod token_file;
mod webhook;

pub use configuration::{
    AuthenticationConfig, AuthenticationError, OidcConfig, TokenIssuers, TokenWebhookConfig,
};
pub use remote::{Remote, follow_issuers};
pub use request_header::{FrontProxies, RequestHeader};
pub use secrets::{LAST_USED, date};
pub use token_file::{LineProblem, StaticTokens, TokenFileError};

use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::{Object, UserInfo};
use orlop_cacher::cache::WatchCache;
use orlop_pki::token::{Claims, TokenIssuer};
use orlop_pki::{ClientIdentity, Clients};
use orlop_registry::find;
use rustls::pki_types::{CertificateDer, UnixTime};
use serde_json::{Map, Value, json};
use std::collections::HashSet;
use std::sync::Arc;

/// How long a token stays valid after the `deletionTimestamp` of an object that it is bound to; as upstream.
const DELETION_LEEWAY: SignedDuration = SignedDuration::from_secs(60);

/// The result of authenticating a token.
#[derive(Clone, Debug)]
pub struct Authenticated {
    pub user: Arc<UserInfo>,
    /// Those of the requested audiences that the token is for; never empty.
    pub audiences: Vec<String>,
}

impl Authenticated {
    /// `None` if the token, which is for `granted`, is for none of `requested`.
    fn new(user: Arc<UserInfo>, requested: &[String], granted: &[String]) -> Option<Self> {
        let requested: HashSet<&String> = requested.iter().collect();
        let audiences: Vec<String> =
            granted.iter().filter(|audience| requested.contains(audience)).cloned().collect();
        (!audiences.is_empty()).then_some(Self { user, audiences })
    }
}

/// The identity in a connection's client certificate.
pub struct Certificate {
    pub shown: ClientIdentity,
    /// Until when the client can act as an authenticating proxy, in seconds since the Unix epoch.
    proxy_until: Option<u64>,
}

/// Identifies users by their credentials.
pub struct Authenticator {
    pub clients: Arc<Clients>,
    proxies: FrontProxies,
    tokens: Arc<TokenIssuer>,
    statics: StaticTokens,
    cache: Arc<WatchCache>,
    remote: Remote,
    anonymous: Arc<UserInfo>,
    used: secrets::Used,
}

impl Authenticator {
    pub fn new(
        clients: Arc<Clients>,
        proxies: FrontProxies,
        tokens: Arc<TokenIssuer>,
        statics: StaticTokens,
        cache: Arc<WatchCache>,
        remote: Remote,
    ) -> Self {
        let anonymous = Arc::new(UserInfo::anonymous());
        Self { clients, proxies, tokens, statics, cache, remote, anonymous, used: secrets::Used::default() }
    }

    /// The authenticating proxy settings to publish for aggregated API servers.
    pub fn front_proxies(&self) -> Value {
        self.proxies.published()
    }

    /// Verifies the certificate chain that a client presented in its handshake.
    pub fn certificate(&self, shown: &[CertificateDer<'_>]) -> Certificate {
        let proxy_until = self.proxies.verify(shown);
        Certificate { shown: self.clients.identify(shown, UnixTime::now()), proxy_until }
    }

    /// Returns the user of a request for `path` on a connection with this certificate. `None` means that credentials
    /// were presented and none is valid (401).
    pub async fn authenticate(
        &self,
        certificate: &Certificate,
        headers: &http::HeaderMap,
        path: &str,
    ) -> Option<Arc<UserInfo>> {
        let speaks = certificate.proxy_until.is_some_and(|until| UnixTime::now().as_secs() <= until);
        if let Some(user) = speaks.then(|| self.proxies.user(headers)).flatten() {
            return Some(Arc::new(user));
        }
        let certificate = &certificate.shown;
        if let Some(user) = certificate.user(UnixTime::now()) {
            return Some(user.clone());
        }
        match (bearer(headers), certificate) {
            (Some(token), _) => self.token(&token).await,
            (None, ClientIdentity::Nothing) => {
                self.remote.admits_anonymous(path).then(|| self.anonymous.clone())
            }
            (None, _) => None,
        }
    }

    /// The user of a token that is valid for this server.
    pub async fn token(&self, token: &str) -> Option<Arc<UserInfo>> {
        Some(self.review(token, &[]).await?.user)
    }

    /// Authenticates a token for any of `audiences` (empty: for this server).
    pub async fn review(&self, token: &str, audiences: &[String]) -> Option<Authenticated> {
        let audiences = if audiences.is_empty() { self.tokens.audiences() } else { audiences };
        match self.own_token(token, audiences) {
            Some(authenticated) => Some(authenticated),
            None => self.remote.review(token, audiences).await,
        }
    }

    /// Authenticates a token that the cluster itself issued or stores.
    fn own_token(&self, token: &str, audiences: &[String]) -> Option<Authenticated> {
        // A token without its own audiences is valid only for this server.
        let for_this_server = |user| Authenticated::new(user, audiences, self.tokens.audiences());
        if let Some(user) = self.statics.user(token) {
            return for_this_server(user);
        }
        if let Some((id, secret)) = bootstrap::parts(token) {
            return for_this_server(self.bootstrapper(id, secret)?);
        }
        match self.tokens.verify(token, audiences) {
            Some(claims) if self.still_bound(&claims) => {
                Authenticated::new(Arc::new(claims.user()), audiences, &claims.aud)
            }
            Some(_) => None,
            None => for_this_server(self.kept_in_secret(token, audiences)?),
        }
    }

    fn bootstrapper(&self, id: &str, shown: &str) -> Option<Arc<UserInfo>> {
        let cacher = find("", "v1", "secrets").and_then(|row| self.cache.cacher(row))?;
        let entry = cacher.get(&format!("{}/bootstrap-token-{id}", bootstrap::NAMESPACE))?;
        bootstrap::user(&entry.object().to_value(), id, shown, Timestamp::now()).map(Arc::new)
    }

    /// Whether the ServiceAccount, pod and Secret that a token is bound to still exist with the same UIDs.
    fn still_bound(&self, claims: &Claims) -> bool {
        let bound = &claims.kubernetes;
        let namespace = &bound.namespace;
        let holds = |resource: &str, reference: &orlop_pki::token::Reference| {
            let Some(cacher) = find("", "v1", resource).and_then(|row| self.cache.cacher(row)) else {
                return false;
            };
            cacher.get(&format!("{namespace}/{}", reference.name)).is_some_and(|entry| {
                let object = entry.object();
                (reference.uid.is_empty() || object.uid() == reference.uid) && !is_deletion_overdue(object)
            })
        };
        holds("serviceaccounts", &bound.serviceaccount)
            && bound.pod.as_ref().is_none_or(|p| holds("pods", p))
            && bound.secret.as_ref().is_none_or(|s| holds("secrets", s))
    }
}

/// Whether the object exists only because of a finalizer or an unresponsive node.
fn is_deletion_overdue(object: &Object) -> bool {
    let is_overdue = |at: Timestamp| Timestamp::now().duration_since(at) > DELETION_LEEWAY;
    object.meta().deletion_timestamp.as_ref().is_some_and(|at| at.parse().map_or(true, is_overdue))
}

/// The token in `Authorization` or, for browsers' WebSockets, in the subprotocols.
pub fn bearer(headers: &http::HeaderMap) -> Option<String> {
    use base64::Engine;
    if let Some(value) = headers.get(http::header::AUTHORIZATION).and_then(|v| v.to_str().ok())
        && let Some((scheme, token)) = value.split_once(' ')
        && scheme.eq_ignore_ascii_case("bearer")
    {
        return Some(token.trim().to_owned());
    }
    let protocols =
        headers.get_all(http::header::SEC_WEBSOCKET_PROTOCOL).iter().filter_map(|v| v.to_str().ok());
    let encoded = protocols
        .flat_map(|v| v.split(','))
        .find_map(|p| p.trim().strip_prefix("base64url.bearer.authorization.k8s.io."))?;
    let bytes =
        base64::engine::general_purpose::URL_SAFE_NO_PAD.decode(encoded.trim_end_matches('=')).ok()?;
    String::from_utf8(bytes).ok()
}

/// `UserInfo` as clients see it.
pub fn user_value(user: &UserInfo) -> Value {
    let mut out = Map::new();
    out.insert("username".to_owned(), user.name.clone().into());
    if !user.uid.is_empty() {
        out.insert("uid".to_owned(), user.uid.clone().into());
    }
    out.insert("groups".to_owned(), user.groups.clone().into());
    if !user.extra.is_empty() {
        out.insert("extra".to_owned(), json!(user.extra));
    }
    Value::Object(out)
}
