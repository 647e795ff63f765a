//! The tokens. Each is in its own Secret, with the CA certificates that a direct connection needs.
//!
//! Invariant: a replica accepts a token only if its latest attempt to read the Secret returned that token.

use super::Purpose;
use crate::certificate::Certificate;
use crate::installation::NAME;
use crate::webhook::notify_changes;
use base64::prelude::{BASE64_STANDARD, Engine};
use orlop_apimachinery::{ErrorChain, Gvr, Reason};
use orlop_client::{ApiClient, ApiError, ResourceRef, WriteOptions};
use parking_lot::Mutex;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

pub(super) static SECRET_RESOURCE: Gvr = Gvr::new("", "v1", "secrets");
pub(super) const CA_KEY: &str = "ca.crt";
const TOKEN_KEY: &str = "token";
const TOKEN_BYTES: usize = 32;

const RESYNC: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(5);
/// The minimum time between two checks, in case another program keeps overwriting the Secret.
const PAUSE: Duration = Duration::from_millis(500);

/// The token that a replica accepts for one purpose.
pub(super) struct Token {
    current: Mutex<Option<Accepted>>,
    cancel: CancellationToken,
}

struct Accepted {
    digest: [u8; 32],
    revoked: CancellationToken,
}

impl Token {
    pub(super) fn new(cancel: CancellationToken) -> Self {
        Self { current: Mutex::default(), cancel }
    }

    /// Compares in constant time. For a valid token, returns a signal that fires when it is no longer valid.
    pub(super) fn verify(&self, presented: &[u8]) -> Option<CancellationToken> {
        let presented: [u8; 32] = Sha256::digest(presented).into();
        let current = self.current.lock();
        let accepted = current.as_ref()?;

        let pairs = accepted.digest.iter().zip(presented);
        let difference = pairs.fold(0, |difference, (a, b)| std::hint::black_box(difference | (a ^ b)));
        (difference == 0).then(|| accepted.revoked.clone())
    }

    fn set(&self, token: Option<&str>) {
        let digest: Option<[u8; 32]> = token.map(|token| Sha256::digest(token).into());
        let mut current = self.current.lock();
        if let Some(old) = current.take_if(|old| Some(old.digest) != digest) {
            old.revoked.cancel();
        }
        if current.is_none() {
            *current = digest.map(|digest| Accepted { digest, revoked: self.cancel.child_token() });
        }
    }

    /// Follows and repairs the Secret until the future is dropped.
    pub(super) async fn maintain(
        self: Arc<Self>,
        client: Arc<dyn ApiClient>,
        namespace: String,
        purpose: Purpose,
        certificate: Certificate,
    ) {
        let name = purpose.secret();
        let at = ResourceRef::new(&SECRET_RESOURCE, &namespace, name);
        let changed = Arc::new(Notify::new());
        let (_, watching) =
            notify_changes(client.clone(), &SECRET_RESOURCE, &namespace, name, changed.clone());

        let reconciling = async {
            loop {
                let delay = match self.reconcile(&*client, at, &certificate.bundle()).await {
                    Ok(()) => RESYNC,
                    // Another replica was first.
                    Err(error) if error.is_conflict() || error.is(Reason::AlreadyExists) => Duration::ZERO,
                    Err(error) => {
                        tracing::warn!(name, error = %ErrorChain(&error), "cannot maintain a diagnostics token");
                        RETRY
                    }
                };

                tokio::time::sleep(PAUSE).await;
                let _ = tokio::time::timeout(delay, changed.notified()).await;
            }
        };
        tokio::select! {
            () = watching => {}
            () = reconciling => {}
        }
    }

    async fn reconcile(&self, client: &dyn ApiClient, at: ResourceRef<'_>, ca: &str) -> Result<(), ApiError> {
        let secret = client.get(at).await.map(|secret| secret.to_value());
        let stored = secret.as_ref().ok().and_then(token_of);
        self.set(stored.as_deref());

        let token = stored.unwrap_or_else(|| hex::encode(rand::random::<[u8; TOKEN_BYTES]>()));
        let data = json!({ TOKEN_KEY: BASE64_STANDARD.encode(&token), CA_KEY: BASE64_STANDARD.encode(ca) });
        let options = WriteOptions { field_manager: NAME.to_owned(), ..WriteOptions::default() };
        match secret {
            Ok(secret) if secret["data"] == data => {}
            Ok(mut secret) => {
                secret["data"] = data;
                client.update(at, secret.to_string().into(), &options).await?;
            }
            Err(error) if error.is_not_found() => {
                let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": at.name }, "data": data });
                client.create(at, secret.to_string().into(), &options).await?;
            }
            Err(error) => return Err(error),
        }

        self.set(Some(&token));
        Ok(())
    }
}

/// Returns the text under a key of a Secret.
pub(super) fn entry(secret: &Value, key: &str) -> Option<String> {
    String::from_utf8(BASE64_STANDARD.decode(secret["data"][key].as_str()?).ok()?).ok()
}

/// Returns a Secret's token, if it has the form of a generated one.
pub(super) fn token_of(secret: &Value) -> Option<String> {
    entry(secret, TOKEN_KEY).filter(|token| hex::decode(token).is_ok_and(|bytes| bytes.len() == TOKEN_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_current_token_is_accepted_and_rotation_ends_its_streams() {
        let token = Token::new(CancellationToken::new());
        assert!(token.verify(b"").is_none());

        token.set(Some("old"));
        let revoked = token.verify(b"old").unwrap();
        token.set(Some("old"));
        assert!(!revoked.is_cancelled());

        token.set(Some("new"));
        assert!(revoked.is_cancelled() && token.verify(b"old").is_none());

        token.set(None);
        assert!(token.verify(b"new").is_none());
    }

    #[test]
    fn an_empty_or_short_token_is_invalid() {
        let parse = |token: &str| token_of(&json!({ "data": { "token": BASE64_STANDARD.encode(token) } }));
        assert_eq!([parse(""), parse("abcd"), token_of(&json!({}))], [None, None, None]);
        assert!(parse(&"ab".repeat(TOKEN_BYTES)).is_some());
    }
}
