//! Answers `WWW-Authenticate` challenges: basic authentication and the token protocols of Docker registries.

use std::collections::{BTreeSet, HashMap};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::header::{CONTENT_TYPE, HeaderValue, WWW_AUTHENTICATE};
use reqwest::{Method, Response, Url};
use serde_json::Value;

use super::{Client, RegistryError, Request, Result, read, without_query};
use crate::cri::AuthConfig;
use crate::image::credentials::user_and_password;

/// How a request identifies its sender.
#[derive(Clone)]
pub(super) enum Authorization {
    Header(HeaderValue),
    /// The transport adds the credentials, which the client never sees.
    OfTransport,
}

#[derive(Default)]
pub(super) struct Credentials {
    /// User name and password.
    login: Option<(String, String)>,
    /// An OAuth 2 refresh token.
    identity_token: String,
    registry_token: String,
    is_of_transport: bool,
}

impl Credentials {
    pub(super) fn new(auth: AuthConfig) -> Self {
        let AuthConfig { username, password, auth, identity_token, registry_token } = auth;
        let login = if username.is_empty() { user_and_password(&auth) } else { Some((username, password)) };
        Self { login, identity_token, registry_token, is_of_transport: false }
    }

    pub(super) fn of_transport() -> Self {
        Self { is_of_transport: true, ..Self::default() }
    }

    pub(super) const fn is_anonymous(&self) -> bool {
        self.login.is_none() && self.identity_token.is_empty() && !self.is_of_transport
    }

    pub(super) fn registry_token(&self) -> Result<Option<Authorization>> {
        (!self.registry_token.is_empty()).then(|| authorization("Bearer", &self.registry_token)).transpose()
    }

    fn basic(&self) -> Result<Option<Authorization>> {
        if self.is_of_transport {
            return Ok(Some(Authorization::OfTransport));
        }

        let encoded =
            self.login.as_ref().map(|(user, password)| STANDARD.encode(format!("{user}:{password}")));
        encoded.map(|encoded| authorization("Basic", &encoded)).transpose()
    }
}

fn authorization(scheme: &str, secret: &str) -> Result<Authorization> {
    let mut value =
        HeaderValue::try_from(format!("{scheme} {secret}")).map_err(|_| RegistryError::InvalidToken)?;
    value.set_sensitive(true);
    Ok(Authorization::Header(value))
}

pub(super) enum Challenge {
    Basic,
    Bearer(TokenService),
}

pub(super) struct TokenService {
    realm: Url,
    service: String,
    /// Separated by spaces.
    scopes: String,
}

impl Challenge {
    /// The strongest supported challenge of a response.
    pub(super) fn of(response: &Response) -> Option<Self> {
        let headers = response.headers().get_all(WWW_AUTHENTICATE).iter();
        let all: Vec<_> =
            headers.flat_map(|value| parse_challenges(&String::from_utf8_lossy(value.as_bytes()))).collect();
        let bearer = all.iter().filter(|(scheme, _)| scheme == "bearer").find_map(|(_, parameters)| {
            let optional = |name: &str| parameters.get(name).cloned().unwrap_or_default();
            let realm = response.url().join(parameters.get("realm")?).ok()?;
            Some(Self::Bearer(TokenService {
                realm,
                service: optional("service"),
                scopes: optional("scope"),
            }))
        });
        bearer.or_else(|| all.iter().any(|(scheme, _)| scheme == "basic").then_some(Self::Basic))
    }

    /// The authorization to send; `None` if that needs credentials that are missing.
    pub(super) async fn answer(
        &self,
        client: &Client,
        credentials: &Credentials,
        scope: &str,
    ) -> Result<Option<Authorization>> {
        match self {
            Self::Basic => credentials.basic(),
            Self::Bearer(service) => service.token(client, credentials, scope).await.map(Some),
        }
    }
}

