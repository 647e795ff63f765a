//! Logins through an OpenID Connect provider, using the authorization code flow with PKCE.

use crate::random;
use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use orlop_pki::ServerTrust;
use reqwest::{Client, RequestBuilder, Url, header};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

type Result<T, E = OidcError> = std::result::Result<T, E>;

/// A login through the issuer failed. The details go to the log and the journal, not to the client.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OidcError {
    #[error("cannot fetch the {what} from the issuer")]
    Fetch { what: &'static str, source: Box<Self> },
    #[error(transparent)]
    Http(#[from] reqwest::Error),
    #[error("the response is too large")]
    TooLarge,
    #[error("the response is not valid OpenID Connect")]
    InvalidResponse,
    #[error("cannot use the issuer's CA file")]
    Tls(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the issuer calls itself {0:?}; pass that as --oidc-issuer-url")]
    OtherIssuer(String),
    #[error("the issuer's authorization endpoint is not an HTTPS URL")]
    AuthorizationEndpoint,
    #[error("invalid ID token")]
    Token(#[from] jsonwebtoken::errors::Error),
    #[error("the token is not signed by any key of the issuer")]
    UnknownKey,
    #[error("the token belongs to another login")]
    Nonce,
    #[error("the issuer's user info describes another user than the token")]
    Subject,
    #[error("the token has no claim `{0}`; see --oidc-username-claim")]
    MissingClaim(String),
    #[error("the issuer has not verified the email address")]
    Unverified,
}

/// An OIDC provider, and which of its users may log in.
pub struct Issuer {
    /// The issuer URL, exactly as in its tokens.
    pub url: String,
    /// The supervisor's client ID.
    pub client_id: String,
    /// Empty for a public client.
    pub client_secret: String,
    /// The provider's CAs as PEM, or `None` for the system's.
    pub ca: Option<Vec<u8>>,
    /// The scopes to request in addition to `openid`.
    pub scopes: Vec<String>,
    /// The claim that holds the user name.
    pub username_claim: String,
    /// The claim that holds the user's groups.
    pub groups_claim: String,
    /// The users who may log in.
    pub admins: Vec<String>,
    /// The groups whose members may log in.
    pub admin_groups: Vec<String>,
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    access_token: Option<String>,
}

/// The secrets of one login in progress.
#[derive(Clone)]
pub(crate) struct Attempt {
    verifier: String,
    nonce: String,
}

impl Attempt {
    pub(crate) fn new() -> Self {
        Self { verifier: random::secret(), nonce: random::secret() }
    }
}

async fn json<T: DeserializeOwned>(request: RequestBuilder, what: &'static str) -> Result<T> {
    let read = async {
        let (mut response, mut bytes) = (request.send().await?.error_for_status()?, Vec::new());
        while let Some(chunk) = response.chunk().await? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > MAX_RESPONSE_BYTES {
                return Err(OidcError::TooLarge);
            }
        }
        serde_json::from_slice(&bytes).map_err(|_| OidcError::InvalidResponse)
    };
    read.await.map_err(|error| OidcError::Fetch { what, source: Box::new(error) })
}

impl Issuer {
    async fn discover(&self) -> Result<(Client, Discovery)> {
        let trust = match &self.ca {
            Some(pem) => ServerTrust::from_pem(pem).map_err(|error| OidcError::Tls(error.into()))?,
            None => ServerTrust::system(),
        };
        let client = Client::builder()
            .tls_backend_preconfigured(trust.config().map_err(|error| OidcError::Tls(error.into()))?)
            .https_only(true)
            .timeout(TIMEOUT)
            .redirect(reqwest::redirect::Policy::none())
            .build()?;
        let url = format!("{}/.well-known/openid-configuration", self.url.trim_end_matches('/'));
        let found: Discovery = json(client.get(url), "configuration").await?;
        if found.issuer != self.url {
            return Err(OidcError::OtherIssuer(found.issuer));
        }
        Ok((client, found))
    }

    /// Returns the URL to redirect the browser to. The browser returns to `back` with a code and `state`.
    pub(crate) async fn begin(&self, attempt: &Attempt, back: &str, state: &str) -> Result<String> {
        let mut url = Url::parse(&self.discover().await?.1.authorization_endpoint)
            .map_err(|_| OidcError::AuthorizationEndpoint)?;
        if url.scheme() != "https" {
            return Err(OidcError::AuthorizationEndpoint);
        }
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.client_id),
            ("redirect_uri", back),
            ("scope", format!("openid {}", self.scopes.join(" ")).trim_end()),
            ("state", state),
            ("nonce", &attempt.nonce),
            ("code_challenge", &random::challenge(&attempt.verifier)),
            ("code_challenge_method", "S256"),
        ]);
        Ok(url.into())
    }

    /// Redeems a code. Returns the user name and whether that user may log in.
    pub(crate) async fn finish(&self, attempt: &Attempt, back: &str, code: &str) -> Result<(String, bool)> {
        let (client, found) = self.discover().await?;
        let grant = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", back),
            ("code_verifier", &attempt.verifier),
        ];
        let methods = found.token_endpoint_auth_methods_supported.unwrap_or_default();
        let request = self.authenticate(client.post(found.token_endpoint), &grant, &methods);
        let Tokens { id_token, access_token } = json(request, "token").await?;
        let keys: JwkSet = json(client.get(found.jwks_uri), "keys").await?;
        let mut claims = self.claims(&id_token, &keys)?;
        if claims["nonce"] != *attempt.nonce {
            return Err(OidcError::Nonce);
        }
        // An issuer may omit every claim but `sub` from the token.
        let lacks = |claim: &str| claims.get(claim).is_none();
        if (lacks(&self.username_claim) || lacks(&self.groups_claim) && !self.admin_groups.is_empty())
            && let Some((url, token)) = found.userinfo_endpoint.zip(access_token)
        {
            let more: Map<String, Value> = json(client.get(url).bearer_auth(token), "user info").await?;
            if more.get("sub") != claims.get("sub") {
                return Err(OidcError::Subject);
            }
            claims = more.into_iter().chain(claims.as_object().cloned().unwrap_or_default()).collect();
        }
        self.verify(&claims)
    }

    /// Completes a token request. RFC 6749 allows one method of client authentication per request, and Okta treats a
    /// `client_id` in the form as a second method if there is also an `Authorization` header.
    fn authenticate(
        &self,
        mut request: RequestBuilder,
        grant: &[(&str, &str)],
        methods: &[String],
    ) -> RequestBuilder {
        let supports = |method: &str| methods.iter().any(|supported| supported == method);
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.extend_pairs(grant);
        if self.client_secret.is_empty() {
            form.append_pair("client_id", &self.client_id);
        } else if supports("client_secret_post") && !supports("client_secret_basic") {
            form.append_pair("client_id", &self.client_id).append_pair("client_secret", &self.client_secret);
        } else {
            let encoded = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
            request = request.basic_auth(encoded(&self.client_id), Some(encoded(&self.client_secret)));
        }
        request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded").body(form.finish())
    }

    fn claims(&self, token: &str, keys: &JwkSet) -> Result<Value> {
        let header = jsonwebtoken::decode_header(token)?;
        let is_shared = matches!(header.alg, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512);
        let key = keys
            .keys
            .iter()
            .find(|key| !is_shared && (header.kid.is_none() || key.common.key_id == header.kid));
        let mut validation = Validation::new(header.alg);
        validation.set_issuer(&[&self.url]);
        validation.set_audience(&[&self.client_id]);
        validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
        let key = DecodingKey::from_jwk(key.ok_or(OidcError::UnknownKey)?)?;
        Ok(orlop_pki::jwt::decode(token, &key, &validation)?.claims)
    }

    fn verify(&self, claims: &Value) -> Result<(String, bool)> {
        let name = claims[&self.username_claim].as_str().filter(|name| (1..200).contains(&name.len()));
        let name = name.ok_or_else(|| OidcError::MissingClaim(self.username_claim.clone()))?;
        let is_verified = matches!(claims.get("email_verified"), None | Some(Value::Bool(true)));
        if !is_verified && self.username_claim == "email" {
            return Err(OidcError::Unverified);
        }
        let groups = &claims[&self.groups_claim];
        let groups = groups.as_array().map_or(std::slice::from_ref(groups), Vec::as_slice);
        let is_admin = self.admins.iter().any(|admin| admin == name)
            || self.admin_groups.iter().any(|wanted| groups.iter().any(|group| group == wanted));
        Ok((format!("oidc:{name}"), is_admin))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_request_names_the_client_once() {
        let tls = ServerTrust::system().config().unwrap();
        let client = Client::builder().tls_backend_preconfigured(tls).build().unwrap();
        for (secret, methods, has_header, form) in [
            ("", "", false, "client_id=id"),
            ("s", "", true, ""),
            ("s", "client_secret_post client_secret_basic", true, ""),
            ("s", "client_secret_post", false, "client_id=id&client_secret=s"),
        ] {
            let issuer = Issuer {
                url: "https://issuer.invalid".to_owned(),
                client_id: "id".to_owned(),
                client_secret: secret.to_owned(),
                ca: None,
                scopes: Vec::new(),
                username_claim: String::new(),
                groups_claim: String::new(),
                admins: Vec::new(),
                admin_groups: Vec::new(),
            };
            let methods: Vec<_> = methods.split(' ').map(str::to_owned).collect();
            let request = issuer.authenticate(client.post(&issuer.url), &[], &methods).build().unwrap();
            assert_eq!(request.headers().contains_key(header::AUTHORIZATION), has_header);
            assert_eq!(request.body().unwrap().as_bytes(), Some(form.as_bytes()));
        }
    }
}
