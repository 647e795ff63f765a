//! Who is asking: client certificate, bearer token, nobody.

mod bootstrap;
mod configuration;
mod fetch;
mod jwt;
mod remote;
mod request_header;
mod secrets;
mod webhook;

pub use configuration::{
    AuthenticationConfig, AuthenticationError, OidcConfig, TokenIssuers, TokenWebhookConfig,
};
pub(crate) use remote::{Remote, follow_issuers};
pub(crate) use request_header::FrontProxies;
pub(crate) use secrets::label_used;

use crate::cache::WatchCache;
use orlop_apimachinery::UserInfo;
use orlop_pki::token::{Claims, TokenIssuer};
use orlop_pki::{Clients, Shown};
use orlop_registry::find;
use rustls::pki_types::{CertificateDer, UnixTime};
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Why the token file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TokenFileError {
    /// It cannot be read.
    #[error("the token file {} cannot be read", path.display())]
    Read {
        /// Which file.
        path: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// A line is not `token,user,uid,"groups"`.
    #[error("line {line} of the token file is not token,user,uid and optionally \"group1,group2\"")]
    Line {
        /// From 1.
        line: usize,
    },
}

/// Static tokens, by the digest of the token.
#[derive(Debug, Default)]
pub(crate) struct StaticTokens(HashMap<[u8; 32], Arc<UserInfo>>);

impl StaticTokens {
    pub(crate) fn read(path: &Path) -> Result<Self, TokenFileError> {
        let text = std::fs::read_to_string(path)
            .map_err(|source| TokenFileError::Read { path: path.to_owned(), source })?;
        let mut out = HashMap::new();
        for (at, line) in text.lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let mut fields = line.splitn(4, ',').map(|f| f.trim().trim_matches('"'));
            let (Some(token), Some(name), Some(uid)) = (fields.next(), fields.next(), fields.next()) else {
                return Err(TokenFileError::Line { line: at + 1 });
            };
            if token.is_empty() || name.is_empty() {
                return Err(TokenFileError::Line { line: at + 1 });
            }
            let groups =
                fields.next().unwrap_or_default().split(',').map(str::trim).filter(|g| !g.is_empty());
            let mut user = UserInfo::new(name, groups);
            user.uid = uid.to_owned();
            out.insert(Sha256::digest(token).into(), Arc::new(user));
        }
        Ok(Self(out))
    }
}

/// What the certificate of a connection says.
pub(crate) struct Certificate {
    pub(crate) shown: Shown,
    /// Until when its owner may speak for others, in seconds since 1970.
    speaks_until: Option<u64>,
}

/// Tells users from their credentials.
pub(crate) struct Authenticator {
    pub(crate) clients: Arc<Clients>,
    proxies: FrontProxies,
    tokens: Arc<TokenIssuer>,
    statics: StaticTokens,
    cache: Arc<WatchCache>,
    remote: Remote,
    anonymous: Arc<UserInfo>,
    used: secrets::Used,
}

impl Authenticator {
    pub(crate) fn new(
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

    /// What others must know of those who speak for clients.
    pub(crate) fn front_proxies(&self) -> serde_json::Value {
        self.proxies.published()
    }

    /// What the certificates say that a client has shown in its handshake.
    pub(crate) fn certificate(&self, shown: &[CertificateDer<'_>]) -> Certificate {
        let speaks_until = self.proxies.knows(shown);
        Certificate { shown: self.clients.identify(shown, UnixTime::now()), speaks_until }
    }

    /// The user of a request for `path` on a connection with this certificate. `None`: credentials were shown
    /// of which none is valid (401).
    pub(crate) async fn authenticate(
        &self,
        certificate: &Certificate,
        headers: &http::HeaderMap,
        path: &str,
    ) -> Option<Arc<UserInfo>> {
        let speaks = certificate.speaks_until.is_some_and(|until| UnixTime::now().as_secs() <= until);
        if let Some(user) = speaks.then(|| self.proxies.user(headers)).flatten() {
            return Some(Arc::new(user));
        }
        let certificate = &certificate.shown;
        if let Some(user) = certificate.user(UnixTime::now()) {
            return Some(user.clone());
        }
        match (bearer(headers), certificate) {
            (Some(token), _) => self.token(&token, &[]).await,
            (None, Shown::Nothing) => self.remote.admits_anonymous(path).then(|| self.anonymous.clone()),
            (None, _) => None,
        }
    }

    /// The user of a token that is valid for `audiences` (empty: for this server).
    pub(crate) async fn token(&self, token: &str, audiences: &[String]) -> Option<Arc<UserInfo>> {
        match self.own_token(token, audiences) {
            Some(user) => Some(user),
            None => self.remote.user(token, audiences).await,
        }
    }

    /// The same of a token that the cluster itself knows.
    fn own_token(&self, token: &str, audiences: &[String]) -> Option<Arc<UserInfo>> {
        let digest: [u8; 32] = Sha256::digest(token).into();
        if let Some(user) = self.statics.0.get(&digest) {
            return Some(user.clone());
        }
        if let Some((id, secret)) = bootstrap::parts(token) {
            // Good for this server alone.
            return if audiences.is_empty() { self.bootstrapper(id, secret) } else { None };
        }
        match self.tokens.verify(token, audiences) {
            Some(claims) => self.still_bound(&claims).then(|| Arc::new(claims.user())),
            None => self.kept_in_secret(token, audiences),
        }
    }

    fn bootstrapper(&self, id: &str, shown: &str) -> Option<Arc<UserInfo>> {
        let cacher = find("", "v1", "secrets").and_then(|row| self.cache.cacher(row))?;
        let entry = cacher.get(&format!("{}/bootstrap-token-{id}", bootstrap::NAMESPACE))?;
        bootstrap::user(&entry.object().to_value(), id, shown, jiff::Timestamp::now()).map(Arc::new)
    }

    /// Whether account, pod and secret of a token are still those that it was issued for.
    fn still_bound(&self, claims: &Claims) -> bool {
        let bound = &claims.kubernetes;
        let namespace = &bound.namespace;
        let holds = |resource: &str, reference: &orlop_pki::token::Reference| {
            let Some(cacher) = find("", "v1", resource).and_then(|row| self.cache.cacher(row)) else {
                return false;
            };
            cacher
                .get(&format!("{namespace}/{}", reference.name))
                .is_some_and(|e| reference.uid.is_empty() || e.object().uid() == reference.uid)
        };
        holds("serviceaccounts", &bound.serviceaccount)
            && bound.pod.as_ref().is_none_or(|p| holds("pods", p))
            && bound.secret.as_ref().is_none_or(|s| holds("secrets", s))
    }
}

/// The token in `Authorization` or, for browsers' WebSockets, in the subprotocols.
pub(crate) fn bearer(headers: &http::HeaderMap) -> Option<String> {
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
