//! The time and random numbers of a plugin with `queries`, which must be equal in all rounds of a decision.
//!
//! They are fields of the call's JSON, so shadows, recordings and golden tests repeat them with the rest of the input.

use crate::random::Seed;
use serde::Deserialize;
use std::time::Duration;

/// The fields of a controller's request, or of an admission request's attributes, that determine what WASI returns.
#[derive(Default, Deserialize)]
pub(crate) struct Round {
    /// Milliseconds since the Unix epoch.
    now: Option<u64>,
    seed: Option<String>,
}

impl Round {
    pub(crate) fn now(&self) -> Option<Duration> {
        self.now.map(Duration::from_millis)
    }

    pub(crate) fn seed(&self) -> Option<Seed> {
        self.seed.as_deref().map(Seed::derive)
    }
}
