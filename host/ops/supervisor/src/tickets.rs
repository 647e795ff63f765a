//! What is kept for a few minutes under a secret word.

use crate::random;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

const LIFE: Duration = Duration::from_secs(900);
/// The oldest makes room.
const MOST: usize = 4096;

/// By the digests of the words, so that the time of a search says nothing of them.
pub(crate) struct Tickets<T>(Mutex<VecDeque<(String, Instant, T)>>);

impl<T> Default for Tickets<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone> Tickets<T> {
    pub(crate) fn give(&self, value: T) -> String {
        let (word, mut all) = (random::word(), self.0.lock());
        while all.len() >= MOST || all.front().is_some_and(|(_, since, _)| since.elapsed() > LIFE) {
            all.pop_front();
        }
        all.push_back((random::challenge(&word), Instant::now(), value));
        word
    }

    pub(crate) fn look(&self, word: &str) -> Option<T> {
        let digest = random::challenge(word);
        self.0
            .lock()
            .iter()
            .find(|(known, since, _)| *known == digest && since.elapsed() <= LIFE)
            .map(|it| it.2.clone())
    }

    /// Once.
    pub(crate) fn take(&self, word: &str) -> Option<T> {
        let (digest, mut all) = (random::challenge(word), self.0.lock());
        let at = all.iter().position(|(known, ..)| *known == digest)?;
        all.remove(at).filter(|(_, since, _)| since.elapsed() <= LIFE).map(|it| it.2)
    }
}
