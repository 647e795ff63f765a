//! External token issuers: OpenID Connect.

mod error;
mod expression;
mod keys;
mod mapping;

use super::configuration::JwtBody;
use crate::trust::Trust;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use error::TokenError;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use keys::Keys;
use mapping::Mappings;
use orlop_apimachinery::UserInfo;
use orlop_apimachinery::field::{Path, invalid};
use orlop_apimachinery::status::Cause;
use serde::Deserialize;
use serde_json::{Map, Value};

/// The allowed clock skew for `nbf`, in seconds, as in upstream.
const LEEWAY: f64 = 300.0;

/// One OpenID Connect issuer.
pub(super) struct Issuer {
    url: String,
    audiences: Vec<String>,
    algorithms: Vec<Algorithm>,
    keys: Keys,
    mappings: Mappings,
}

/// Returns a token's unverified `iss` claim.
pub(super) fn claimed_issuer(token: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Claims {
        iss: String,
    }
    let mut parts = token.split('.');
    let (Some(_), Some(claims), Some(_), None) = (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return None;
    };
    let claims: Claims = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).ok()?).ok()?;
    Some(with_scheme(&claims.iss).to_owned())
}

/// Adds the scheme, which Google omits.
fn with_scheme(issuer: &str) -> &str {
    if issuer == "accounts.google.com" { "https://accounts.google.com" } else { issuer }
}

impl Issuer {
    /// Builds the issuer that is configured at `path`, and appends validation errors to `errors`.
    pub(super) fn new(
        body: &JwtBody,
        algorithms: &[Algorithm],
        path: &Path,
        errors: &mut Vec<Cause>,
    ) -> Option<Self> {
        let mappings = Mappings::new(body, path, errors);
        let issuer = &body.issuer;
        let trust = match Trust::read(issuer.certificate_authority.as_bytes()) {
            Ok(trust) => trust,
            Err(why) => {
                let path = path.child("issuer").child("certificateAuthority");
                errors.push(invalid(&path, "<omitted>", &why.to_string()));
                return None;
            }
        };
        Some(Self {
            url: issuer.url.clone(),
            audiences: issuer.audiences.clone(),
            algorithms: algorithms.to_vec(),
            keys: Keys::new(&issuer.url, &issuer.discovery_url, trust),
            mappings,
        })
    }

    pub(super) fn url(&self) -> &str {
        &self.url
    }

    /// Fetches the keys, and returns whether that succeeded.
    pub(super) async fn renew(&self) -> bool {
        self.keys.renew().await
    }

    /// Refreshes the keys forever.
    pub(super) async fn keep(&self) {
        self.keys.keep().await;
    }

    /// Verifies a token, and returns its user.
    ///
    /// # Errors
    /// The signature or the claims are invalid.
    pub(super) async fn user(&self, token: &str) -> Result<UserInfo, TokenError> {
        let header = jsonwebtoken::decode_header(token).map_err(TokenError::Malformed)?;
        if !self.algorithms.contains(&header.alg) {
            return Err(TokenError::UnsupportedAlgorithm(header.alg));
        }
        // The claims are validated below, in the same way as upstream.
        let mut validation = Validation::new(header.alg);
        validation.required_spec_claims.clear();
        validation.validate_exp = false;
        validation.validate_aud = false;
        let signed = |key: &DecodingKey| {
            let decoded = orlop_pki::jwt::decode::<Map<String, Value>>(token, key, &validation);
            decoded.ok().map(|decoded| decoded.claims)
        };
        let claims = self.keys.find(header.kid.as_deref(), signed).await?;
        self.check(&claims, jiff::Timestamp::now().as_second() as f64)?;
        self.map(claims)
    }

    /// Validates the claims, and maps them to a user.
    pub(super) fn map(&self, claims: Map<String, Value>) -> Result<UserInfo, TokenError> {
        self.mappings.user(claims)
    }

    fn check(&self, claims: &Map<String, Value>, now: f64) -> Result<(), TokenError> {
        let issuer = claims.get("iss").and_then(Value::as_str).unwrap_or_default();
        if with_scheme(issuer) != self.url {
            return Err(TokenError::WrongIssuer { expected: self.url.clone(), found: issuer.to_owned() });
        }
        let audiences: Vec<&str> = match claims.get("aud") {
            Some(Value::String(one)) => vec![one],
            Some(Value::Array(many)) => many.iter().filter_map(Value::as_str).collect(),
            _ => Vec::new(),
        };
        if !self.audiences.iter().any(|audience| audiences.contains(&audience.as_str())) {
            let found = audiences.into_iter().map(str::to_owned).collect();
            return Err(TokenError::WrongAudience { expected: self.audiences.clone(), found });
        }
        let time = |name: &str| claims.get(name).and_then(Value::as_f64);
        if time("exp").is_none_or(|end| end < now) {
            return Err(TokenError::Expired);
        }
        if time("nbf").is_some_and(|begin| begin > now + LEEWAY) {
            return Err(TokenError::NotYetValid);
        }
        Ok(())
    }
}
