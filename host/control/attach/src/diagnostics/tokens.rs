//! The tokens. Each is in its own Secret, with the CA certificates that a direct connection needs.
//!
//! Invariant: a replica accepts a token only if its latest attempt to read the Secret returned that token.

use super::Purpose;
use crate::certificate::Certificate;
use crate::secret::{self, Data};
use crate::webhook::notify_changes;
use orlop_apimachinery::{ErrorChain, Reason};
use orlop_client::{ApiClient, ApiError, DynamicApi};
use orlop_types::resources::SECRETS;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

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
        let secrets = secret::api(&*client, &namespace);
        let changed = Arc::new(Notify::new());
        let (_, watching) = notify_changes(client.clone(), &SECRETS, &namespace, name, changed.clone());

        let reconciling = async {
            loop {
                let delay = match self.reconcile(secrets, name, &certificate.bundle()).await {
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

    async fn reconcile(&self, secrets: DynamicApi<'_>, name: &str, ca: &str) -> Result<(), ApiError> {
        let reading = async {
            let existing = secrets.get_opt(name).await?;
            let data = existing.as_deref().map(secret::data).transpose()?;
            Ok::<_, ApiError>((existing, data))
        };
        let (existing, data) = reading.await.inspect_err(|_| self.set(None))?;
        let stored = data.as_ref().and_then(token_of);
        self.set(stored.as_deref());

        let token = stored.unwrap_or_else(|| hex::encode(rand::random::<[u8; TOKEN_BYTES]>()));
        let wanted = secret::to_data([(TOKEN_KEY, token.as_str()), (CA_KEY, ca)]);
        if data.as_ref() != Some(&wanted) {
            secret::write(secrets, name, existing.as_deref(), &wanted).await?;
        }

        self.set(Some(&token));
        Ok(())
    }
}

/// Returns a Secret's token, if it has the form of a generated one.
pub(super) fn token_of(data: &Data) -> Option<String> {
    secret::text(data, TOKEN_KEY)
        .filter(|token| hex::decode(token).is_ok_and(|bytes| bytes.len() == TOKEN_BYTES))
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
        let parse = |token: &str| token_of(&secret::to_data([("token", token)]));
        assert_eq!([parse(""), parse("abcd"), token_of(&Data::new())], [None, None, None]);
        assert!(parse(&"ab".repeat(TOKEN_BYTES)).is_some());
    }
}
