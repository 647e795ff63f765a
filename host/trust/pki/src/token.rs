//! Service account tokens: signed JWTs that are bound to an account and usually to a pod.
//!
//! Source of the claims: `pkg/serviceaccount/claims.go`.

mod secret;

pub use secret::SecretToken;

use super::{Keyring, Kind};
use arc_swap::ArcSwap;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use orlop_apimachinery::UserInfo;
use rcgen::{KeyPair, PublicKeyData, SubjectPublicKeyInfo};
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, UnparsedPublicKey,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Why a token cannot be issued or a key cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The signing key is not a P-256 key in PEM. The operator must replace it.
    #[error("the service-account key cannot be read")]
    Key,
    /// Signing failed.
    #[error("the token cannot be signed")]
    Sign,
}

/// A reference to an object by name and UID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    /// The object's name.
    pub name: String,
    /// The object's UID. It is empty in tokens that predate this field.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub uid: String,
}

/// The claim `kubernetes.io`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KubernetesClaim {
    /// The service account's namespace.
    pub namespace: String,
    /// The service account.
    pub serviceaccount: Reference,
    /// The pod that the token is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<Reference>,
    /// The Secret that the token is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Reference>,
    /// The node of the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Reference>,
    /// When the holder should have refreshed the token, in seconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warnafter: Option<i64>,
}

/// All claims.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Claims {
    /// The audiences.
    #[serde(deserialize_with = "one_or_many")]
    pub aud: Vec<String>,
    /// The expiry time, in seconds since the Unix epoch.
    pub exp: i64,
    /// The issue time, in seconds since the Unix epoch.
    pub iat: i64,
    /// The issuer.
    pub iss: String,
    /// The unique token ID.
    #[serde(default)]
    pub jti: String,
    /// The bound objects.
    #[serde(rename = "kubernetes.io")]
    pub kubernetes: KubernetesClaim,
    /// The start of the validity period, in seconds since the Unix epoch.
    pub nbf: i64,
    /// `system:serviceaccount:<namespace>:<name>`
    pub sub: String,
}

fn one_or_many<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Aud {
        One(String),
        Many(Vec<String>),
    }
    Ok(match Aud::deserialize(deserializer)? {
        Aud::One(one) => vec![one],
        Aud::Many(many) => many,
    })
}

/// The maximum token length in bytes.
const MAX_TOKEN_LENGTH: usize = 16 << 10;
/// Seconds by which the clocks of masters may differ.
const LEEWAY: i64 = 10;

/// A public key that verifies tokens.
struct VerifyingKey {
    id: String,
    /// The uncompressed curve point.
    point: [u8; 65],
}

impl VerifyingKey {
    fn new(pem: &str) -> Result<Self, TokenError> {
        let public = SubjectPublicKeyInfo::from_pem(pem).map_err(|_| TokenError::Key)?;
        let point: [u8; 65] = public.der_bytes().try_into().map_err(|_| TokenError::Key)?;
        Ok(Self { id: URL_SAFE_NO_PAD.encode(Sha256::digest(point)), point })
    }
}

/// The keys of one generation.
pub(super) struct TokenKeys {
    signing: EcdsaKeyPair,
    /// The first key belongs to `signing`.
    trusted: Vec<VerifyingKey>,
    retired: Vec<VerifyingKey>,
}

impl TokenKeys {
    pub(super) fn of(keyring: &Keyring) -> Result<Self, TokenError> {
        let slot = keyring.slot(Kind::TokenKey);
        let key = KeyPair::from_pem(&slot.signing.secret).map_err(|_| TokenError::Key)?;
        let signing = EcdsaKeyPair::from_pkcs8(
            &ECDSA_P256_SHA256_FIXED_SIGNING,
            key.serialized_der(),
            &SystemRandom::new(),
        );
        Ok(Self {
            signing: signing.map_err(|_| TokenError::Key)?,
            trusted: slot
                .trusted()
                .map(|key| VerifyingKey::new(&key.certificate))
                .collect::<Result<_, _>>()?,
            retired: keyring.retired_token_keys().map(VerifyingKey::new).collect::<Result<_, _>>()?,
        })
    }
}

#[derive(Serialize, Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
}

/// Returns the claims of a token that one of `keys` signed. This uses `ring` directly, because the JWT library's
/// arithmetic is twenty times slower, and every pod sends its token with each request.
fn decode<'a, T: DeserializeOwned>(
    token: &str,
    mut keys: impl Iterator<Item = &'a VerifyingKey>,
) -> Option<T> {
    let (signed, signature) = token.rsplit_once('.').filter(|_| token.len() <= MAX_TOKEN_LENGTH)?;
    let (header, claims) = signed.split_once('.')?;
    let bytes = |part: &str| URL_SAFE_NO_PAD.decode(part).ok();
    let header = serde_json::from_slice::<Header>(&bytes(header)?).ok().filter(|it| it.alg == "ES256")?;
    let key = keys.find(|key| header.kid.as_ref().is_none_or(|id| *id == key.id))?;
    UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, key.point)
        .verify(signed.as_bytes(), &bytes(signature)?)
        .ok()?;
    serde_json::from_slice(&bytes(claims)?).ok()
}

