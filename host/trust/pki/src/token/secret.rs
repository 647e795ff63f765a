//! Tokens that are kept in Secrets: they have no end, and count as long as their Secret has them.
//!
//! Source of the claims: `pkg/serviceaccount/legacy.go`.

use super::{TokenError, TokenIssuer};
use orlop_apimachinery::UserInfo;
use serde::{Deserialize, Serialize};

/// `iss` of such tokens, whatever that of others is.
const ISSUER: &str = "kubernetes/serviceaccount";

/// Whose token it is, and where it is kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretToken {
    /// Namespace of both.
    #[serde(rename = "kubernetes.io/serviceaccount/namespace")]
    pub namespace: String,
    /// Name of the Secret.
    #[serde(rename = "kubernetes.io/serviceaccount/secret.name")]
    pub secret: String,
    /// Name of the account.
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.name")]
    pub account: String,
    /// Uid of the account.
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

    /// The user whom the token stands for.
    #[must_use]
    pub fn user(&self) -> UserInfo {
        UserInfo::service_account(&self.namespace, &self.account, &self.account_uid)
    }
}

impl TokenIssuer {
    /// A signed token without an end.
    ///
    /// # Errors
    /// [`TokenError::Sign`]
    pub fn issue_for_secret(&self, token: SecretToken) -> Result<String, TokenError> {
        self.sign(&Claims { iss: ISSUER.to_owned(), sub: token.subject(), token })
    }

    /// What a token of ours that is kept in a Secret says; `None` for all else. It is for this server alone. Whether its
    /// Secret still has it is for the caller to see.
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
    fn a_token_for_a_secret_is_no_other_token() {
        let directory = tempfile::tempdir().unwrap();
        let local = std::net::IpAddr::from([127, 0, 0, 1]);
        let names = Names {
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
