//! Legacy service account tokens, which are stored in Secrets. They never expire and are valid while their Secret
//! contains them.
//!
//! Source of the claims: `pkg/serviceaccount/legacy.go`.

use super::{TokenError, TokenIssuer};
use orlop_apimachinery::UserInfo;
use serde::{Deserialize, Serialize};

/// The `iss` claim of these tokens, regardless of the configured issuer.
const ISSUER: &str = "kubernetes/serviceaccount";

/// The service account of a token and the Secret that stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretToken {
    /// The namespace of the Secret and the service account.
    #[serde(rename = "kubernetes.io/serviceaccount/namespace")]
    pub namespace: String,
    /// Name of the Secret.
    #[serde(rename = "kubernetes.io/serviceaccount/secret.name")]
    pub secret: String,
    /// Name of the service account.
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.name")]
    pub account: String,
    /// UID of the service account.
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.uid")]
    pub account_uid: String,
}

#[derive(Serialize, Deserialize)]
struct Claims {
    iss: String,
    sub: String,
    #[serde(flatten)]
    token: SecretToken,
}

impl SecretToken {
    fn subject(&self) -> String {
        format!("system:serviceaccount:{}:{}", self.namespace, self.account)
    }

    /// Returns the user that the token authenticates.
    #[must_use]
    pub fn user(&self) -> UserInfo {
        UserInfo::service_account(&self.namespace, &self.account, &self.account_uid)
    }
}

impl TokenIssuer {
    /// Issues a signed token that never expires.
    ///
    /// # Errors
    /// [`TokenError::Sign`]
    pub fn issue_for_secret(&self, token: SecretToken) -> Result<String, TokenError> {
        self.sign(&Claims { iss: ISSUER.to_owned(), sub: token.subject(), token })
    }

    /// Returns the claims if the token is a legacy token of this cluster. Its only audience is this API server. The
    /// caller must check that the Secret still contains the token.
    #[must_use]
    pub fn verify_for_secret(&self, token: &str, audiences: &[String]) -> Option<SecretToken> {
        if !audiences.is_empty() && !audiences.iter().any(|a| self.audiences.contains(a)) {
            return None;
        }
        let keys = self.keys.load();
        let claims: Claims = super::decode(token, keys.trusted.iter().chain(&keys.retired))?;
        (claims.iss == ISSUER && claims.sub == claims.token.subject()).then_some(claims.token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Names, Pki};

    #[test]
    fn legacy_and_bound_tokens_are_not_interchangeable() {
        let directory = tempfile::tempdir().unwrap();
        let local = std::net::IpAddr::from([127, 0, 0, 1]);
        let names = Names {
            aliases: Vec::new(),
            node_name: "n".into(),
            cluster_domain: "cluster.local".into(),
            addresses: vec![local],
            service_ip: local,
        };
        let pki = Pki::load_or_create(directory.path(), &names).unwrap();
        let issuer = pki.token_issuer("https://issuer", &["api".to_owned()]).unwrap();
        let said = SecretToken {
            namespace: "default".into(),
            secret: "bot-token".into(),
            account: "bot".into(),
            account_uid: "u".into(),
        };
        let token = issuer.issue_for_secret(said.clone()).unwrap();
        assert_eq!(issuer.verify_for_secret(&token, &[]), Some(said.clone()));
        assert_eq!(issuer.verify_for_secret(&token, &["api".to_owned()]), Some(said.clone()));
        assert_eq!(issuer.verify_for_secret(&token, &["vault".to_owned()]), None);
        assert!(issuer.verify(&token, &[]).is_none());
        assert_eq!(said.user().name, "system:serviceaccount:default:bot");
        let bound = super::super::KubernetesClaim { namespace: "default".into(), ..Default::default() };
        let other = issuer.issue(bound, &[], seconds(), 600).unwrap();
        assert_eq!(issuer.verify_for_secret(&other, &[]), None);
    }

    fn seconds() -> i64 {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
        i64::try_from(now.as_secs()).unwrap()
    }
}