impl TokenService {
    /// Token services implement `GET` with basic authentication, OAuth 2, or both.
    async fn token(&self, client: &Client, credentials: &Credentials, scope: &str) -> Result<Authorization> {
        client.transport.check_referral(&self.realm)?;

        let demanded = if client.policy.trusts_registry { self.scopes.as_str() } else { "" };
        let scopes: BTreeSet<&str> = demanded.split_whitespace().chain([scope]).collect();
        let scopes: Vec<&str> = scopes.into_iter().collect();
        let is_rejected = |result: &Result<Authorization>| {
            result.as_ref().is_err_and(|error| matches!(error.status(), Some(400..=405 | 501)))
        };
        if !credentials.identity_token.is_empty() {
            let grant = [("grant_type", "refresh_token"), ("refresh_token", &credentials.identity_token)];
            let token = fetch(client, &self.oauth_request(&scopes, &grant), None).await;
            let has_password = credentials.login.as_ref().is_some_and(|(_, password)| !password.is_empty());
            if !is_rejected(&token) || !has_password {
                return token;
            }
        }
        let token = fetch(client, &self.get_request(&scopes), credentials.basic()?).await;
        match &credentials.login {
            Some((user, password)) if is_rejected(&token) => {
                let grant = [("grant_type", "password"), ("username", user), ("password", password)];
                fetch(client, &self.oauth_request(&scopes, &grant), None).await.or(token)
            }
            _ => token,
        }
    }

    fn request(&self, method: Method) -> Request {
        let (url, scope) = (self.realm.clone(), String::new());
        Request { method, url, headers: Vec::new(), body: None, scope, trusts_redirects: false }
    }

    fn get_request(&self, scopes: &[&str]) -> Request {
        let mut request = self.request(Method::GET);
        let service = Some(("service", self.service.as_str())).filter(|(_, service)| !service.is_empty());
        let scopes = scopes.iter().map(|scope| ("scope", *scope));
        request.url.query_pairs_mut().extend_pairs(service).extend_pairs(scopes);
        request
    }

    fn oauth_request(&self, scopes: &[&str], grant: &[(&str, &str)]) -> Request {
        let form = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([("client_id", "orlop"), ("service", &self.service), ("scope", &scopes.join(" "))])
            .extend_pairs(grant)
            .finish();
        Request {
            headers: vec![(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"))],
            body: Some(form.into()),
            ..self.request(Method::POST)
        }
    }
}

async fn fetch(client: &Client, request: &Request, basic: Option<Authorization>) -> Result<Authorization> {
    let authorizations = basic.map(|basic| (request.url.origin().ascii_serialization(), basic));
    let response = client.follow_redirects(request, &authorizations.into_iter().collect()).await?;
    if !response.status().is_success() {
        return Err(RegistryError::of_token_response(response).await);
    }
    let body: Value =
        serde_json::from_slice(&read(response, client.policy.max_document_bytes).await?).unwrap_or_default();
    let token =
        ["access_token", "token"].into_iter().filter_map(|key| body[key].as_str()).find(|t| !t.is_empty());
    let missing = || RegistryError::NoToken { url: without_query(&request.url) };
    authorization("Bearer", token.ok_or_else(missing)?)
}

/// The challenges in one header (RFC 9110, section 11.6.1), with schemes and parameter names in lower case.
#[must_use]
pub fn parse_challenges(header: &str) -> Vec<(String, HashMap<String, String>)> {
    let mut challenges: Vec<(String, HashMap<String, String>)> = Vec::new();
    let mut rest = header;
    loop {
        rest = rest.trim_start_matches([' ', '\t', ',']);
        if rest.is_empty() {
            return challenges;
        }
        let (name, after) = rest.split_at(rest.find([' ', '\t', ',', '=']).unwrap_or(rest.len()));
        let name = name.to_ascii_lowercase();
        rest = after.trim_start();
        let Some(after) = rest.strip_prefix('=') else {
            challenges.push((name, HashMap::new()));
            continue;
        };
        let (value, after) = parameter_value(after.trim_start());
        rest = after;
        if let Some((_, parameters)) = challenges.last_mut() {
            parameters.insert(name, value);
        }
    }
}

/// Splits a quoted or bare value from what follows it.
fn parameter_value(text: &str) -> (String, &str) {
    let Some(quoted) = text.strip_prefix('"') else {
        let (value, rest) = text.split_at(text.find([' ', '\t', ',']).unwrap_or(text.len()));
        return (value.to_owned(), rest);
    };
    let (mut value, mut characters) = (String::new(), quoted.chars());
    while let Some(character) = characters.next() {
        match character {
            '"' => break,
            '\\' => value.extend(characters.next()),
            other => value.push(other),
        }
    }
    (value, characters.as_str())
}
