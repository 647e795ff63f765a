//! Bearer tokens, which may be rotated while the process runs.

use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a token read from a file is cached, as upstream.
const CACHE_TTL: Duration = Duration::from_secs(60);

/// Provides the token for each request. Cheap to clone.
#[derive(Clone)]
pub struct TokenSource(Arc<dyn Fn() -> Option<String> + Send + Sync>);

impl std::fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TokenSource")
    }
}

impl TokenSource {
    /// Calls `source` for each request. It must be fast.
    pub fn new(source: impl Fn() -> Option<String> + Send + Sync + 'static) -> Self {
        Self(Arc::new(source))
    }

    /// Uses a token that never changes.
    #[must_use]
    pub fn fixed(token: &str) -> Self {
        let token = token.to_owned();
        Self::new(move || Some(token.clone()))
    }

    /// Reads the token from a file, at most once a minute. If the file cannot be read, the previous token is used.
    #[must_use]
    pub fn file(path: PathBuf) -> Self {
        let last: Mutex<Option<(Instant, String)>> = Mutex::new(None);
        Self::new(move || {
            let mut last = last.lock();
            if last.as_ref().is_none_or(|(read, _)| read.elapsed() > CACHE_TTL) {
                match std::fs::read_to_string(&path) {
                    Ok(token) => *last = Some((Instant::now(), token.trim().to_owned())),
                    Err(error) => {
                        tracing::warn!(path = %path.display(), %error, "cannot read the token file")
                    }
                }
            }
            last.as_ref().map(|(_, token)| token.clone())
        })
    }

    pub(super) fn token(&self) -> Option<String> {
        (self.0)()
    }
}
