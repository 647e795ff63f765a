//! Bearer tokens, which others renew while we run.

use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a file's token is taken for good, as upstream.
const FRESH: Duration = Duration::from_secs(60);

/// Gives the token for each request. Cheap to clone.
#[derive(Clone)]
pub struct TokenSource(Arc<dyn Fn() -> Option<String> + Send + Sync>);

impl std::fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TokenSource")
    }
}

impl TokenSource {
    /// Asks `source` for each request. It must be quick.
    pub fn new(source: impl Fn() -> Option<String> + Send + Sync + 'static) -> Self {
        Self(Arc::new(source))
    }

    /// Always the same.
    #[must_use]
    pub fn fixed(token: &str) -> Self {
        let token = token.to_owned();
        Self::new(move || Some(token.clone()))
    }

    /// What a file says, read again once a minute. While it cannot be read, the last token stays.
    #[must_use]
    pub fn file(path: PathBuf) -> Self {
        let last: Mutex<Option<(Instant, String)>> = Mutex::new(None);
        Self::new(move || {
            let mut last = last.lock();
            if last.as_ref().is_none_or(|(read, _)| read.elapsed() > FRESH) {
                match std::fs::read_to_string(&path) {
                    Ok(token) => *last = Some((Instant::now(), token.trim().to_owned())),
                    Err(error) => tracing::warn!(path = %path.display(), %error, "the token cannot be read"),
                }
            }
            last.as_ref().map(|(_, token)| token.clone())
        })
    }

    pub(super) fn token(&self) -> Option<String> {
        (self.0)()
    }
}
