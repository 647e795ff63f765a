//! Join tokens, of the form `ID.SECRET.HASH`.
//!
//! `ID.SECRET` is a Kubernetes bootstrap token, stored as a Secret in `kube-system`. `HASH` is the hash of the CA's
//! public key, as in `kubeadm`.

use orlop_apimachinery::UserInfo;
use orlop_client::{Api, ApiClient, ApiError, Patch};
use orlop_pki::{pinned, public_key_hash};
use orlop_types::ByteString;
use orlop_types::core::v1::Secret;
use orlop_types::meta::v1::ObjectMeta;
use serde_json::json;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// Namespace of the Secrets.
pub const NAMESPACE: &str = "kube-system";
/// The prefix of the Secret's name, followed by the token's ID.
pub const SECRET_PREFIX: &str = "bootstrap-token-";
/// The group of tokens that may add masters.
pub const MASTERS_GROUP: &str = "system:bootstrappers:orlop:masters";
/// The group of tokens that may add workers.
const WORKERS_GROUP: &str = "system:bootstrappers:orlop:workers";

/// How long a master token stays valid after its first use, so that the masters of one cluster can share it.
const TTL_AFTER_USE: jiff::SignedDuration = jiff::SignedDuration::from_mins(15);

const ID: usize = 6;
const SECRET: usize = 16;
const HASH: usize = 64;

/// A token is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The text is not a token.
    #[error("invalid token: use the whole line that `orlop token create` printed on a master")]
    Form,
    /// A bootstrap token without the hash of a CA.
    #[error(
        "the token does not say which cluster it is for: use the whole line that `orlop token create` printed on a master"
    )]
    NoHash,
}

/// A join token. Only [`fmt::Display`] reveals its secret.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    id: String,
    secret: String,
    ca_hash: String,
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("id", &self.id).finish_non_exhaustive()
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.id, self.secret, self.ca_hash)
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let plain = |part: &str, length: usize| {
            part.len() == length && part.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
        };
        let mut parts = text.trim().split('.');
        let (id, secret) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        if !plain(id, ID) || !plain(secret, SECRET) {
            return Err(TokenError::Form);
        }
        match (parts.next(), parts.next()) {
            (None, _) => Err(TokenError::NoHash),
            (Some(hash), None) if hash.len() == HASH && hash.bytes().all(|b| b.is_ascii_hexdigit()) => {
                Ok(Self { id: id.to_owned(), secret: secret.to_owned(), ca_hash: hash.to_ascii_lowercase() })
            }
            _ => Err(TokenError::Form),
        }
    }
}

/// The role that a token lets a host join with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A node that runs pods.
    Worker,
    /// A master, which gets the keys of the cluster.
    Master,
}

impl JoinToken {
    /// Generates a token for the cluster with this CA (PEM). Returns `None` if `ca` is not a certificate.
    #[must_use]
    pub fn new(ca: &str) -> Option<Self> {
        let random = |length: usize| -> String {
            let letter = |_| char::from_digit(rand::random_range(0..36), 36).unwrap_or('a');
            (0..length).map(letter).collect()
        };
        Some(Self { id: random(ID), secret: random(SECRET), ca_hash: public_key_hash(ca)? })
    }

    /// Returns the token's public ID, which is safe to log.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The bearer token.
    #[must_use]
    pub fn bearer(&self) -> String {
        format!("{}.{}", self.id, self.secret)
    }

    /// Returns whether the token's CA is among `authorities` (PEM).
    #[must_use]
    pub fn trusts(&self, authorities: &str) -> bool {
        self.authority(authorities).is_some()
    }

    /// Returns only the token's CA from `authorities`.
    #[must_use]
    pub fn authority(&self, authorities: &str) -> Option<String> {
        pinned(authorities, &self.ca_hash)
    }

    /// The Secret that makes the API server accept the token.
    #[must_use]
    pub fn secret(&self, role: Role, life: Duration, description: &str, now: jiff::Timestamp) -> Secret {
        let until =
            now.saturating_add(jiff::SignedDuration::try_from(life).unwrap_or(jiff::SignedDuration::MAX));
        let until = until.unwrap_or(jiff::Timestamp::MAX).strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        let groups = match role {
            Role::Worker => WORKERS_GROUP,
            Role::Master => MASTERS_GROUP,
        };

        let data = [
            ("token-id", self.id.as_str()),
            ("token-secret", &self.secret),
            ("expiration", &until),
            ("usage-bootstrap-authentication", "true"),
            ("auth-extra-groups", groups),
            ("description", description),
        ];
        Secret {
            metadata: ObjectMeta {
                name: Some(format!("{SECRET_PREFIX}{}", self.id)),
                namespace: Some(NAMESPACE.to_owned()),
                ..ObjectMeta::default()
            },
            type_: Some("bootstrap.kubernetes.io/token".to_owned()),
            data: Some(data.map(|(key, text)| (key.to_owned(), ByteString(text.into()))).into()),
            ..Secret::default()
        }
    }