/// Signs and verifies tokens with the current keys.
pub struct TokenIssuer {
    issuer: String,
    audiences: Vec<String>,
    keys: Arc<ArcSwap<TokenKeys>>,
}

impl std::fmt::Debug for TokenKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TokenKeys")
    }
}

impl std::fmt::Debug for TokenIssuer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TokenIssuer").field("issuer", &self.issuer).finish_non_exhaustive()
    }
}

impl TokenIssuer {
    pub(super) fn new(issuer: &str, audiences: &[String], keys: Arc<ArcSwap<TokenKeys>>) -> Self {
        Self { issuer: issuer.to_owned(), audiences: audiences.to_vec(), keys }
    }

    /// `iss`
    #[must_use]
    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    /// Returns the default audiences.
    #[must_use]
    pub fn audiences(&self) -> &[String] {
        &self.audiences
    }

    /// Issues a signed token. `now` and `lifetime` are in seconds. Empty `audiences` select the default.
    ///
    /// # Errors
    /// [`TokenError::Sign`]
    pub fn issue(
        &self,
        bound: KubernetesClaim,
        audiences: &[String],
        now: i64,
        lifetime: i64,
    ) -> Result<String, TokenError> {
        let claims = Claims {
            aud: if audiences.is_empty() { self.audiences.clone() } else { audiences.to_vec() },
            exp: now + lifetime,
            iat: now,
            iss: self.issuer.clone(),
            jti: uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string(),
            sub: format!("system:serviceaccount:{}:{}", bound.namespace, bound.serviceaccount.name),
            nbf: now,
            kubernetes: bound,
        };
        self.sign(&claims)
    }

    fn sign(&self, claims: &impl Serialize) -> Result<String, TokenError> {
        let keys = self.keys.load();
        let header = Header { alg: "ES256".to_owned(), kid: keys.trusted.first().map(|key| key.id.clone()) };
        let part = |json: serde_json::Result<Vec<u8>>| {
            json.map(|it| URL_SAFE_NO_PAD.encode(it)).map_err(|_| TokenError::Sign)
        };
        let signed = format!("{}.{}", part(serde_json::to_vec(&header))?, part(serde_json::to_vec(claims))?);
        let signature =
            keys.signing.sign(&SystemRandom::new(), signed.as_bytes()).map_err(|_| TokenError::Sign)?;
        Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }

    /// Returns the claims if this cluster signed the token, it has not expired, and its audience matches. The caller
    /// must check that the bound objects still exist.
    #[must_use]
    pub fn verify(&self, token: &str, audiences: &[String]) -> Option<Claims> {
        let claims: Claims = decode(token, self.keys.load().trusted.iter())?;
        let wanted = if audiences.is_empty() { &self.audiences } else { audiences };
        let now = super::describe::seconds(std::time::SystemTime::now());
        let is_valid = claims.iss == self.issuer
            && claims.aud.iter().any(|audience| wanted.contains(audience))
            && claims.nbf <= now + LEEWAY
            && claims.exp >= now - LEEWAY;
        is_valid.then_some(claims)
    }

    /// `/openid/v1/jwks`
    #[must_use]
    pub fn jwks(&self) -> Value {
        let shown = |key: &VerifyingKey| {
            json!({
                "use": "sig", "kty": "EC", "kid": key.id, "crv": "P-256", "alg": "ES256",
                "x": URL_SAFE_NO_PAD.encode(&key.point[1..33]), "y": URL_SAFE_NO_PAD.encode(&key.point[33..]),
            })
        };
        json!({"keys": self.keys.load().trusted.iter().map(shown).collect::<Vec<_>>()})
    }

    /// `/.well-known/openid-configuration`
    #[must_use]
    pub fn openid_configuration(&self, jwks_uri: &str) -> Value {
        json!({
            "issuer": self.issuer,
            "jwks_uri": jwks_uri,
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["ES256"],
        })
    }
}

impl Claims {
    /// Returns the user that the token authenticates.
    #[must_use]
    pub fn user(&self) -> UserInfo {
        let bound = &self.kubernetes;
        let mut user = UserInfo::service_account(
            &bound.namespace,
            &bound.serviceaccount.name,
            &bound.serviceaccount.uid,
        );
        let mut extra = BTreeMap::new();
        let mut add = |key: &str, value: &str| {
            if !value.is_empty() {
                extra.insert(format!("authentication.kubernetes.io/{key}"), vec![value.to_owned()]);
            }
        };
        if let Some(pod) = &bound.pod {
            add("pod-name", &pod.name);
            add("pod-uid", &pod.uid);
        }
        if let Some(node) = &bound.node {
            add("node-name", &node.name);
            add("node-uid", &node.uid);
        }
        if !self.jti.is_empty() {
            add("credential-id", &format!("JTI={}", self.jti));
        }
        user.extra = extra;
        user
    }
}
