//! Bootstrap tokens, with which hosts join. They have the form `ID.SECRET`, and are stored as Secrets.
//!
//! Source: `plugin/pkg/auth/authenticator/token/bootstrap`.

use orlop_apimachinery::UserInfo;
use serde_json::Value;
use sha2::{Digest, Sha256};

/// Namespace of the Secrets.
pub(super) const NAMESPACE: &str = "kube-system";
const TYPE: &str = "bootstrap.kubernetes.io/token";
const GROUP: &str = "system:bootstrappers";

/// Splits a bootstrap token into its ID and secret.
pub(super) fn parts(token: &str) -> Option<(&str, &str)> {
    let plain = |part: &str, length: usize| {
        part.len() == length && part.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
    };
    token.split_once('.').filter(|(id, secret)| plain(id, 6) && plain(secret, 16))
}

/// Returns the token's user according to its Secret, or `None` if the Secret does not authenticate it.
pub(super) fn user(secret: &Value, id: &str, shown: &str, now: jiff::Timestamp) -> Option<UserInfo> {
    use base64::Engine;
    let data = |key: &str| {
        let text = secret.get("data")?.get(key)?.as_str()?;
        String::from_utf8(base64::engine::general_purpose::STANDARD.decode(text).ok()?).ok()
    };
    let is = |key: &str, wanted: &str| data(key).is_some_and(|value| value == wanted);
    if secret["type"] != TYPE
        || secret.pointer("/metadata/deletionTimestamp").is_some()
        || !is("token-id", id)
        || !is("usage-bootstrap-authentication", "true")
        // Comparing digests does not leak the secret through timing.
        || Sha256::digest(data("token-secret")?) != Sha256::digest(shown)
    {
        return None;
    }
    if let Some(until) = data("expiration")
        && until.parse::<jiff::Timestamp>().ok().is_none_or(|until| until <= now)
    {
        return None;
    }
    let extra = data("auth-extra-groups").unwrap_or_default();
    let extra: Vec<&str> = extra.split(',').map(str::trim).filter(|group| !group.is_empty()).collect();
    // A bootstrap token can have only bootstrap groups.
    let known = |group: &&str| group.strip_prefix(GROUP).is_some_and(|rest| rest.starts_with(':'));
    if !extra.iter().all(known) {
        return None;
    }
    Some(UserInfo::new(format!("system:bootstrap:{id}"), [GROUP].into_iter().chain(extra)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_token_is_validated_against_its_secret() {
        // "abcdef", "0123456789abcdef", "true", "2030-01-01T00:00:00Z", "system:bootstrappers:x"
        let secret = json!({"type": TYPE, "data": {
            "token-id": "YWJjZGVm", "token-secret": "MDEyMzQ1Njc4OWFiY2RlZg==",
            "usage-bootstrap-authentication": "dHJ1ZQ==", "expiration": "MjAzMC0wMS0wMVQwMDowMDowMFo=",
            "auth-extra-groups": "c3lzdGVtOmJvb3RzdHJhcHBlcnM6eA==",
        }});
        let (id, shown) = parts("abcdef.0123456789abcdef").unwrap();
        let now: jiff::Timestamp = "2029-01-01T00:00:00Z".parse().unwrap();
        let found = user(&secret, id, shown, now).unwrap();
        assert_eq!(found.name, "system:bootstrap:abcdef");
        assert!(found.in_group("system:bootstrappers:x") && found.in_group("system:bootstrappers"));
        assert!(user(&secret, id, "0123456789abcdee", now).is_none());
        assert!(user(&secret, id, shown, "2030-01-01T00:00:00Z".parse().unwrap()).is_none());
        let changed = |key: &str, value: &str| {
            let mut other = secret.clone();
            other["data"][key] = value.into();
            user(&other, id, shown, now)
        };
        assert!(changed("usage-bootstrap-authentication", "").is_none());
        // "system:masters"
        assert!(changed("auth-extra-groups", "c3lzdGVtOm1hc3RlcnM=").is_none());
        assert!(parts("abcdef.0123456789abcde").is_none() && parts("a.b.c").is_none());
    }
}