    /// Returns the token of the same cluster that a Secret holds.
    #[must_use]
    pub fn stored_in(&self, secret: &Secret) -> Option<Self> {
        Some(Self {
            id: entry(secret, "token-id")?,
            secret: entry(secret, "token-secret")?,
            ca_hash: self.ca_hash.clone(),
        })
    }
}

fn entry(secret: &Secret, key: &str) -> Option<String> {
    String::from_utf8(secret.data.as_ref()?.get(key)?.0.clone()).ok()
}

/// A token's public fields, for listings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The part before the first dot.
    pub id: String,
    /// The role that it grants.
    pub role: Role,
    /// The expiry time in RFC 3339, or empty if it never expires.
    pub until: String,
    /// The token's description.
    pub description: String,
}

/// Reads a token's public fields from its Secret.
#[must_use]
pub fn from_secret(secret: &Secret) -> Option<Listed> {
    let data = |key: &str| entry(secret, key);
    let masters =
        data("auth-extra-groups").is_some_and(|groups| groups.split(',').any(|g| g == MASTERS_GROUP));
    Some(Listed {
        id: data("token-id")?,
        role: if masters { Role::Master } else { Role::Worker },
        until: data("expiration").unwrap_or_default(),
        description: data("description").unwrap_or_default(),
    })
}

/// Makes the token of `user` expire soon, because it is about to get full control of the cluster. Does nothing for a user
/// with other credentials.
///
/// # Errors
/// Fails if the token's Secret cannot be read or written.
pub async fn expire_after_use(client: &dyn ApiClient, user: &UserInfo) -> Result<(), ApiError> {
    let Some(id) = user.name.strip_prefix("system:bootstrap:") else { return Ok(()) };
    let name = format!("{SECRET_PREFIX}{id}");
    let secrets = Api::<Secret>::namespaced(client, NAMESPACE);

    let limit = jiff::Timestamp::now() + TTL_AFTER_USE;
    let listed = from_secret(&secrets.get(&name).await?);
    if listed.is_some_and(|it| it.until.parse::<jiff::Timestamp>().is_ok_and(|until| until <= limit)) {
        return Ok(());
    }

    let until = ByteString(format!("{limit:.0}").into());
    secrets.patch(&name, Patch::merge(json!({"data": {"expiration": until}}))).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn token_errors_name_the_missing_part() {
        let hash = "0".repeat(64);
        let whole = format!("abcdef.0123456789abcdef.{hash}");
        assert_eq!(whole.parse::<JoinToken>().unwrap().to_string(), whole);
        assert_eq!(format!("{:?}", whole.parse::<JoinToken>().unwrap()), r#"JoinToken { id: "abcdef", .. }"#);
        assert_eq!("abcdef.0123456789abcdef".parse::<JoinToken>(), Err(TokenError::NoHash));
        for wrong in
            ["", "abcdef", "ABCDEF.0123456789abcdef", "abcdef.0123456789abcdef.12", &format!("{whole}.x")]
        {
            assert_eq!(wrong.parse::<JoinToken>(), Err(TokenError::Form), "{wrong}");
        }
    }

    #[test]
    fn listed_token_matches_its_secret() {
        let token: JoinToken = format!("abcdef.0123456789abcdef.{}", "0".repeat(64)).parse().unwrap();
        let now = "2026-01-01T00:00:00Z".parse().unwrap();
        let listed = from_secret(&token.secret(Role::Master, Duration::from_secs(60), "for x", now)).unwrap();
        let until = "2026-01-01T00:01:00Z".to_owned();
        assert_eq!(
            listed,
            Listed { id: "abcdef".into(), role: Role::Master, until, description: "for x".into() }
        );
        assert_eq!(from_secret(&Secret::default()), None);
    }

    proptest! {
        #[test]
        fn valid_tokens_round_trip(text in "[a-z0-9.]{0,100}") {
            if let Ok(token) = text.parse::<JoinToken>() {
                prop_assert_eq!(token.to_string(), text);
            }
        }
    }
}
