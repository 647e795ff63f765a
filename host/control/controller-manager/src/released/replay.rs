//! Keeps the responses of a decision whose writes failed, so that its retry does not send the same requests again.
//!
//! The retry has the same time, but a new seed: equal random numbers for another input could reveal a signing key.

use crate::rounds::revision::{Answer, Content, side_effect};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// How long after the first failure responses are reused.
const LIFETIME: Duration = Duration::from_secs(300);
/// The total size for one controller.
const MAX_BYTES: usize = 32 << 20;

pub(crate) struct Replay {
    pub(crate) now: i64,
    /// The successful requests with side effects, in order.
    pub(crate) answers: Vec<Answer>,
    pub(crate) expires: Instant,
    _bytes: OwnedSemaphorePermit,
}

pub(crate) struct ReplayBudget(Arc<Semaphore>);

impl ReplayBudget {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(MAX_BYTES)))
    }

    /// Returns `None` if there is nothing to keep, or no capacity. `used` is the replay that the decision had.
    pub(crate) fn keep(&self, now: i64, mut answers: Vec<Answer>, used: Option<Replay>) -> Option<Replay> {
        let expires = used.map_or_else(|| Instant::now() + LIFETIME, |used| used.expires);
        answers.retain(|it| {
            side_effect(&it.query).is_some() && matches!(it.content, Content::Result(_, Some(..400)))
        });
        if answers.is_empty() {
            return None;
        }

        let bytes = u32::try_from(answers.iter().map(Answer::size).sum::<usize>()).ok()?;
        Some(Replay { now, answers, expires, _bytes: self.0.clone().try_acquire_many_owned(bytes).ok()? })
    }
}
