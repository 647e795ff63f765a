//! Short-lived values that are looked up by a random secret.

use crate::random;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

const TTL: Duration = Duration::from_secs(900);
/// When the table is full, the oldest entry is evicted.
const MAX_TICKETS: usize = 4096;

/// Entries are keyed by the digest of their secret, so that lookup timing reveals nothing about it.
pub(crate) struct Tickets<T>(Mutex<VecDeque<(String, Instant, T)>>);

impl<T> Default for Tickets<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone> Tickets<T> {
    pub(crate) fn issue(&self, value: T) -> String {
        let (secret, mut all) = (random::secret(), self.0.lock());
        while all.len() >= MAX_TICKETS || all.front().is_some_and(|(_, since, _)| since.elapsed() > TTL) {
            all.pop_front();
        }
        all.push_back((random::challenge(&secret), Instant::now(), value));
        secret
    }

    pub(crate) fn get(&self, secret: &str) -> Option<T> {
        let digest = random::challenge(secret);
        self.0
            .lock()
            .iter()
            .find(|(known, since, _)| *known == digest && since.elapsed() <= TTL)
            .map(|it| it.2.clone())
    }

    /// Removes and returns a value, so that its secret works only once.
    pub(crate) fn take(&self, secret: &str) -> Option<T> {
        let (digest, mut all) = (random::challenge(secret), self.0.lock());
        let at = all.iter().position(|(known, ..)| *known == digest)?;
        all.remove(at).filter(|(_, since, _)| since.elapsed() <= TTL).map(|it| it.2)
    }
}
