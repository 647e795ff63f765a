//! Logins at somebody's issuer: OpenID Connect's authorization code flow, with PKCE.

use crate::random;
use anyhow::{Context, Result, anyhow, ensure};
use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use orlop_pki::ServerTrust;
use reqwest::{Client, RequestBuilder, Url, header};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_ANSWER: usize = 1 << 20;

/// An issuer, and whom of its users it vouches for.
pub struct Issuer {
    /// As its tokens have it.
    pub url: String,
    /// This supervisor's name there.
    pub client_id: String,
    /// Empty for a public client.
    pub client_secret: String,
    /// Its CAs as PEM, where they are not the system's.
    pub ca: Option<Vec<u8>>,
    /// What is asked for beside `openid`.
    pub scopes: Vec<String>,
    /// Which claim names the user.
    pub username_claim: String,
    /// Which has his groups.
    pub groups_claim: String,
    /// Who is let in, by name.
    pub admins: Vec<String>,
    /// And by group.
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

/// The secrets of one login that is under way.
#[derive(Clone)]
pub(crate) struct Attempt {
    verifier: String,
    nonce: String,
}

impl Attempt {
    pub(crate) fn new() -> Self {
        Self { verifier: random::word(), nonce: random::word() }
    }
}

async fn json<T: DeserializeOwned>(request: RequestBuilder, what: &str) -> Result<T> {
    let read = async {
        let (mut response, mut bytes) = (request.send().await?.error_for_status()?, Vec::new());
        while let Some(chunk) = response.chunk().await? {
            bytes.extend_from_slice(&chunk);
            ensure!(bytes.len() <= MAX_ANSWER, "the answer is too long");
        }
        serde_json::from_slice(&bytes).map_err(|_| anyhow!("the answer is not one of OpenID Connect"))
    };
    read.await.with_context(|| format!("the issuer gives no {what}"))
}

impl Issuer {
    async fn discover(&self) -> Result<(Client, Discovery)> {
        let trust = match &self.ca {
            Some(pem) => ServerTrust::from_pem(pem).context("cannot use the issuer's CA file")?,
            None => ServerTrust::system(),
        };
        let client = Client::builder()
            .tls_backend_preconfigured(trust.config()?)
            .https_only(true)
            .timeout(TIMEOUT)
            .redirect(reqwest::redirect::Policy::none())
            .build()?;
        let url = format!("{}/.well-known/openid-configuration", self.url.trim_end_matches('/'));
        let found: Discovery = json(client.get(url), "configuration").await?;
        ensure!(
            found.issuer == self.url,
            "the issuer calls itself {:?}; say that as --oidc-issuer-url",
            found.issuer
        );
        Ok((client, found))
    }

    /// Where the browser is sent. It comes `back` with a code and the `state`.
    pub(crate) async fn begin(&self, attempt: &Attempt, back: &str, state: &str) -> Result<String> {
        let mut url = Url::parse(&self.discover().await?.1.authorization_endpoint)?;
        ensure!(url.scheme() == "https", "the issuer's page is not one of HTTPS");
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

    /// Whose code it is, and whether he is let in.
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
        ensure!(claims["nonce"] == *attempt.nonce, "the token is of another login");
        // An issuer may keep all but `sub` out of the token.
        let lacks = |claim: &str| claims.get(claim).is_none();
        if (lacks(&self.username_claim) || lacks(&self.groups_claim) && !self.admin_groups.is_empty())
            && let Some((url, token)) = found.userinfo_endpoint.zip(access_token)
        {
            let more: Map<String, Value> =
                json(client.get(url).bearer_auth(token), "word of the user").await?;
            ensure!(more.get("sub") == claims.get("sub"), "the issuer tells of another user than the token");
            claims = more.into_iter().chain(claims.as_object().cloned().unwrap_or_default()).collect();
        }
        self.judge(&claims)
    }

    /// Completes a token request. RFC 6749 allows one method of client authentication per request, and Okta takes a
    /// `client_id` in the form beside an `Authorization` header for a second one.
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
        let header = jsonwebtoken::decode_header(token).context("the token cannot be read")?;
        let is_shared = matches!(header.alg, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512);
        let key = keys
            .keys
            .iter()
            .find(|key| !is_shared && (header.kid.is_none() || key.common.key_id == header.kid));
        let mut validation = Validation::new(header.alg);
        validation.set_issuer(&[&self.url]);
        validation.set_audience(&[&self.client_id]);
        validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
        let key = DecodingKey::from_jwk(key.context("no key of the issuer has signed the token")?)?;
        Ok(orlop_pki::jwt::decode(token, &key, &validation).context("the token does not count")?.claims)
    }

    fn judge(&self, claims: &Value) -> Result<(String, bool)> {
        let name = claims[&self.username_claim].as_str().filter(|name| (1..200).contains(&name.len()));
        let name = name.with_context(|| {
            format!("the token has no claim `{}`; see --oidc-username-claim", self.username_claim)
        })?;
        let is_verified = matches!(claims.get("email_verified"), None | Some(Value::Bool(true)));
        ensure!(is_verified || self.username_claim != "email", "the issuer has not verified the address");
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
