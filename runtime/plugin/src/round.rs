//! The time and random numbers of a plugin with `queries`, which must be equal in all rounds of a decision.
//!
//! They are fields of the call's JSON, so shadows, recordings and golden tests repeat them with the rest of the input.

use crate::random::Seed;
use orlop_apimachinery::raw;
use serde::Deserialize;

/// The fields of a handler's request, or of an admission request's attributes, that determine what WASI returns.
#[derive(Default, Deserialize)]
pub(crate) struct Round {
    /// Milliseconds since the Unix epoch.
    now: Option<u64>,
    seed: Option<String>,
}

impl Round {
    pub(crate) const fn now(&self) -> Option<u64> {
        self.now
    }

    pub(crate) fn seed(&self) -> Option<Seed> {
        self.seed.as_deref().map(Seed::derive)
    }
}

/// Returns the time at a path of a request, without parsing the rest. Probes and tests that set no time have 0.
pub(crate) fn time_at(request: &[u8], path: &[&str]) -> Option<u64> {
    let json = path.iter().try_fold(request, |object, name| {
        raw::members(object).find(|(key, _)| *key == name.as_bytes()).map(|(_, value)| value)
    })?;
    serde_json::from_slice(json).ok().filter(|time| *time != 0)
}
